CREATE TABLE outbox (
  id             BIGSERIAL PRIMARY KEY,
  aggregate_type VARCHAR(255) NOT NULL,
  aggregate_id   VARCHAR(255) NOT NULL,
  event_type     VARCHAR(255) NOT NULL,
  payload        JSONB NOT NULL,
  created_at     TIMESTAMPTZ NOT NULL DEFAULT now()
);

-- After flyway clean, the publication still exists but has lost its table.
DO $$ BEGIN
  IF NOT EXISTS (SELECT FROM pg_publication WHERE pubname = 'outbox') THEN
    CREATE PUBLICATION outbox WITH (publish = 'insert, update', publish_via_partition_root = true);
  END IF;
  ALTER PUBLICATION outbox ADD TABLE outbox;
  IF to_regrole('outboxd') IS NOT NULL THEN
    GRANT SELECT, DELETE ON outbox TO outboxd;
  END IF;
END $$;
