// Package database is the list of what outboxd needs from a database. A [Database] has seven roles, and a caller takes
// only those that it uses:
//
//	Source       streams the committed rows to the one instance that holds the lease
//	Positions    says what a saved position means
//	LogReader    reads the log beside that stream
//	TableReader  reads the rows that the tables have now
//	Checker      finds out, without changing anything, whether this connector can run
//	Admin        creates or replaces what a connector has on the server
//	Maintainer   deletes and marks delivered rows
//
// A third database takes a [Config], and implements these roles and the interfaces that they return: [Lease], [Stream],
// tenant.Source, and [Maintenance] with its [MaintainedTable], [Deleter] and [Marker]. CONTRIBUTING.md says how to test
// and register it. [Postgres] and [MySQL] list what only that database has; a caller asks for those with a type
// assertion.
//
// Tables are named as by source.Table.String. A *fault.Error needs an operator, and any other error is temporary.
// Comments cite the invariants of docs/development/architecture.md by number, such as (I6).
//
// The package is exported only because of the module's layout, and may change in any release.
package database

// Database is one connector's access to its database. Its constructor does not connect. Its methods are called from one
// goroutine at a time, unless their comments say otherwise. Only those of Source, and Admin.Restart and Locate, need the
// lease.
type Database interface {
	Source
	Positions
	LogReader
	TableReader
	Checker
	Admin
	Maintainer

	// ReuseConnections lets consecutive calls share a connection, until stop closes it. stop may be called again.
	ReuseConnections() (stop func())
}
