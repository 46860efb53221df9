package com.example.order;

import io.eventuate.tram.events.common.DefaultDomainEventNameMapping;
import io.eventuate.tram.events.common.DomainEvent;
import io.eventuate.tram.events.publisher.DomainEventPublisher;
import io.eventuate.tram.events.subscriber.DomainEventDispatcher;
import io.eventuate.tram.events.subscriber.DomainEventHandlersBuilder;
import io.eventuate.tram.messaging.common.Message;
import io.eventuate.tram.messaging.common.MessageInterceptor;
import io.eventuate.tram.messaging.consumer.MessageConsumer;
import io.eventuate.tram.spring.consumer.common.TramNoopDuplicateMessageDetectorConfiguration;
import io.eventuate.tram.spring.consumer.kafka.EventuateTramKafkaMessageConsumerConfiguration;
import io.eventuate.tram.spring.events.publisher.TramEventsPublisherConfiguration;
import io.eventuate.tram.spring.flyway.EventuateTramFlywayMigrationConfiguration;
import io.eventuate.tram.spring.messaging.common.TramMessagingCommonAutoConfiguration;
import io.eventuate.tram.spring.messaging.producer.jdbc.TramMessageProducerJdbcConfiguration;
import java.io.PrintStream;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.CountDownLatch;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.transaction.support.TransactionTemplate;

/** Publishes and consumes domain events with Eventuate Tram. See ../doc.go for the arguments and the output. */
public final class Main {
    private static final PrintStream OUT = System.out;
    private static final String AGGREGATE_TYPE = System.getenv("TOPIC");

    public record OrderPlaced(String customer, String item) implements DomainEvent {}

    @EnableAutoConfiguration
    @Import({
        EventuateTramFlywayMigrationConfiguration.class,
        TramMessageProducerJdbcConfiguration.class,
        TramEventsPublisherConfiguration.class
    })
    static class Producer {
        @Bean
        MessageInterceptor reporter() {
            return new MessageInterceptor() {
                @Override
                public void postSend(Message message, Exception e) {
                    report(message);
                }
            };
        }
    }

    @Import({
        TramMessagingCommonAutoConfiguration.class,
        EventuateTramKafkaMessageConsumerConfiguration.class,
        TramNoopDuplicateMessageDetectorConfiguration.class
    })
    static class Consumer {}

    public static void main(String[] args) throws InterruptedException {
        System.setOut(System.err); // Spring Boot logs to standard output
        if (args[0].equals("consume")) {
            consume(Integer.parseInt(args[1]));
        } else {
            produce(List.of(args).subList(1, args.length));
        }
        System.exit(0);
    }

    private static void produce(List<String> orders) {
        var context = SpringApplication.run(Producer.class);
        var publisher = context.getBean(DomainEventPublisher.class);
        for (String order : orders) {
            String[] parts = order.split(":", 2);
            var event = new OrderPlaced(parts[0], parts[1]);
            context.getBean(TransactionTemplate.class).executeWithoutResult(status ->
                    publisher.publish(AGGREGATE_TYPE, event.customer(), Map.of("note", event.item()), List.of(event)));
        }
    }

    private static void consume(int count) throws InterruptedException {
        var consumer = SpringApplication.run(Consumer.class).getBean(MessageConsumer.class);
        var remaining = new CountDownLatch(count);
        var handlers = DomainEventHandlersBuilder.forAggregateType(AGGREGATE_TYPE)
                .onEvent(OrderPlaced.class, envelope -> {
                    report(envelope.getMessage());
                    remaining.countDown();
                })
                .build();
        new DomainEventDispatcher(AGGREGATE_TYPE, handlers, consumer, new DefaultDomainEventNameMapping()).initialize();
        remaining.await();
    }

    private static void report(Message message) {
        OUT.println(message.getRequiredHeader(Message.PARTITION_ID) + "\t" + message.getPayload() + " "
                + new TreeMap<>(message.getHeaders()));
    }
}
