package com.example.accounts;

import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.stereotype.Component;
import tools.jackson.databind.json.JsonMapper;

@Component
class AccountListener {
  private final StatementService statements;
  private final JsonMapper json;

  AccountListener(StatementService statements, JsonMapper json) {
    this.statements = statements;
    this.json = json;
  }

  /** Spring commits the offset only after this has returned, so the event arrives again after a crash. */
  @KafkaListener(topics = "outbox.event.account")
  void on(String payload, @Header("id") String eventId, @Header("eventType") String type) {
    if (type.equals("Deposited")) {
      statements.apply(eventId, json.readValue(payload, Deposited.class));
    }
  }
}
