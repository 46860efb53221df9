package com.example.accounts;

import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

/** Adds one statement line for each deposit, however often its event is delivered. */
@Service
class StatementService {
  private static final Logger log = LoggerFactory.getLogger(StatementService.class);

  private final JdbcTemplate jdbc;

  StatementService(JdbcTemplate jdbc) {
    this.jdbc = jdbc;
  }

  /**
   * Commits the event's id and its effect together. If two consumers get the same event at once, as they can in a
   * rebalance, the inbox's primary key fails one of them, and its retry finds the id.
   */
  @Transactional
  public void apply(String eventId, Deposited event) {
    if (!jdbc.queryForList("SELECT 1 FROM inbox WHERE event_id = ?", eventId).isEmpty()) {
      log.info("skipped duplicate {}", eventId);
      return;
    }
    jdbc.update("INSERT INTO inbox (event_id) VALUES (?)", eventId);
    jdbc.update("INSERT INTO statement_lines (account, amount, balance) VALUES (?, ?, ?)",
        event.account(), event.amount(), event.balance());
    log.info("applied event {}", eventId);
  }
}
