package com.example.accounts;

import java.util.Map;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.util.backoff.FixedBackOff;

@Configuration
class RetryConfiguration {
  private static final Logger log = LoggerFactory.getLogger(RetryConfiguration.class);

  /** Retries a record until it succeeds. Spring's own handler would skip it after ten attempts. */
  @Bean
  DefaultErrorHandler retryForever() {
    var handler = new DefaultErrorHandler(new FixedBackOff(1000, FixedBackOff.UNLIMITED_ATTEMPTS));
    handler.setClassifications(Map.of(), true); // retry conversion errors too
    handler.setRetryListeners((record, error, attempt) -> log.error("attempt {} failed at {}-{}@{}",
        attempt, record.topic(), record.partition(), record.offset(), error));
    return handler;
  }
}
