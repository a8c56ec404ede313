-- The lease: one row. Whoever holds it leads. Its times are those of the database's clock.
CREATE TABLE lease (
  -- The index makes this a key. So a takeover, which changes it, waits for the transactions that have called `fence`,
  -- and a renewal does not.
  epoch   BIGINT NOT NULL UNIQUE,
  holder  TEXT NOT NULL, -- where other supervisors reach it
  since   TIMESTAMPTZ NOT NULL,
  ends_at TIMESTAMPTZ NOT NULL
);
INSERT INTO lease VALUES (0, '', now(), now());

-- Each transaction of a leader begins with this.
CREATE FUNCTION fence(own BIGINT) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM FROM wardkeep.lease WHERE epoch = own AND ends_at > clock_timestamp() FOR KEY SHARE;
  IF NOT FOUND THEN
    RAISE 'the lease of epoch % has ended', own;
  END IF;
END $$;

CREATE FUNCTION millis(at TIMESTAMPTZ) RETURNS BIGINT LANGUAGE sql STABLE
  AS 'SELECT (extract(epoch FROM at) * 1000)::bigint';

-- The supervisors that run. Each writes its row again and again, so it need not survive a crash.
CREATE UNLOGGED TABLE supervisor (
  address TEXT PRIMARY KEY,
  seen_at TIMESTAMPTZ NOT NULL
);

-- The key with which nodes hash requests: one row.
CREATE TABLE request_key AS SELECT uuid_send(gen_random_uuid()) AS key;

-- The certificate authority with its tokens and revocations, encrypted: one row. Version 0: there is none.
CREATE TABLE authority (
  version BIGINT NOT NULL,
  sealed  BYTEA NOT NULL
);
INSERT INTO authority VALUES (0, '');

-- The tables below are those of SQLite. `history/schema_*.sql` and `jobs/schema_*.sql` describe them.

CREATE TABLE event (
  sequence    BIGINT PRIMARY KEY,
  at          BIGINT NOT NULL,
  kind        TEXT NOT NULL,
  node        TEXT NOT NULL,
  ward        TEXT NOT NULL,
  grp         TEXT NOT NULL,
  incarnation BIGINT NOT NULL,
  text        TEXT NOT NULL,
  error_id    TEXT NOT NULL,
  actor       TEXT NOT NULL,
  epoch       BIGINT NOT NULL,
  body        BYTEA NOT NULL
);
CREATE INDEX event_place ON event(node, ward, sequence);
CREATE INDEX event_node ON event(node, sequence);
CREATE INDEX event_at ON event(at);
CREATE INDEX event_of_group ON event(grp, sequence) WHERE kind IN ('group_gave_up', 'group_restart', 'group_shut_down');

CREATE TABLE intent (
  id          BIGINT PRIMARY KEY,
  aim         TEXT NOT NULL,
  node        TEXT NOT NULL,
  ward        TEXT NOT NULL,
  incarnation BIGINT NOT NULL,
  boot        TEXT NOT NULL,
  counted     BIGINT NOT NULL,
  asked       BIGINT NOT NULL,
  drain_ms    BIGINT,
  decided_at  BIGINT NOT NULL,
  due_at      BIGINT NOT NULL,
  reason      TEXT NOT NULL,
  actor       TEXT NOT NULL,
  error_id    TEXT NOT NULL,
  traceparent TEXT NOT NULL,
  epoch       BIGINT NOT NULL,
  closed_at   BIGINT,
  outcome     TEXT
);
CREATE INDEX intent_open ON intent(id) WHERE closed_at IS NULL;
CREATE INDEX intent_closed ON intent(closed_at) WHERE closed_at IS NOT NULL;

CREATE TABLE hold (
  node        TEXT NOT NULL,
  ward        TEXT NOT NULL,
  quarantined BIGINT NOT NULL,
  PRIMARY KEY (node, ward)
);

CREATE TABLE node (
  name     TEXT COLLATE "C" PRIMARY KEY,
  away_at  BIGINT,
  for_good BIGINT NOT NULL,
  body     BYTEA NOT NULL
);

CREATE TABLE error (
  number BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  id     TEXT COLLATE "C" NOT NULL UNIQUE,
  at     BIGINT NOT NULL,
  node   TEXT NOT NULL,
  ward   TEXT NOT NULL,
  kind   TEXT NOT NULL,
  what   TEXT NOT NULL,
  body   BYTEA NOT NULL
);
CREATE INDEX error_at ON error(at);

CREATE TABLE job (
  number   BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  id       TEXT COLLATE "C" NOT NULL UNIQUE,
  queue    TEXT COLLATE "C" NOT NULL,
  service  TEXT COLLATE "C" NOT NULL,
  method   TEXT COLLATE "C" NOT NULL,
  key      TEXT COLLATE "C",
  priority BIGINT NOT NULL,
  state    BIGINT NOT NULL,
  ready    BIGINT,
  due      BIGINT,
  ended    BIGINT,
  body     BYTEA NOT NULL,
  request  BYTEA NOT NULL,
  reply    BYTEA
);
CREATE INDEX job_ready ON job(queue, service, priority, ready, number) WHERE ready IS NOT NULL;
CREATE INDEX job_due ON job(due, number) WHERE due IS NOT NULL;
CREATE INDEX job_ended ON job(state, ended) WHERE ended IS NOT NULL;
CREATE INDEX job_state ON job(queue, state, number);
CREATE INDEX job_key ON job(method, key) WHERE key IS NOT NULL AND ended IS NULL;

CREATE TABLE queue (
  name TEXT COLLATE "C" PRIMARY KEY,
  body BYTEA NOT NULL
);

CREATE TABLE rate_used (
  queue TEXT NOT NULL,
  key   TEXT NOT NULL,
  until DOUBLE PRECISION NOT NULL,
  PRIMARY KEY (queue, key)
);

CREATE TABLE job_count (
  queue   TEXT COLLATE "C" NOT NULL,
  service TEXT COLLATE "C" NOT NULL,
  state   BIGINT NOT NULL,
  jobs    BIGINT NOT NULL,
  PRIMARY KEY (queue, service, state)
);
CREATE FUNCTION count_jobs() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF TG_OP != 'INSERT' THEN
    UPDATE wardkeep.job_count SET jobs = jobs - 1 WHERE queue = old.queue AND service = old.service AND state = old.state;
  END IF;
  IF TG_OP != 'DELETE' THEN
    INSERT INTO wardkeep.job_count AS it VALUES (new.queue, new.service, new.state, 1)
      ON CONFLICT (queue, service, state) DO UPDATE SET jobs = it.jobs + 1;
  END IF;
  RETURN NULL;
END $$;
CREATE TRIGGER job_added_or_removed AFTER INSERT OR DELETE ON job FOR EACH ROW EXECUTE FUNCTION count_jobs();
CREATE TRIGGER job_changed AFTER UPDATE OF state ON job FOR EACH ROW WHEN (new.state != old.state)
  EXECUTE FUNCTION count_jobs();
