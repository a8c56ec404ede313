-- Nodes that have connected, until they are forgotten.
CREATE TABLE node (
  name     TEXT PRIMARY KEY,
  away_at  INTEGER,          -- NULL if it was connected when this was last written
  for_good INTEGER NOT NULL, -- it shut down in order
  body     BLOB NOT NULL     -- the node and its wards, a wardkeep.v1.Hello
) STRICT, WITHOUT ROWID;

-- Errors, in the order in which the supervisor received them. `body` is the whole error (wardkeep.v1.Error).
CREATE TABLE error (
  number INTEGER PRIMARY KEY,
  id     TEXT NOT NULL UNIQUE,
  at     INTEGER NOT NULL, -- when the supervisor received it
  node   TEXT NOT NULL,
  ward   TEXT NOT NULL,
  kind   TEXT NOT NULL,
  what   TEXT NOT NULL,
  body   BLOB NOT NULL
) STRICT;
CREATE INDEX error_at ON error(at);
