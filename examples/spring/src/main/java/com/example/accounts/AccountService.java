package com.example.accounts;

import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;
import tools.jackson.databind.json.JsonMapper;

@Service
class AccountService {
  private final AccountRepository accounts;
  private final OutboxRepository outbox;
  private final JsonMapper json;

  AccountService(AccountRepository accounts, OutboxRepository outbox, JsonMapper json) {
    this.accounts = accounts;
    this.outbox = outbox;
    this.json = json;
  }

  /**
   * Commits a deposit together with its event. The account is locked before the event gets its id, so an account's
   * ids have the order of its commits. save() would not do that, because Hibernate delays the UPDATE.
   */
  @Transactional
  public Deposited deposit(String id, long amount) {
    var account = accounts.findLockedById(id).orElseThrow();
    var event = account.deposit(amount);
    outbox.save(new OutboxEvent("account", id, "Deposited", json.writeValueAsString(event)));
    return event;
  }
}
