// Package postgres reads an outbox from a logical replication slot of PostgreSQL 14 to 18.
//
// It uses the pgoutput plugin with protocol version 1, so the rows of a transaction arrive after its commit, in commit
// order. The publication is created before the slot, because a slot cannot use a publication that is newer than
// itself. A position is the end LSN of a commit, or an LSN that the server reported between transactions. It is
// confirmed to the server only after the engine has saved it.
//
// The server omits unlogged and unpublished rows without any sign in the stream. Open therefore validates the position
// against the cluster, its timeline history, the slot and the catalog, and a monitor repeats the catalog checks while
// the stream is open.
//
// A Source uses these connections:
//
//   - the lease, a session that holds an advisory lock;
//   - the replication connection;
//   - the monitor's session, and one for each gate that the settings turn on;
//   - a session for opening a stream, which a standby keeps ready;
//   - during a snapshot, the transaction that sees the tables as of the slot's creation.
//
// Adding tables and scanning the log each take a second replication connection and a temporary slot.
//
// # Where the code is
//
// This package assembles a database.Database from the packages in internal. To follow an event, start with
// stream. Only the first three are on its path:
//
//	stream       the lease, the first start, and the stream with its monitor and gates
//	replconn     the replication connection
//	pgoutput     decoding
//
//	snapshot     the rows that a table already has when it starts
//	leftout      those of them that will not be published
//	provision    creating the publication and the slot
//	prereq       what a start requires of the server and the tables
//	resume       loading stored positions, and making new ones
//	validate     whether a position can be resumed
//	bypass       rows that reached a table without entering the log
//	hidden       updates that a publication of inserts omits
//
//	rows         what verify, recover and purge read
//	admin        the operator's commands
//	maintenance  marking and purging
//	temporary    the source of `outboxd dev`
//
//	session      the settings, the dialer and the list of tables
//	client       connections and server errors
//	catalog      read-only queries
//	table        SQL for reading rows
//	position     the stored format
//	fixes        advice that several faults share
//	pgsql        quoting
//
// See also docs/development/adr, 0003, 0004, 0009, 0012 and 0016.
package postgres
