package com.example.accounts;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.Table;

/** The aggregate. Consumers get the events of one account in order. */
@Entity
@Table(name = "accounts")
class Account {
  @Id private String id;
  private long balance;

  protected Account() {}

  Deposited deposit(long amount) {
    balance += amount;
    return new Deposited(id, amount, balance);
  }
}
