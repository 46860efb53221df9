// Package evidence owns everything that shows whether an outbox row was delivered. A caller deals with three things:
//
//   - A [State] is the evidence in a checkpoint. [Load] reads it, and [State.SaveTo] writes it.
//   - A [Fact] changes the state: a table has started, an event was skipped, a part of the log was passed over.
//   - A [Verdict] is a row's status. One function, decide, gives it to every command.
//
// The state has three parts, the ledger, the tally and the offsets, which are private to this package. A fourth kind of
// evidence, the loss note, is stored beside the checkpoint.
//
// # The ledger
//
// The ledger lists the rows that were not, or may not have been, published. Each of its entries is called an exclusion.
// There are four kinds:
//
//   - A table has the rows 1 to 100 when the connector starts with OUTBOXD_START=now. Those rows are "left out".
//   - An operator skips a rejected event, or drops it from the dead-letter topic. Its row is "skipped".
//   - A row is older than the ledger, or a recovery cannot tell whether it was published. It is "unverified".
//   - An operator skips a part of the log, which may have had any rows. That exclusion is a "gap".
//
// At first nobody knows which rows a gap has, so it applies to every row. If a query then finds that the table ends at
// row 500, the gap is limited to the rows up to 500, and row 501 can be proven delivered. This is called sealing it.
//
// A report (database.TableStart) is a source's notice of rows that it will not publish. A table's first report has the
// rows that were left out, and later ones are about rows that never were in the log. Both become exclusions.
//
// An exclusion is "accepted" once a recovery has shown its rows to an operator, who left them unpublished.
//
// Apart from its exclusions, the ledger lists the "altered" rows, in which an update has changed a published column.
// They give purging and marking an [Objection].
//
// It also has the [Settings] with which each table is published, and the rows of the earlier "periods" that had other
// ones. A row is held against Kafka only if it was published with today's settings. provenance.go has that rule.
//
// # The tally
//
// The tally counts the rows that were read from the log, in ranges of ids or creation times called spans. It shows
// which rows were read even if the position is lost:
//
//  1. The connector reads the rows 1 to 1000. The tally has the span "ids 1 to 1000: 1000 rows".
//  2. The replication slot is dropped, and the application inserts the rows 1001 to 1010.
//  3. A recovery counts the rows that the table now has in each span. That count is called a census.
//  4. The census agrees with the span, so only the 10 rows outside it have to be looked for in Kafka.
//
// A census also reveals rows that "bypassed" the log, such as those of a table that was swapped in. A witness shows
// that an id has been used again, as after TRUNCATE. A baseline stands in for the rows that were in the tables before
// the tally began. A census lists whole tables, so an [UnloggedWatch] searches only their new ids, on a timer.
//
// # The offsets
//
// The ledger and the tally show that a row was published, but not that Kafka has kept its record. Once retention has
// passed, a record that was lost looks like one that has expired. But retention never lowers an offset:
//
//  1. Partition 0 acknowledges the rows 1 to 100 at the offsets up to 99, so its "end" is 100.
//  2. It acknowledges row 101 at offset 90, or a command finds its high watermark there. The topic has a "break".
//  3. Any row up to 101 that has no record may be one of the lost ten, however old it gets.
//
// They also show which records a recovery has written, so that those do not refute a sort key.
//
// # The loss note
//
// Offsets show nothing once another producer has filled the partition again. So purging also writes down the rows that
// it finds missing while it can still tell. Those of one table and topic are an "incident", and the note, [Losses], has
// them.
//
// Purging keeps the rows of a break or an incident, and those that went to an earlier cluster or topic, until a recovery
// publishes them or an operator "gives them up". An [Offer] is the name under which that is done. The note has that
// consent too.
//
// It also has each [Erasure]: the ids of the rows that an operator has had outboxd delete, whatever their age.
//
// # Verdicts
//
// The engine keeps its state in a [Recorder]. The commands get verdicts from three types, each of which adds evidence
// to the one before:
//
//	Proof     the state, the parked events and the log after the position   purge, marking, replay, teardown
//	Audit     also every row of the tables, and their records in Kafka      verify
//	Recovery  also the order of the rows; it yields the next state          recover
//
// Neither ids nor creation times are in commit order, so neither proves delivery. A row in doubt is not delivered.
// See docs/development/adr/0022-one-status.md and 0032-offsets.md.
package evidence
