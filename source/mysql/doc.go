// Package mysql reads an outbox from the binary log of MySQL or MariaDB.
//
// It connects as a replica and requests the binlog from a GTID set, or from a file and offset if GTIDs are off.
// Events of other tables are skipped after their header and table ID. Values of outbox rows are converted once,
// directly to the text that the server itself would print. A transaction's rows are released only after its commit,
// because the binlog also contains transactions that end in ROLLBACK. Only inserts are published: updates follow
// Config.OnUpdate, and deletes are ignored.
//
// It creates nothing on the server, and the server keeps no state for it. So Setup has nothing to do, the server purges
// its binlog regardless of the checkpoint, and a lost checkpoint cannot be distinguished from a first start.
//
// Any number of clients may read the binlog, so only the lease, a user lock, excludes a second instance. A planned
// switchover may leave the old primary running with that lock held. The lease therefore also ends when the server
// becomes read_only (checked every 5 s) or a new connection to its address reaches another server (every 30 s).
//
// go-mysql provides connections, authentication and GTID sets. Binlog events are decoded here, because go-mysql's
// decoder loses detail (JSON key order and number text, trailing zero bytes of BINARY) and is several times slower.
// See docs/development/adr/0007-own-binlog-decoding.md.
//
// This package only wires its internal packages together. To read the code, start with internal/stream, which follows
// an event from the socket to its checkpoint. internal/rows and internal/admin serve the commands, and can be skipped.
package mysql
