// Package maintain has the parts of source.Maintenance that do not depend on the database:
//
//   - [Scan] lists candidates, a page at a time.
//   - [Dialect.ParseAssignment] validates the SET clause that marks a row, and [Outcome] says why a row was not marked.
//   - [WhenFree] takes the lock for dropping a partition without holding up the application.
//
// The faults are here too, so that both databases word them alike.
package maintain

import (
	"strings"

	"github.com/outboxd/outboxd/fault"
)

// OtherDatabaseError reports that the maintenance session is not in the database that the source reads.
func OtherDatabaseError() error {
	return fault.Config(fault.CodeConfig,
		"set OUTBOXD_MAINTENANCE_URL to the hosts and database of OUTBOXD_SOURCE_URL", nil,
		"OUTBOXD_MAINTENANCE_URL reaches another server or database than OUTBOXD_SOURCE_URL, so the checkpoint proves nothing about its rows; nothing was changed")
}

// ReadOnlyError reports that the session is on a replica.
func ReadOnlyError() error {
	return fault.Config(fault.CodeServerSetting,
		"set OUTBOXD_SOURCE_URL to the primary, or wait for the failover to finish", nil,
		"the server is read-only, so rows cannot be purged or marked")
}

// NoCreationColumnError reports that the age of a table's rows is unknown.
func NoCreationColumnError(table string) error {
	return fault.Config(fault.CodeTableUnusable,
		"name a timestamp or number column in OUTBOXD_COLUMN_TIMESTAMP, or use an age of 0s to purge all delivered rows", nil,
		"table %s has no creation time column, so the age of its rows is unknown; nothing was deleted", table)
}

// NoIDIndexError reports that marking each batch of rows would scan the table. The names are quoted.
func NoIDIndexError(table, id, createIndex string) error {
	return fault.Config(fault.CodeTableUnusable, createIndex, nil,
		"no index of table %s starts with the id column %s, so marking would scan the table for each batch", table, id)
}

// GrantError reports missing privileges. action is a verb such as "purge".
func GrantError(user, action, table string, grants []string, cause error) error {
	if f := fault.As(cause); f != nil {
		cause = f.Err
	}
	return fault.Config(fault.CodeGrantMissing, strings.Join(grants, " "), cause,
		"user %s lacks a privilege to %s %s", user, action, table)
}

// ArchiveError reports an unusable archive table.
func ArchiveError(archive, problem, fix string, cause error) error {
	return fault.Config(fault.CodeTableUnusable, fix, cause, "archive table %s %s; no row was lost", archive, problem)
}

// FixOtherArchive is the fix for an archive table that cannot be repaired.
const FixOtherArchive = "name a separate, ordinary table in --archive-to"
