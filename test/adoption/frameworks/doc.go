// Package frameworks runs outboxd between the producers and the consumers of real outbox frameworks.
//
// Each subdirectory has a program that takes one of two commands:
//
//	produce CUSTOMER:ITEM...   create the framework's table if it is missing, and commit an event for each order
//	consume COUNT              read COUNT events from the start of the topic TOPIC at KAFKA_BROKERS
//
// Both print a line for each event: the customer, a tab, and the event as the framework presents it.
package frameworks
