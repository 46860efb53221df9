package com.example.accounts;

/** The payload of an event. */
record Deposited(String account, long amount, long balance) {}
