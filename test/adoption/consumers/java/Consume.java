import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Prints a topic's first records. See ../clients_test.go for the arguments. */
public final class Consume {
  private Consume() {}

  public static void main(String[] args) {
    String broker = args[1];
    String topic = args[2];
    String group = args[3];
    int remaining = Integer.parseInt(args[4]);
    Map<String, Object> settings = Map.of("bootstrap.servers", broker, "group.id", group, "auto.offset.reset", "earliest");
    try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
      consumer.subscribe(List.of(topic));
      while (remaining > 0) {
        for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofSeconds(1))) {
          String id = new String(record.headers().lastHeader("id").value(), StandardCharsets.UTF_8);
          System.out.println(String.join("\t", record.key(), id, record.value()));
          remaining--;
        }
      }
    }
  }
}
