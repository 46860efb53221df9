# What the members share. patroni.sh sets names, addresses and directories, and test/platform/patroni applies docs/connect/patroni.md.
scope: test
bootstrap:
  dcs:
    ttl: 20 # Patroni's minimum
    loop_wait: 2
    retry_timeout: 9
    postgresql:
      parameters:
        wal_level: logical
  initdb:
    - encoding: UTF8
    - locale: C
    - no-sync
postgresql:
  authentication:
    superuser: {username: postgres}
    replication: {username: postgres}
  basebackup:
    - checkpoint: fast
    - no-sync
  pg_hba:
    - host all postgres all trust
    - host replication postgres all trust
    - host all all all scram-sha-256
  parameters:
    unix_socket_directories: ''
    shared_buffers: 32MB
    fsync: 'off'
watchdog:
  mode: 'off'
