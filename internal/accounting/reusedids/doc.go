// Package reusedids finds out whether new rows get the ids of events that Kafka already has. Consumers that deduplicate
// by id would ignore such events. That happens when a table's counter (its sequence or AUTO_INCREMENT) goes back.
//
// A [Guard] stops the stream before such a row. In a recovery, [Checker.FindReused] finds such rows, and writes the
// statements that give them new ids. [Checker.FindRewound] finds the counters that have yet to give out such an id.
// OUTBOXD_ON_REUSED_IDS=publish ends each of those stops. See docs/development/adr/0035-one-id-one-event.md.
//
// # After a failover
//
// Say that the checkpoint is after id 3, and the connector has since published 4 to 60. Then a replica is promoted that
// has only the rows up to 3. The position is valid there, and no row is missing from Kafka. But the next row gets the
// id 4.
//
// [Checker.CheckPosition] compares each table's counter with the published ids. The checkpoint's
// tally has the saved ones, up to 3. The others are on the unsaved records, at the ends of the topics. If the server
// has lost such a record's row, the event is undone. Either the counter is then behind its id, or the log has another
// row with it.
package reusedids
