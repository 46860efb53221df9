package com.example.accounts;

import java.nio.charset.StandardCharsets;
import java.util.function.Consumer;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.messaging.Message;
import tools.jackson.databind.json.JsonMapper;

@Configuration
class AccountListener {
  @Bean
  Consumer<Message<byte[]>> accountEvents(StatementService statements, JsonMapper json) {
    return message -> {
      if (header(message, "eventType").equals("Deposited")) {
        statements.apply(header(message, "eventId"), json.readValue(message.getPayload(), Deposited.class));
      }
    };
  }

  private static String header(Message<?> message, String name) {
    return new String(message.getHeaders().get(name, byte[].class), StandardCharsets.UTF_8);
  }
}
