import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;
import tools.jackson.databind.json.JsonMapper;

/** Adds one statement line for each deposit, however often its event is delivered. */
public final class Consumer {
  record Deposited(String account, long amount, long balance) {}

  /** Commits the event's id and its effect together, or does nothing if the id is already in the inbox. */
  static void handle(Connection db, ConsumerRecord<String, String> record) throws SQLException {
    var header = Objects.requireNonNull(record.headers().lastHeader("id"), "the record has no id header");
    var id = new String(header.value(), StandardCharsets.UTF_8);
    var event = JsonMapper.shared().readValue(record.value(), Deposited.class);
    try (var inbox = db.prepareStatement("INSERT INTO inbox (event_id) VALUES (?) ON CONFLICT DO NOTHING");
        var line = db.prepareStatement("INSERT INTO statement_lines (account, amount, balance) VALUES (?, ?, ?)")) {
      inbox.setString(1, id);
      if (inbox.executeUpdate() == 0) {
        System.out.println("skipped duplicate " + id);
      } else {
        line.setString(1, event.account());
        line.setLong(2, event.amount());
        line.setLong(3, event.balance());
        line.executeUpdate();
      }
      db.commit();
    } catch (SQLException | RuntimeException e) {
      db.rollback();
      throw e;
    }
  }

  /** Returns the settings for TLS and SCRAM, or none if KAFKA_USERNAME is not set. */
  static Map<String, String> security() {
    if (System.getenv().getOrDefault("KAFKA_USERNAME", "").isEmpty()) {
      return Map.of();
    }
    return Map.of(
        "security.protocol", "SASL_SSL",
        "ssl.truststore.type", "PEM",
        "ssl.truststore.location", env("KAFKA_CA_FILE"),
        "sasl.mechanism", "SCRAM-SHA-512",
        "sasl.jaas.config", "org.apache.kafka.common.security.scram.ScramLoginModule required username=%s password=%s;"
            .formatted(quote(env("KAFKA_USERNAME")), quote(env("KAFKA_PASSWORD"))));
  }

  /** Quotes a JAAS value. A syntax error would print a part of the password. */
  static String quote(String value) {
    return '"' + value.replace("\\", "\\\\").replace("\"", "\\\"").replace("\n", "\\n") + '"';
  }

  static String env(String name) {
    return Objects.requireNonNull(System.getenv(name), name + " is not set");
  }

  public static void main(String[] args) throws SQLException {
    var settings = new HashMap<String, Object>(Map.of(
        "bootstrap.servers", env("KAFKA_BROKERS"),
        "group.id", env("KAFKA_GROUP"),
        "group.instance.id", env("KAFKA_INSTANCE"),
        "isolation.level", "read_committed",
        "auto.offset.reset", "earliest",
        "enable.auto.commit", "false"));
    settings.putAll(security());
    try (var db = DriverManager.getConnection(env("JDBC_URL"));
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
      db.setAutoCommit(false);
      consumer.subscribe(List.of(env("KAFKA_TOPIC")));
      while (true) {
        var records = consumer.poll(Duration.ofSeconds(1));
        for (var record : records) {
          handle(db, record);
        }
        // Commit the offsets last. After a crash the events arrive again, and the inbox skips them.
        consumer.commitSync(records.nextOffsets());
      }
    }
  }
}
