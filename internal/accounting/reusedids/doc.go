// Package reusedids finds out whether new rows get the ids of events that Kafka already has. Consumers that deduplicate
// by id would ignore such events.
//
// Say that the checkpoint is after id 3, and the connector has since published 4 to 60. Then a replica is promoted that
// has only the rows up to 3. The position is valid there, and no row is missing from Kafka. But the next row gets the
// id 4.
//
// The check compares each table's counter (its sequence or AUTO_INCREMENT) with the published ids. The checkpoint's
// tally has the saved ones, up to 3. The others are on the unsaved records, at the ends of the topics. If the server
// has lost such a record's row, the event is undone. Either the counter is then behind its id, or the log has another
// row with it.
package reusedids
