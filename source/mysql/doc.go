// Package mysql reads an outbox from the binary log of MySQL or MariaDB.
//
// It connects as a replica and requests the binlog from a GTID set, or from a file and offset if GTIDs are off.
// Events of other tables are skipped after their header and table ID. Values of outbox rows are converted once,
// directly to the text that the server itself would print. A transaction's rows are released only after its commit,
// because the binlog also contains transactions that end in ROLLBACK.
//
// go-mysql provides connections, authentication and GTID sets. Binlog events are decoded here, because go-mysql's
// decoder loses detail (JSON key order and number text, trailing zero bytes of BINARY) and is several times slower.
package mysql
