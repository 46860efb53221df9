-- cdc: may replicate, as outboxd needs. norights: may only connect.
DO $$
BEGIN
  -- The default of 4096 rounds costs each login more than its queries do. The setting exists since Postgres 16.
  PERFORM set_config(name, '1', true) FROM pg_settings WHERE name = 'scram_iterations';
  IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'cdc') THEN
    CREATE ROLE cdc LOGIN REPLICATION PASSWORD 'cdc-pw';
  END IF;
  IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'norights') THEN
    CREATE ROLE norights LOGIN PASSWORD 'norights-pw';
  END IF;
END
$$;
