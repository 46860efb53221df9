# Alerts of outboxd. Each names what to read. Check a change: promtool test rules deploy/prometheus/rules_test.yml
groups:
  - name: outboxd
    rules:
      # With OUTBOXD_ON_STOP=hold, as the container image sets it. Else the process ends, and OutboxdDown comes.
      - alert: OutboxdStopped
        expr: outboxd_stopped == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.name }} stopped: {{ $labels.code }}"
          description: "It is held, and someone must act. See the section {{ $labels.code }} of docs/operations.md."
      - alert: OutboxdLag
        expr: max by (name) (outboxd_lag_seconds and on (name, instance) outboxd_active == 1) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} is {{ $value | humanizeDuration }} behind"
          description: "The page of the instance, or /status, says what blocks it."
      - alert: OutboxdNoActive
        expr: max by (name) (outboxd_active) == 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "nobody publishes {{ $labels.name }}"
          description: "No instance is active: all start, wait, stand by, are paused or held, or have stopped. /status says why and since when."
      - alert: OutboxdTwoActive
        expr: sum by (name) (outboxd_active) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} instances of {{ $labels.name }} are active"
          description: "They read different servers under one name, or a partition hides one from the lease. See Standby in docs/operations.md."
      - alert: OutboxdAbsent
        expr: absent(outboxd_up)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "no outboxd is scraped"
          description: "No instance runs, or Prometheus does not reach its /metrics."
      - alert: OutboxdDown
        expr: (count by (name) (max_over_time(outboxd_up[1d]))) unless on (name) (count by (name) (outboxd_up))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.name }} was there within the last day and is gone"
          description: "Its process ended or is not reached. The last line of its log carries a code. Silence this for a connector that was removed: it ends after a day."
      - alert: OutboxdRestarts
        expr: sum by (name, reason) (increase(outboxd_restarts_total[15m])) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} is interrupted again and again by its {{ $labels.reason }}"
          description: "The page of the instance shows the last warnings."
      - alert: OutboxdSaveFails
        expr: outboxd_unsaved_events > 0 and outboxd_checkpoint_age_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} can't save its checkpoint"
          description: "A crash now repeats what is unsaved, and reading stops at OUTBOXD_CHECKPOINT_MAX_EVENTS. Run outboxd status: the checkpoint store fails, or an earlier event is waiting."
      - alert: OutboxdRetainedLog
        expr: max by (name) (outboxd_source_retained_bytes) > 5 * 1024 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the database keeps {{ $value | humanize1024 }}B of log for {{ $labels.name }}"
          description: "Set the bound to what the database's disk bears. See Disk in docs/operations.md; /status names an open transaction that holds log."
      - alert: OutboxdTimeToLimit
        expr: min by (name) (outboxd_source_seconds_to_limit) < 4 * 3600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "in {{ $value | humanizeDuration }} the database drops log that {{ $labels.name }} needs"
          description: "Let it catch up, or raise the limit, before the place is lost. See Disk in docs/operations.md."
      - alert: OutboxdParked
        expr: max by (name) (outboxd_parked_events) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} events of {{ $labels.name }} are parked"
          description: "Events that Kafka refused, and those of their aggregates behind them, wait for a decision. See Dead letters in docs/operations.md: outboxd parked list."
      - alert: OutboxdCertificate
        expr: outboxd_tls_certificate_expiry_seconds < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "the certificate {{ $labels.name }} shows to Kafka runs out in {{ $value | humanizeDuration }}"
          description: "Replace the file of OUTBOXD_KAFKA_TLS_CERT_FILE; it is read at the next connect."
