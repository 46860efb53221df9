-- MySQL or MariaDB: the producer's tables of schema.sql, for the PHP example.
CREATE TABLE accounts (
  id      VARCHAR(255) PRIMARY KEY,
  balance BIGINT NOT NULL DEFAULT 0
);
INSERT INTO accounts (id) VALUES ('alice'), ('bob'), ('carol');

CREATE TABLE outbox (
  id             BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY,
  aggregate_type VARCHAR(255) NOT NULL,
  aggregate_id   VARCHAR(255) NOT NULL,
  event_type     VARCHAR(255) NOT NULL,
  payload        JSON NOT NULL,
  created_at     DATETIME(3) NOT NULL DEFAULT CURRENT_TIMESTAMP(3)
);
