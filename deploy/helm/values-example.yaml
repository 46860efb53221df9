# Two connectors that share a Kafka cluster. Create the Secrets first; see docs/operate/kubernetes.md.
image:
  repository: registry.example/outboxd
  tag: v1

defaults:
  env:
    OUTBOXD_KAFKA_BROKERS: kafka-bootstrap.kafka.svc:9092

connectors:
  - name: orders
    env:
      OUTBOXD_TABLES: public.outbox
    files:
      OUTBOXD_SOURCE_URL_FILE: {secret: orders-db, key: url}
  - name: invoices
    env:
      OUTBOXD_TABLES: billing.outbox
      OUTBOXD_DELIVERY: exactly-once
    files:
      OUTBOXD_SOURCE_URL_FILE: {secret: invoices-db, key: url}
