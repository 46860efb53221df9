-- PostgreSQL. The producer's and the consumer's tables would normally be in separate databases.

-- The producer's tables.
CREATE TABLE accounts (
  id      TEXT PRIMARY KEY,
  balance BIGINT NOT NULL DEFAULT 0
);
INSERT INTO accounts (id) VALUES ('alice'), ('bob'), ('carol');

CREATE TABLE outbox (
  id             BIGSERIAL PRIMARY KEY,
  aggregate_type TEXT NOT NULL,
  aggregate_id   TEXT NOT NULL,
  event_type     TEXT NOT NULL,
  payload        JSONB NOT NULL,
  created_at     TIMESTAMPTZ NOT NULL DEFAULT now()
);

-- The consumer's tables. The inbox has one row for each event that has been applied.
CREATE TABLE inbox (
  event_id     TEXT PRIMARY KEY,
  processed_at TIMESTAMPTZ NOT NULL DEFAULT now()
);

CREATE TABLE statement_lines (
  id      BIGSERIAL PRIMARY KEY,
  account TEXT NOT NULL,
  amount  BIGINT NOT NULL,
  balance BIGINT NOT NULL
);
