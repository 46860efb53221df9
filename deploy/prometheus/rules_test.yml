# promtool test rules rules_test.yml
rule_files: [rules.yml]
evaluation_interval: 1m
tests:
  - name: a healthy pair raises no alert
    interval: 1m
    input_series:
      - {series: 'outboxd_up{name="orders",instance="a"}', values: '1x30'}
      - {series: 'outboxd_up{name="orders",instance="b"}', values: '1x30'}
      - {series: 'outboxd_active{name="orders",instance="a"}', values: '1x30'}
      - {series: 'outboxd_active{name="orders",instance="b"}', values: '0x30'}
      - {series: 'outboxd_lag_seconds{name="orders",instance="a"}', values: '0x30'}
      - {series: 'outboxd_lag_seconds{name="orders",instance="b"}', values: '0+60x30'}
      - {series: 'outboxd_parked_events{name="orders",instance="a"}', values: '0x30'}
      - {series: 'outboxd_source_seconds_to_limit{name="orders",instance="a"}', values: '90000x30'}
    alert_rule_test:
      - eval_time: 20m
        alertname: OutboxdStopped
        exp_alerts: []
      - eval_time: 20m
        alertname: OutboxdLag
        exp_alerts: []
      - eval_time: 20m
        alertname: OutboxdNoActive
        exp_alerts: []
      - eval_time: 20m
        alertname: OutboxdTwoActive
        exp_alerts: []
      - eval_time: 20m
        alertname: OutboxdAbsent
        exp_alerts: []
      - eval_time: 20m
        alertname: OutboxdDown
        exp_alerts: []
      - eval_time: 20m
        alertname: OutboxdRestarts
        exp_alerts: []
      - eval_time: 20m
        alertname: OutboxdSaveFails
        exp_alerts: []
      - eval_time: 20m
        alertname: OutboxdRetainedLog
        exp_alerts: []
      - eval_time: 20m
        alertname: OutboxdTimeToLimit
        exp_alerts: []
      - eval_time: 20m
        alertname: OutboxdParked
        exp_alerts: []
  - name: stopped
    interval: 1m
    input_series:
      - {series: 'outboxd_stopped{name="orders",instance="a",code="position_lost"}', values: '_ 1x5'}
    alert_rule_test:
      - eval_time: 0m
        alertname: OutboxdStopped
        exp_alerts: []
      - eval_time: 2m
        alertname: OutboxdStopped
        exp_alerts:
          - exp_labels: {severity: critical, name: orders, instance: a, code: position_lost}
            exp_annotations:
              summary: "orders stopped: position_lost"
              description: "The instance is held and needs an operator. Run outboxd status, and look up position_lost in docs/reference/errors.md."
  - name: unpublished rows
    interval: 1m
    input_series:
      - {series: 'outboxd_unpublished_tables{name="orders",instance="a"}', values: '0 1x5'}
      - {series: 'outboxd_unpublished_tables{name="orders",instance="b"}', values: '0x6'}
    alert_rule_test:
      - eval_time: 0m
        alertname: OutboxdUnpublishedRows
        exp_alerts: []
      - eval_time: 2m
        alertname: OutboxdUnpublishedRows
        exp_alerts:
          - exp_labels: {severity: critical, name: orders}
            exp_annotations:
              summary: "orders is not publishing some committed rows"
              description: "Do not delete the rows. Run outboxd status for the table and the fix. See docs/guarantees.md#unpublished-rows."
  - name: lag on the active instance
    interval: 1m
    input_series:
      - {series: 'outboxd_active{name="orders",instance="a"}', values: '1x10'}
      - {series: 'outboxd_lag_seconds{name="orders",instance="a"}', values: '0 90x10'}
    alert_rule_test:
      - eval_time: 2m
        alertname: OutboxdLag
        exp_alerts: []
      - eval_time: 4m
        alertname: OutboxdLag
        exp_alerts:
          - exp_labels: {severity: critical, name: orders}
            exp_annotations:
              summary: "orders is 1m 30s behind"
              description: "Run outboxd status to see what blocks it. See docs/operate/troubleshooting.md#lag-is-growing."
  - name: no active instance
    interval: 1m
    input_series:
      - {series: 'outboxd_active{name="orders",instance="a"}', values: '0x10'}
      - {series: 'outboxd_active{name="orders",instance="b"}', values: '0x10'}
    alert_rule_test:
      - eval_time: 2m
        alertname: OutboxdNoActive
        exp_alerts: []
      - eval_time: 5m
        alertname: OutboxdNoActive
        exp_alerts:
          - exp_labels: {severity: critical, name: orders}
            exp_annotations:
              summary: "orders has no active instance"
              description: "Every instance is starting, waiting, on standby, paused or held. Run outboxd status for the cause. See docs/operate/troubleshooting.md#no-instance-is-active."
  - name: two active
    interval: 1m
    input_series:
      - {series: 'outboxd_active{name="orders",instance="a"}', values: '1x10'}
      - {series: 'outboxd_active{name="orders",instance="b"}', values: '0 1x10'}
    alert_rule_test:
      - eval_time: 1m
        alertname: OutboxdTwoActive
        exp_alerts: []
      - eval_time: 3m
        alertname: OutboxdTwoActive
        exp_alerts:
          - exp_labels: {severity: critical, name: orders}
            exp_annotations:
              summary: "2 instances of orders are active"
              description: "They hold leases on different servers, so events may be duplicated. Check for two primaries or a reused connector name. See docs/operate/troubleshooting.md#two-instances-are-active."
  - name: blocked standby
    interval: 1m
    input_series:
      - {series: 'outboxd_standby_blocked{name="orders",instance="a"}', values: '0 1 1 0x10'}
      - {series: 'outboxd_standby_blocked{name="orders",instance="b"}', values: '0 1x10'}
    alert_rule_test:
      - eval_time: 2m
        alertname: OutboxdStandbyBlocked
        exp_alerts: []
      - eval_time: 7m
        alertname: OutboxdStandbyBlocked
        exp_alerts:
          - exp_labels: {severity: warning, name: orders, instance: b}
            exp_annotations:
              summary: "a standby of orders could not take over"
              description: "Do not stop the active instance. Run outboxd status on b for the cause. See docs/operate/troubleshooting.md#an-instance-is-not-ready."
  - name: none scraped
    interval: 1m
    input_series:
      - {series: 'other', values: '1x10'}
    alert_rule_test:
      - eval_time: 4m
        alertname: OutboxdAbsent
        exp_alerts: []
      - eval_time: 6m
        alertname: OutboxdAbsent
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "no outboxd instance is being scraped"
              description: "No instance is running, or Prometheus cannot reach /metrics."
  - name: one of two connectors down
    interval: 1m
    input_series:
      - {series: 'outboxd_up{name="orders",instance="a"}', values: '1x5 stale'}
      - {series: 'outboxd_up{name="users"}', values: '1x1200'}
    alert_rule_test:
      - eval_time: 5m
        alertname: OutboxdDown
        exp_alerts: []
      - eval_time: 15m
        alertname: OutboxdDown
        exp_alerts:
          - exp_labels: {severity: critical, name: orders}
            exp_annotations:
              summary: "orders is down"
              description: "The process exited or is unreachable. Look up the code of its last log line in docs/reference/errors.md. For a removed connector, this alert clears after a day."
      - eval_time: 20h # still firing
        alertname: OutboxdDown
        exp_alerts:
          - exp_labels: {severity: critical, name: orders}
            exp_annotations:
              summary: "orders is down"
              description: "The process exited or is unreachable. Look up the code of its last log line in docs/reference/errors.md. For a removed connector, this alert clears after a day."
  - name: frequent restarts
    interval: 1m
    input_series:
      - {series: 'outboxd_restarts_total{name="orders",instance="a",reason="sink"}', values: '0+2x40'}
    alert_rule_test:
      - eval_time: 1m
        alertname: OutboxdRestarts
        exp_alerts: []
      - eval_time: 25m
        alertname: OutboxdRestarts
        exp_alerts:
          - exp_labels: {severity: warning, name: orders, reason: sink}
            exp_annotations:
              summary: "orders keeps restarting after sink errors"
              description: "Read the recent warnings in the log or on the status page."
  - name: saving fails
    interval: 1m
    input_series:
      - {series: 'outboxd_unsaved_events{name="orders",instance="a"}', values: '5x10'}
      - {series: 'outboxd_checkpoint_age_seconds{name="orders",instance="a"}', values: '0+60x10'}
    alert_rule_test:
      - eval_time: 1m
        alertname: OutboxdSaveFails
        exp_alerts: []
      - eval_time: 5m
        alertname: OutboxdSaveFails
        exp_alerts:
          - exp_labels: {severity: warning, name: orders, instance: a}
            exp_annotations:
              summary: "orders cannot save its checkpoint"
              description: "The checkpoint store is failing, or an earlier event is waiting. A crash would duplicate the unsaved events, and reading stops at OUTBOXD_CHECKPOINT_MAX_EVENTS. Run outboxd status."
  - name: retained log grows
    interval: 1m
    input_series:
      - {series: 'outboxd_source_retained_bytes{name="orders",instance="a"}', values: '6442450944x20'}
    alert_rule_test:
      - eval_time: 2m
        alertname: OutboxdRetainedLog
        exp_alerts: []
      - eval_time: 6m
        alertname: OutboxdRetainedLog
        exp_alerts:
          - exp_labels: {severity: warning, name: orders}
            exp_annotations:
              summary: "the database retains 6GiB of log for orders"
              description: "Run outboxd status to check for lag or a long transaction. See docs/operate/troubleshooting.md#the-databases-disk-is-filling."
  - name: needed log expires soon
    interval: 1m
    input_series:
      - {series: 'outboxd_source_seconds_to_limit{name="orders",instance="a"}', values: '3600x20'}
    alert_rule_test:
      - eval_time: 2m
        alertname: OutboxdTimeToLimit
        exp_alerts: []
      - eval_time: 6m
        alertname: OutboxdTimeToLimit
        exp_alerts:
          - exp_labels: {severity: critical, name: orders}
            exp_annotations:
              summary: "in 1h 0m 0s the database will discard log that orders needs"
              description: "Unread events will be lost unless the connector catches up or you raise the limit. See docs/operate/troubleshooting.md#the-database-will-discard-unread-log."
  - name: parked
    interval: 1m
    input_series:
      - {series: 'outboxd_parked_events{name="orders",instance="a"}', values: '0 3x10'}
    alert_rule_test:
      - eval_time: 0m
        alertname: OutboxdParked
        exp_alerts: []
      - eval_time: 1m
        alertname: OutboxdParked
        exp_alerts:
          - exp_labels: {severity: critical, name: orders}
            exp_annotations:
              summary: "3 events of orders are parked"
              description: "Rejected events and later events of their aggregates are in the dead-letter topic. Run outboxd parked list. See docs/operate/troubleshooting.md#events-are-parked."
  - name: certificate
    interval: 1m
    input_series:
      - {series: 'outboxd_tls_certificate_expiry_seconds{name="orders",instance="a"}', values: '86400x10'}
    alert_rule_test:
      - eval_time: 1m
        alertname: OutboxdCertificate
        exp_alerts:
          - exp_labels: {severity: warning, name: orders, instance: a}
            exp_annotations:
              summary: "the Kafka client certificate of orders expires in 1d 0h 0m 0s"
              description: "Replace the file at OUTBOXD_KAFKA_TLS_CERT_FILE. No restart is needed."
  - name: purging and marking alert on lasting failures only
    interval: 1m
    input_series:
      - {series: 'outboxd_purge_errors_total{name="orders",instance="a"}', values: '0+2x40'}
      - {series: 'outboxd_mark_errors_total{name="orders",instance="a"}', values: '0+1x40'}
      - {series: 'outboxd_purge_errors_total{name="invoices",instance="b"}', values: '0+2x5 10x35'}
      - {series: 'outboxd_mark_errors_total{name="invoices",instance="b"}', values: '0+1x5 5x35'}
    alert_rule_test:
      - eval_time: 35m
        alertname: OutboxdPurgeFails
        exp_alerts:
          - exp_labels: {severity: warning, name: orders}
            exp_annotations:
              summary: "orders cannot purge delivered rows"
              description: "Publishing is not affected, but the table grows. The log has the cause. See docs/operate/purge.md."
      - eval_time: 35m
        alertname: OutboxdMarkingFails
        exp_alerts:
          - exp_labels: {severity: warning, name: orders}
            exp_annotations:
              summary: "orders cannot mark delivered rows"
              description: "Publishing is not affected, but delivered rows still look pending. The log has the cause. See docs/migrate/polling-relay.md#how-marking-works."
  - name: a recovery alerts for half an hour, also if no scrape preceded it
    interval: 1m
    input_series:
      - {series: 'outboxd_recoveries_total{name="running",instance="a"}', values: '0x59 1x60'}
      - {series: 'process_start_time_seconds{name="running",instance="a"}', values: '0x120'}
      - {series: 'outboxd_recoveries_total{name="new",instance="a"}', values: '_x60 1x60'}
      - {series: 'process_start_time_seconds{name="new",instance="a"}', values: '_x60 0x60'}
      - {series: 'outboxd_recoveries_total{name="restarted",instance="a"}', values: '1x120'}
      - {series: 'process_start_time_seconds{name="restarted",instance="a"}', values: '0x59 3590x60'}
      - {series: 'outboxd_recoveries_total{name="restarted-without-loss",instance="a"}', values: '1x59 0x60'}
      - {series: 'process_start_time_seconds{name="restarted-without-loss",instance="a"}', values: '0x59 3590x60'}
      - {series: 'outboxd_recoveries_total{name="missed-scrapes",instance="a"}', values: '1x15 _x30 1x75'}
      - {series: 'process_start_time_seconds{name="missed-scrapes",instance="a"}', values: '0x15 _x30 0x75'}
      - {series: 'outboxd_recoveries_total{name="never",instance="a"}', values: '0x120'}
      - {series: 'process_start_time_seconds{name="never",instance="a"}', values: '0x120'}
    alert_rule_test:
      - {eval_time: 59m, alertname: OutboxdRecovered, exp_alerts: []}
      - eval_time: 60m
        alertname: OutboxdRecovered
        exp_alerts: &recovered
          - exp_labels: {severity: warning, name: running}
            exp_annotations:
              summary: "running recovered from a lost position"
              description: "The missed events were published from the table. Find out why the slot or binlog was lost. See docs/operate/automatic-recovery.md#after-an-automatic-recovery."
          - exp_labels: {severity: warning, name: new}
            exp_annotations:
              summary: "new recovered from a lost position"
              description: "The missed events were published from the table. Find out why the slot or binlog was lost. See docs/operate/automatic-recovery.md#after-an-automatic-recovery."
          - exp_labels: {severity: warning, name: restarted}
            exp_annotations:
              summary: "restarted recovered from a lost position"
              description: "The missed events were published from the table. Find out why the slot or binlog was lost. See docs/operate/automatic-recovery.md#after-an-automatic-recovery."
      - {eval_time: 85m, alertname: OutboxdRecovered, exp_alerts: *recovered}
      - {eval_time: 91m, alertname: OutboxdRecovered, exp_alerts: []}
  - name: known losses and missing rows count, and the rows of a move or of a former active instance do not
    interval: 1m
    input_series:
      - {series: 'outboxd_active{name="orders",instance="a"}', values: '1x5'}
      - {series: 'outboxd_purge_kept_rows{name="orders",instance="a",table="outbox",reason="missing"}', values: '30x5'}
      - {series: 'outboxd_active{name="invoices",instance="b"}', values: '1x5'}
      - {series: 'outboxd_purge_kept_rows{name="invoices",instance="b",table="outbox",reason="earlier_settings"}', values: '30x5'}
      - {series: 'outboxd_known_losses{name="orders",instance="a"}', values: '0x5'}
      - {series: 'outboxd_known_losses{name="invoices",instance="b"}', values: '0x5'}
      - {series: 'outboxd_active{name="payments",instance="d"}', values: '1x5'}
      - {series: 'outboxd_known_losses{name="payments",instance="d"}', values: '1x5'}
      - {series: 'outboxd_active{name="invoices",instance="c"}', values: '0x5'}
      - {series: 'outboxd_purge_kept_rows{name="invoices",instance="c",table="outbox",reason="missing"}', values: '30x5'}
    alert_rule_test:
      - eval_time: 2m
        alertname: OutboxdRowsMissing
        exp_alerts:
          - exp_labels: {severity: critical, name: orders}
            exp_annotations:
              summary: "Some events of orders are missing from Kafka"
              description: "Their rows may be the only copy. Run `outboxd verify`, and follow its advice. See docs/operate/troubleshooting.md#events-are-missing-from-kafka."
          - exp_labels: {severity: critical, name: payments}
            exp_annotations:
              summary: "Some events of payments are missing from Kafka"
              description: "Their rows may be the only copy. Run `outboxd verify`, and follow its advice. See docs/operate/troubleshooting.md#events-are-missing-from-kafka."
