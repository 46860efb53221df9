# Three releases have a connector named orders. The one in dev is not running.
rule_files: [prod.yml, staging.yml, dev.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'outboxd_up{job="prod/shop-outboxd",name="orders",instance="a"}', values: '1x10'}
      - {series: 'outboxd_up{job="staging/shop-outboxd",name="orders",instance="b"}', values: '1x10'}
      - {series: 'outboxd_active{job="prod/shop-outboxd",name="orders",instance="a"}', values: '1x10'}
      - {series: 'outboxd_active{job="staging/shop-outboxd",name="orders",instance="b"}', values: '1x10'}
      - {series: 'outboxd_source_retained_bytes{job="prod/shop-outboxd",name="orders",instance="a"}', values: '10737418240x10'}
      - {series: 'outboxd_source_retained_bytes{job="staging/shop-outboxd",name="orders",instance="b"}', values: '6442450944x10'}
      - {series: 'outboxd_parked_events{job="prod/shop-outboxd",name="orders",instance="a"}', values: '1x10'}
    alert_rule_test:
      - {eval_time: 10m, alertname: OutboxdTwoActive, exp_alerts: []}
      - {eval_time: 10m, alertname: OutboxdParked, exp_alerts: []}
      - eval_time: 1m
        alertname: OutboxdRetainedLog
        exp_alerts:
          - exp_labels: {severity: page, name: orders, namespace: prod, release: shop, team: payments}
            exp_annotations:
              summary: the database retains 10GiB of log for orders
              description: "Run outboxd status to check for lag or a long transaction. See docs/operate/troubleshooting.md#the-databases-disk-is-filling."
      - eval_time: 10m
        alertname: OutboxdAbsent
        exp_alerts:
          - exp_labels: {severity: critical, job: dev/shop-outboxd, namespace: dev, release: shop, team: payments}
            exp_annotations:
              summary: no outboxd instance is being scraped
              description: No instance is running, or Prometheus cannot reach /metrics.
