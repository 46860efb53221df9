# Alert rules for outboxd; see docs/operate/monitoring.md#alerts. Test changes with "make test-rules".
# Page someone for the severity critical. Adjust the lag and retained-log thresholds to your consumers and your disk.
# The Helm chart has a copy in files/rules.yml. It adds label matchers to every series, so write them without any.
groups:
  - name: outboxd
    rules:
      # Needs OUTBOXD_ON_STOP=hold, the image's default. Otherwise the process exits and OutboxdDown fires.
      - alert: OutboxdStopped
        expr: outboxd_stopped == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.name }} stopped: {{ $labels.code }}"
          description: "The instance is held and needs an operator. Run outboxd status, and look up {{ $labels.code }} in docs/reference/errors.md."
      - alert: OutboxdUnpublishedRows
        expr: max by (name) (outboxd_unpublished_tables) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.name }} is not publishing some committed rows"
          description: "Do not delete the rows. Run outboxd status for the table and the fix. See docs/guarantees.md#unpublished-rows."
      - alert: OutboxdLag
        expr: max by (name) (outboxd_lag_seconds and on (name, instance) outboxd_active == 1) > 60
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.name }} is {{ $value | humanizeDuration }} behind"
          description: "Run outboxd status to see what blocks it. See docs/operate/troubleshooting.md#lag-is-growing."
      - alert: OutboxdNoActive
        expr: max by (name) (outboxd_active) == 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.name }} has no active instance"
          description: "Every instance is starting, waiting, on standby, paused or held. Run outboxd status for the cause. See docs/operate/troubleshooting.md#no-instance-is-active."
      - alert: OutboxdTwoActive
        expr: sum by (name) (outboxd_active) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} instances of {{ $labels.name }} are active"
          description: "They hold leases on different servers, so events may be duplicated. Check for two primaries or a reused connector name. See docs/operate/troubleshooting.md#two-instances-are-active."
      - alert: OutboxdStandbyBlocked
        expr: outboxd_standby_blocked == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a standby of {{ $labels.name }} could not take over"
          description: "Do not stop the active instance. Run outboxd status on {{ $labels.instance }} for the cause. See docs/operate/troubleshooting.md#an-instance-is-not-ready."
      - alert: OutboxdAbsent
        expr: absent(outboxd_up)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "no outboxd instance is being scraped"
          description: "No instance is running, or Prometheus cannot reach /metrics."
      - alert: OutboxdDown
        expr: (count by (name) (max_over_time(outboxd_up[1d]))) unless on (name) (count by (name) (outboxd_up))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.name }} is down"
          description: "The process exited or is unreachable. Look up the code of its last log line in docs/reference/errors.md. For a removed connector, this alert clears after a day."
      - alert: OutboxdRestarts
        expr: sum by (name, reason) (increase(outboxd_restarts_total[15m])) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} keeps restarting after {{ $labels.reason }} errors"
          description: "Read the recent warnings in the log or on the status page."
      # increase() misses a recovery that ends before the process's first scrape. The second term covers a new series,
      # and the third a restarted process whose counter is back at its former value.
      - alert: OutboxdRecovered
        expr: >-
          count by (name) (
          increase(outboxd_recoveries_total[30m]) > 0
          or (outboxd_recoveries_total > 0 unless last_over_time(outboxd_recoveries_total[1d] offset 30m))
          or (outboxd_recoveries_total > 0 and time() - process_start_time_seconds < 1800)
          )
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} recovered from a lost position"
          description: "The missed events were published from the table. Find out why the slot or binlog was lost. See docs/operate/automatic-recovery.md#after-an-automatic-recovery."
      - alert: OutboxdSaveFails
        expr: outboxd_unsaved_events > 0 and outboxd_checkpoint_age_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} cannot save its checkpoint"
          description: "The checkpoint store is failing, or an earlier event is waiting. A crash would duplicate the unsaved events, and reading stops at OUTBOXD_CHECKPOINT_MAX_EVENTS. Run outboxd status."
      - alert: OutboxdRetainedLog
        expr: max by (name) (outboxd_source_retained_bytes) > 5 * 1024 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the database retains {{ $value | humanize1024 }}B of log for {{ $labels.name }}"
          description: "Run outboxd status to check for lag or a long transaction. See docs/operate/troubleshooting.md#the-databases-disk-is-filling."
      - alert: OutboxdTimeToLimit
        expr: min by (name) (outboxd_source_seconds_to_limit) < 4 * 3600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "in {{ $value | humanizeDuration }} the database will discard log that {{ $labels.name }} needs"
          description: "Unread events will be lost unless the connector catches up or you raise the limit. See docs/operate/troubleshooting.md#the-database-will-discard-unread-log."
      - alert: OutboxdParked
        expr: max by (name) (outboxd_parked_events) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} events of {{ $labels.name }} are parked"
          description: "Rejected events and later events of their aggregates are in the dead-letter topic. Run outboxd parked list. See docs/operate/troubleshooting.md#events-are-parked."
      - alert: OutboxdCertificate
        expr: outboxd_tls_certificate_expiry_seconds < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "the Kafka client certificate of {{ $labels.name }} expires in {{ $value | humanizeDuration }}"
          description: "Replace the file at OUTBOXD_KAFKA_TLS_CERT_FILE. No restart is needed."
      - alert: OutboxdPurgeFails
        expr: sum by (name) (increase(outboxd_purge_errors_total[10m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} cannot purge delivered rows"
          description: "Publishing is not affected, but the table grows. The log has the cause. See docs/operate/purge.md."
      - alert: OutboxdRowsMissing
        expr: sum by (name) ((outboxd_known_losses or outboxd_purge_kept_rows{reason="missing"}) and on (name, instance) outboxd_active == 1) > 0
        labels: {severity: critical}
        annotations:
          summary: "Some events of {{ $labels.name }} are missing from Kafka"
          description: "Their rows may be the only copy. Run `outboxd verify`, and follow its advice. See docs/operate/troubleshooting.md#events-are-missing-from-kafka."
      - alert: OutboxdMarkingFails
        expr: sum by (name) (increase(outboxd_mark_errors_total[10m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} cannot mark delivered rows"
          description: "Publishing is not affected, but delivered rows still look pending. The log has the cause. See docs/migrate/polling-relay.md#how-marking-works."
