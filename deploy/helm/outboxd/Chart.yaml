apiVersion: v2
name: outboxd
description: Publishes transactional outbox tables from Postgres, MySQL and MariaDB to Kafka
type: application
version: 0.9.0
keywords: [outbox, kafka, postgres, mysql, cdc]
