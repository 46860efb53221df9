package com.example.accounts;

import org.springframework.data.repository.Repository;

/** It has no method that deletes, because outboxd needs the rows to recover from a lost log. */
interface OutboxRepository extends Repository<OutboxEvent, Long> {
  OutboxEvent save(OutboxEvent event);
}
