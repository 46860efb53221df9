package com.example.accounts;

import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.stereotype.Component;

@Component
class AccountListener {
  private final StatementService statements;

  AccountListener(StatementService statements) {
    this.statements = statements;
  }

  @KafkaListener(topics = "outbox.event.account")
  void on(Deposited event, @Header("id") String eventId) {
    statements.apply(eventId, event);
  }
}
