CREATE TABLE accounts (
  id      VARCHAR(255) PRIMARY KEY,
  balance BIGINT NOT NULL DEFAULT 0
);
INSERT INTO accounts (id) VALUES ('alice'), ('bob'), ('carol');

-- The consumer's tables. The inbox has one row for each event that has been applied.
CREATE TABLE inbox (
  event_id     VARCHAR(255) PRIMARY KEY,
  processed_at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP
);

CREATE TABLE statement_lines (
  id      BIGSERIAL PRIMARY KEY,
  account VARCHAR(255) NOT NULL,
  amount  BIGINT NOT NULL,
  balance BIGINT NOT NULL
);
