// Package mysql reads an outbox from the binary log of MySQL or MariaDB.
//
// It connects as a replica and requests the binlog from a GTID set, or from a file and offset if GTIDs are off.
// Events of other tables are skipped after their header and table ID. Values of outbox rows are converted once,
// directly to the text that the server itself would print. A transaction's rows are released only after its commit,
// because the binlog also contains transactions that end in ROLLBACK. Only inserts are events: updates follow
// Config.OnUpdate, and deletes are ignored.
//
// It creates nothing on the server, and the server keeps no state for it. So Setup has nothing to do, the server purges
// its binlog regardless of the checkpoint, and a lost checkpoint cannot be distinguished from a first start.
//
// Any number of clients may read the binlog, so only the lease, a user lock, excludes a second instance. A planned
// switchover may leave the old primary running with that lock held. The lease therefore also ends when the server
// becomes read_only (checked every second) or a new connection to its address reaches another server (every 30 s).
//
// go-mysql provides connections, authentication and GTID sets. Binlog events are decoded here, because go-mysql's
// decoder loses detail (JSON key order and number text, trailing zero bytes of BINARY) and is several times slower.
// See docs/development/adr/0007-own-binlog-decoding.md.
//
// # Where the code is
//
// This package assembles a database.Database from the packages in internal. To follow an event, start with
// stream. Only the first four are on its path:
//
//	stream       the lease, the first start, and the stream with its monitor and gate
//	replconn     the replication connection
//	txn          assembling transactions and batches
//	binlog       decoding
//
//	snapshot     the rows that a table already has when it starts
//	leftout      those of them that will not be published
//	prereq       what a start requires of the server and the tables
//	resume       whether a position can be resumed
//
//	rows         what verify, recover and purge read
//	admin        the operator's commands
//	maintenance  marking and purging
//	temporary    the source of `outboxd dev`
//
//	session      the list of tables
//	client       connections, server errors and the catalog
//	table        SQL for reading rows
//	position     the stored format, and its comparison with the binlog
//	schema       the columns that a table had when a row was logged
//	sqltext      parsing logged statements
package mysql
