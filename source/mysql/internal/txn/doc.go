// Package txn assembles binlog events into committed transactions and batches of outbox rows. It does no I/O: the
// caller feeds a [Decoder] the events of a dump, takes its batches, and supplies a [Lookup] for what the binlog omits.
//
// # The way of a row
//
// An insert is logged as four kinds of events, which Decoder.dispatch passes on:
//
//	GTID        begin      opens a transaction
//	table map   tableMap   gives a table's name and column types a numeric table ID
//	rows        insert     decodes the rows that have an outbox's table ID; they are now pending
//	XID         commit     releases the pending rows, and moves the position past the transaction
//
// [Decoder.NextBatch] then returns the released rows with that position. COMMIT, or a statement outside of BEGIN (DDL),
// also commits. ROLLBACK or the end of the file discards the pending rows, and ROLLBACK TO those after the savepoint.
//
// An update of a pending row is applied to it; see package amend.
//
// So rows are released only after their commit, and the position moves only between transactions (invariant I3 of
// package pipeline). It includes every GTID, whether or not the transaction had outbox rows. Events of other tables
// allocate nothing.
//
// In this package an event is an entry of the binlog, and pending rows are those that are not released yet.
//
// Three cases complicate the way:
//
//   - The dump may begin before the start position, after which delivery resumes. The transactions in between were
//     already delivered, and are skipped. See cursor.
//   - A transaction whose rows exceed the buffer is read twice. The first read only finds out whether it commits, and
//     the second read releases the rows. See [ErrRewind].
//   - The rows of an XA transaction are logged when it is prepared, and held until it is decided. See xaTracker.
//
// # Tables
//
// An outbox is a table name whose rows are published: a configured table, a tenant, or an alias. An alias is the name
// to which one of the others was renamed. A column list is the copy of an outbox's columns that the position carries,
// for a binlog that does not name them.
//
//   - tableCache has the outboxes, and finds the columns of their table maps.
//   - ddlTracker applies renames and other DDL to them.
//   - tenantTracker adds and removes tenants.
//   - counterTracker notices that their ids may have gone back.
package txn
