-- Jobs. `body` is the job without request and reply (wardkeep.v1.Job). The other columns are for people and
-- indexes. All times are in milliseconds since 1970, UTC.
CREATE TABLE job (
  number   INTEGER PRIMARY KEY, -- in order of arrival
  id       TEXT NOT NULL UNIQUE,
  queue    TEXT NOT NULL,
  service  TEXT NOT NULL,
  method   TEXT NOT NULL,       -- with its service
  key      TEXT,
  priority INTEGER NOT NULL,    -- wardkeep.v1.JobPriority
  state    INTEGER NOT NULL,    -- wardkeep.v1.JobState
  ready    INTEGER,             -- since when it can be sent to a node
  due      INTEGER,             -- when to look at it again
  ended    INTEGER,             -- when it ended
  body     BLOB NOT NULL,
  request  BLOB NOT NULL,
  reply    BLOB
) STRICT;
CREATE INDEX job_ready ON job(queue, service, priority, ready) WHERE ready IS NOT NULL;
CREATE INDEX job_due ON job(due) WHERE due IS NOT NULL;
CREATE INDEX job_ended ON job(state, ended) WHERE ended IS NOT NULL;
CREATE INDEX job_state ON job(queue, state);
CREATE INDEX job_key ON job(method, key) WHERE key IS NOT NULL AND ended IS NULL;

-- Settings of queues (wardkeep.v1.JobQueue). Others have the default settings.
CREATE TABLE queue (
  name TEXT PRIMARY KEY,
  body BLOB NOT NULL
) STRICT, WITHOUT ROWID;

-- What queues, and keys in queues, have used of their rates. `key` is empty for the queue itself.
CREATE TABLE rate_used (
  queue TEXT NOT NULL,
  key   TEXT NOT NULL,
  until REAL NOT NULL,
  PRIMARY KEY (queue, key)
) STRICT, WITHOUT ROWID;

-- Counting a million rows takes too long.
CREATE TABLE job_count (
  queue   TEXT NOT NULL,
  service TEXT NOT NULL,
  state   INTEGER NOT NULL,
  jobs    INTEGER NOT NULL,
  PRIMARY KEY (queue, service, state)
) STRICT, WITHOUT ROWID;
CREATE TRIGGER job_added AFTER INSERT ON job BEGIN
  INSERT INTO job_count VALUES (new.queue, new.service, new.state, 1) ON CONFLICT DO UPDATE SET jobs = jobs + 1;
END;
CREATE TRIGGER job_changed AFTER UPDATE OF state ON job WHEN new.state != old.state BEGIN
  UPDATE job_count SET jobs = jobs - 1 WHERE queue = old.queue AND service = old.service AND state = old.state;
  INSERT INTO job_count VALUES (new.queue, new.service, new.state, 1) ON CONFLICT DO UPDATE SET jobs = jobs + 1;
END;
CREATE TRIGGER job_removed AFTER DELETE ON job BEGIN
  UPDATE job_count SET jobs = jobs - 1 WHERE queue = old.queue AND service = old.service AND state = old.state;
END;
