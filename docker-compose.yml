# A local trial with Postgres, Kafka and outboxd:
#
#   docker compose up -d --build
#   curl -fsS --retry 60 --retry-delay 1 --retry-all-errors http://127.0.0.1:8080/readyz   # wait: the first start needs an empty table
#   docker compose exec postgres psql -U postgres shop -c \
#     "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('order', '1', 'OrderPlaced', '{\"total\": 42}')"
#   docker compose exec kafka /opt/kafka/bin/kafka-console-consumer.sh --bootstrap-server kafka:9092 \
#     --topic outbox.event.order --from-beginning --formatter-property print.key=true --formatter-property print.headers=true
#   curl http://127.0.0.1:8080/status
#
# The passwords are for local use only. Published ports are bound to the loopback interface.
name: outboxd

services:
  postgres:
    image: postgres:17
    command: [postgres, -cwal_level=logical]
    environment:
      POSTGRES_DB: shop
      POSTGRES_PASSWORD: postgres
    ports: ["127.0.0.1:5432:5432"]
    volumes:
      - postgres:/var/lib/postgresql/data
    configs:
      - source: outbox.sql
        target: /docker-entrypoint-initdb.d/outbox.sql
    healthcheck:
      test: [CMD, pg_isready, -q, -h, 127.0.0.1, -U, postgres, -d, shop]
      interval: 2s
      retries: 30

  kafka:
    image: apache/kafka:4.4.0
    environment:
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_NODE_ID: "1"
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_INTER_BROKER_LISTENER_NAME: INSIDE
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT
      KAFKA_LISTENERS: INSIDE://:9092,OUTSIDE://:29092,CONTROLLER://localhost:9093
      KAFKA_ADVERTISED_LISTENERS: INSIDE://kafka:9092,OUTSIDE://127.0.0.1:29092
      KAFKA_LOG_DIRS: /var/lib/kafka/data
      KAFKA_AUTO_CREATE_TOPICS_ENABLE: "false"
      KAFKA_NUM_PARTITIONS: "6"
      KAFKA_DEFAULT_REPLICATION_FACTOR: "1"
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: "1"
      KAFKA_SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR: "1"
      KAFKA_SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR: "1"
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: "0"
    ports: ["127.0.0.1:29092:29092"]
    volumes:
      - kafka:/var/lib/kafka/data
    healthcheck:
      test: [CMD, /opt/kafka/bin/kafka-broker-api-versions.sh, --bootstrap-server, "localhost:9092"]
      interval: 5s
      timeout: 15s
      retries: 20

  outboxd:
    build:
      context: .
    environment:
      OUTBOXD_NAME: shop
      OUTBOXD_SOURCE_URL: postgres://outboxd@postgres:5432/shop?sslmode=disable
      OUTBOXD_SOURCE_PASSWORD: outboxd
      OUTBOXD_TABLES: outbox
      OUTBOXD_KAFKA_BROKERS: kafka:9092
      OUTBOXD_KAFKA_CREATE_TOPICS: "true"
      OUTBOXD_KAFKA_COMPRESSION: none # some consumers need an extra package for the default, lz4
      OUTBOXD_HTTP_ADDR: :8080
      OUTBOXD_HIDE_KEYS: "false" # the port is published only on loopback
    ports: ["127.0.0.1:8080:8080"]
    # No depends_on: outboxd waits for the database and the brokers. It exits while the table is missing, so it must be
    # restarted until your migrations have run. If the table has rows by then, its log asks you to set OUTBOXD_START.
    restart: unless-stopped
    stop_grace_period: 30s # longer than OUTBOXD_DRAIN_TIMEOUT

  # To add MySQL and a second connector: docker compose --profile mysql up -d --build
  mysql:
    profiles: [mysql]
    image: mysql:9
    command: [--gtid-mode=ON, --enforce-gtid-consistency=ON, --binlog-row-metadata=FULL]
    environment:
      MYSQL_DATABASE: shop
      MYSQL_ROOT_PASSWORD: mysql
    ports: ["127.0.0.1:3306:3306"]
    volumes:
      - mysql:/var/lib/mysql
    configs:
      - source: outbox-mysql.sql
        target: /docker-entrypoint-initdb.d/outbox.sql
    healthcheck:
      test: [CMD, mysqladmin, ping, -h, 127.0.0.1, -uroot, -pmysql]
      interval: 5s
      retries: 30

  outboxd-mysql:
    profiles: [mysql]
    build:
      context: .
    environment:
      OUTBOXD_NAME: shop-mysql
      OUTBOXD_SOURCE_URL: mysql://outboxd@mysql:3306/shop
      OUTBOXD_SOURCE_PASSWORD: outboxd
      OUTBOXD_TABLES: outbox
      OUTBOXD_KAFKA_BROKERS: kafka:9092
      OUTBOXD_KAFKA_CREATE_TOPICS: "true"
      OUTBOXD_KAFKA_COMPRESSION: none # some consumers need an extra package for the default, lz4
      OUTBOXD_HTTP_ADDR: :8080
      OUTBOXD_HIDE_KEYS: "false" # the port is published only on loopback
    ports: ["127.0.0.1:8081:8080"]
    restart: unless-stopped
    stop_grace_period: 30s

configs:
  outbox-mysql.sql:
    content: |
      CREATE USER outboxd IDENTIFIED BY 'outboxd';
      GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO outboxd;
      CREATE TABLE shop.outbox (
        id             BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY,
        aggregate_type VARCHAR(255) NOT NULL,
        aggregate_id   VARCHAR(255) NOT NULL,
        event_type     VARCHAR(255) NOT NULL,
        payload        JSON NOT NULL,
        created_at     TIMESTAMP(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6)
      );
      GRANT SELECT ON shop.outbox TO outboxd;
  outbox.sql:
    content: |
      -- Owning the table lets the role create the publication; REPLICATION lets it read the WAL.
      CREATE ROLE outboxd LOGIN REPLICATION PASSWORD 'outboxd';
      GRANT CREATE ON DATABASE shop TO outboxd;
      CREATE TABLE outbox (
        id             BIGSERIAL PRIMARY KEY,
        aggregate_type VARCHAR(255) NOT NULL,
        aggregate_id   VARCHAR(255) NOT NULL,
        event_type     VARCHAR(255) NOT NULL,
        payload        JSONB NOT NULL,
        created_at     TIMESTAMPTZ NOT NULL DEFAULT now()
      );
      ALTER TABLE outbox OWNER TO outboxd;

volumes:
  postgres:
  kafka:
  mysql:
