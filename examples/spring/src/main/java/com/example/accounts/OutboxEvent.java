package com.example.accounts;

import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import jakarta.persistence.Table;
import org.hibernate.annotations.Immutable;
import org.hibernate.annotations.JdbcTypeCode;
import org.hibernate.type.SqlTypes;

/** A row that outboxd publishes. The database fills in created_at. */
@Entity
@Immutable
@Table(name = "outbox")
class OutboxEvent {
  @Id
  @GeneratedValue(strategy = GenerationType.IDENTITY) // not a pooled sequence
  private Long id;

  private String aggregateType;
  private String aggregateId;
  private String eventType;

  @JdbcTypeCode(SqlTypes.JSON) // never @Lob
  private String payload;

  protected OutboxEvent() {}

  OutboxEvent(String aggregateType, String aggregateId, String eventType, String payload) {
    this.aggregateType = aggregateType;
    this.aggregateId = aggregateId;
    this.eventType = eventType;
    this.payload = payload;
  }
}
