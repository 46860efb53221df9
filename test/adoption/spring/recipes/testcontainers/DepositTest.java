package com.example.accounts;

import java.time.Duration;
import java.util.List;
import org.awaitility.Awaitility;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.boot.testcontainers.service.connection.ServiceConnection;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.test.annotation.DirtiesContext;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.containers.Network;
import org.testcontainers.junit.jupiter.Container;
import org.testcontainers.junit.jupiter.Testcontainers;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.postgresql.PostgreSQLContainer;

@Testcontainers
@SpringBootTest
@DirtiesContext // the containers stop after this class
class DepositTest {
  static Network network = Network.newNetwork();

  @Container
  @ServiceConnection
  static PostgreSQLContainer postgres = new PostgreSQLContainer("postgres:17")
      .withNetwork(network)
      .withNetworkAliases("postgres")
      .withCommand("postgres", "-c", "wal_level=logical");

  @Container
  @ServiceConnection
  static KafkaContainer kafka = new KafkaContainer("apache/kafka:4.4.0")
      .withNetwork(network)
      .withListener("kafka:19092");

  @Container
  static GenericContainer<?> outboxd = new GenericContainer<>("outboxd:latest")
      .withNetwork(network)
      .dependsOn(postgres, kafka)
      .withCommand("dev")
      .withEnv("OUTBOXD_SOURCE_URL", "postgres://test:test@postgres:5432/test")
      .withEnv("OUTBOXD_KAFKA_BROKERS", "kafka:19092");

  @Test
  void depositReachesTheStatement(@Autowired AccountService accounts, @Autowired JdbcTemplate jdbc) {
    accounts.deposit("alice", 42);

    Awaitility.await().atMost(Duration.ofMinutes(2)).until(
        () -> jdbc.queryForList("SELECT amount FROM statement_lines", Long.class).equals(List.of(42L)));
  }
}
