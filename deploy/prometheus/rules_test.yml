# promtool test rules rules_test.yml
rule_files: [rules.yml]
evaluation_interval: 1m
tests:
  - name: a healthy pair alerts nobody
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
              description: "It is held, and someone must act. See the section position_lost of docs/operations.md."
  - name: lag of the active one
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
          - exp_labels: {severity: warning, name: orders}
            exp_annotations:
              summary: "orders is 1m 30s behind"
              description: "The page of the instance, or /status, says what blocks it."
  - name: nobody active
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
              summary: "nobody publishes orders"
              description: "No instance is active: all start, wait, stand by, are paused or held, or have stopped. /status says why and since when."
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
              description: "They read different servers under one name, or a partition hides one from the lease. See Standby in docs/operations.md."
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
              summary: "no outboxd is scraped"
              description: "No instance runs, or Prometheus does not reach its /metrics."
  - name: one connector of two gone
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
              summary: "orders was there within the last day and is gone"
              description: "Its process ended or is not reached. The last line of its log carries a code. Silence this for a connector that was removed: it ends after a day."
      - eval_time: 20h # nobody came meanwhile
        alertname: OutboxdDown
        exp_alerts:
          - exp_labels: {severity: critical, name: orders}
            exp_annotations:
              summary: "orders was there within the last day and is gone"
              description: "Its process ended or is not reached. The last line of its log carries a code. Silence this for a connector that was removed: it ends after a day."
  - name: interrupted again and again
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
              summary: "orders is interrupted again and again by its sink"
              description: "The page of the instance shows the last warnings."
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
              summary: "orders can't save its checkpoint"
              description: "A crash now repeats what is unsaved, and reading stops at OUTBOXD_CHECKPOINT_MAX_EVENTS. Run outboxd status: the checkpoint store fails, or an earlier event is waiting."
  - name: log piles up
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
              summary: "the database keeps 6GiB of log for orders"
              description: "Set the bound to what the database's disk bears. See Disk in docs/operations.md; /status names an open transaction that holds log."
  - name: the limit is near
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
              summary: "in 1h 0m 0s the database drops log that orders needs"
              description: "Let it catch up, or raise the limit, before the place is lost. See Disk in docs/operations.md."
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
          - exp_labels: {severity: warning, name: orders}
            exp_annotations:
              summary: "3 events of orders are parked"
              description: "Events that Kafka refused, and those of their aggregates behind them, wait for a decision. See Dead letters in docs/operations.md: outboxd parked list."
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
              summary: "the certificate orders shows to Kafka runs out in 1d 0h 0m 0s"
              description: "Replace the file of OUTBOXD_KAFKA_TLS_CERT_FILE; it is read at the next connect."
