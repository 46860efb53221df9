package com.example.accounts;

import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

@RestController
class AccountController {
  private final AccountService accounts;

  AccountController(AccountService accounts) {
    this.accounts = accounts;
  }

  @PostMapping("/accounts/{id}/deposits")
  Deposited deposit(@PathVariable String id, @RequestParam long amount) {
    return accounts.deposit(id, amount);
  }
}
