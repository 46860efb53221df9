package com.example.order;

import java.io.PrintStream;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.kafka.support.serializer.JacksonJsonDeserializer;
import org.springframework.modulith.events.ApplicationModuleListener;
import org.springframework.stereotype.Component;
import org.springframework.transaction.support.TransactionTemplate;

/**
 * Publishes application events with Spring Modulith, and consumes them with Spring for Apache Kafka's deserializer.
 * See ../doc.go for the arguments and the output.
 */
@SpringBootApplication(proxyBeanMethods = false)
public class Main {
    private static final PrintStream OUT = System.out;

    /** Modulith writes a row for each listener of an event. Only the row of externalize belongs in Kafka. */
    @Component
    static class Listeners {
        @ApplicationModuleListener
        void externalize(OrderPlaced event) {}

        @ApplicationModuleListener
        void reserveStock(OrderPlaced event) {}
    }

    public static void main(String[] args) {
        System.setOut(System.err); // Spring Boot logs to standard output
        if (args[0].equals("consume")) {
            consume(Integer.parseInt(args[1]));
        } else {
            produce(List.of(args).subList(1, args.length));
        }
    }

    private static void produce(List<String> orders) {
        try (var context = SpringApplication.run(Main.class)) {
            for (String order : orders) {
                String[] parts = order.split(":", 2);
                var event = new OrderPlaced(parts[0], parts[1]);
                context.getBean(TransactionTemplate.class).executeWithoutResult(status -> context.publishEvent(event));
                report(event);
            }
        }
    }

    /** The deserializer has no default type, so it depends on the record's type header. */
    private static void consume(int count) {
        Map<String, Object> config = Map.of(
                "bootstrap.servers", System.getenv("KAFKA_BROKERS"),
                "auto.offset.reset", "earliest",
                "key.deserializer", StringDeserializer.class,
                "value.deserializer", JacksonJsonDeserializer.class,
                JacksonJsonDeserializer.TRUSTED_PACKAGES, Main.class.getPackageName());
        try (var consumer = new KafkaConsumer<String, OrderPlaced>(config)) {
            consumer.assign(consumer.partitionsFor(System.getenv("TOPIC")).stream()
                    .map(p -> new TopicPartition(p.topic(), p.partition()))
                    .toList());
            for (int received = 0; received < count; ) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    report(record.value());
                    received++;
                }
            }
        }
    }

    private static void report(OrderPlaced event) {
        OUT.println(event.customer() + "\t" + event);
    }
}
