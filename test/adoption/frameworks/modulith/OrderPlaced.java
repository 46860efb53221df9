package com.example.order;

/** The preset derives the topic from this package and class. */
public record OrderPlaced(String customer, String item) {}
