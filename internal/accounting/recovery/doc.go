// Package recovery publishes the rows that a connector missed when its position became unusable.
//
// Say that the connector has published the rows 1 to 100 when its replication slot is dropped, and that the application
// then inserts 101 to 110. No log has those rows, but the table does. They are the gap: the committed rows that Kafka
// lacks. A recovery finds them, creates a new slot, and publishes them from the table.
//
// [Run] compares the tables, and whatever log is still readable, with Kafka. Package evidence gives each row a delivery
// status. From that and the operator's choices, a [Selector] decides which rows to publish, and writes them to a
// [Plan]. A [Source] then yields those rows to an ordinary engine: first those that only the tables have, in snapshot
// order, and then those in the log. Parking, exactly-once delivery and rejections therefore work as in `outboxd run`.
//
// So the rows are read twice, and no payload is kept in between. The comparer reads them with the database's List and
// ScanLog. The Source lists the tables again, and then opens a stream. Options.Publish gives it to the engine.
//
// Until the last row is delivered, the checkpoint holds an [Intent] instead of a position. No progress needs to survive
// a crash. Each aggregate's missing events are published in order, so the next attempt compares again and publishes the
// rest. See docs/development/adr/0018-recovery.md.
//
// # Steps
//
// Each step has a type, and is given the result of the one before.
//
//  1. A diagnoser decides whether a recovery is needed, and why. The result is a diagnosis.
//  2. A planner finds the gap. It lets a comparer compare the rows with Kafka, reading as little as a scope permits.
//  3. A review refuses a gap that needs a decision, such as accepting a loss. A dry run ends here.
//  4. An executor saves the intent, replaces the position and publishes. It needs the lease.
//
// [Run] is `outboxd recover`. [RunAutomatic] takes the same steps without an operator, and [Predict] takes the second
// and third to forecast whether it could. Each of the three chooses a mode, which is all that the steps know of it.
//
// Beside running instances, [Run] first previews the plan for the operator to confirm. It then borrows the lease, and takes
// all steps again. See docs/development/adr/0033-borrowing.md.
//
// # Terms
//
//   - The log is complete if it has every undelivered row from the point where it continues. It has holes if rows may
//     be missing even after that point.
//   - A row is doubtful if it has no record, and nothing shows whether it was delivered: retention may have removed the
//     record, or the row was left out on purpose.
//   - An entry is an item of OUTBOXD_TABLES: a table or a pattern.
package recovery
