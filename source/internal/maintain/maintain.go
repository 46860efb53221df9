// Package maintain has the parts of database.Maintenance that do not depend on the database:
//
//   - [Scan] lists candidates, a page at a time.
//   - [UndatedCount] counts the rows that have no creation time.
//   - [Dialect.ParseAssignment] validates the SET clause that marks a row, and [Outcome] says why a row was not marked.
//   - [WhenFree] takes the lock for dropping a partition without holding up the application.
//
// The faults are here too, so that both databases word them alike.
package maintain

import (
	"fmt"

	"github.com/outboxd/outboxd/fault"
)

// OtherDatabaseError reports that the maintenance session is not in the database that the source reads.
func OtherDatabaseError() error {
	return fault.New(fault.CodeConfig, fault.ExitConfig, nil,
		"OUTBOXD_MAINTENANCE_URL reaches another server or database than OUTBOXD_SOURCE_URL, so the checkpoint proves nothing about its rows",
		fault.Detail("Nothing was changed."),
		fault.Do("Set OUTBOXD_MAINTENANCE_URL to the hosts and database of OUTBOXD_SOURCE_URL."))
}

// ReadOnlyError reports that the session is on a replica.
func ReadOnlyError() error {
	return fault.Config(fault.CodeServerSetting,
		"Set OUTBOXD_SOURCE_URL to the primary, or wait for the failover to finish.", nil,
		"the server is read-only, so rows cannot be purged or marked")
}

// NoCreationColumnError reports that the age of a table's rows is unknown.
func NoCreationColumnError(table string) error {
	return fault.New(fault.CodeTableUnusable, fault.ExitConfig, nil,
		fmt.Sprintf("table %s has no creation time column, so the age of its rows is unknown", table),
		fault.Detail("Nothing was deleted."),
		fault.Do("Name a timestamp or number column in OUTBOXD_COLUMN_TIMESTAMP, or use an age of 0s to purge all delivered rows."))
}

// NoIDIndexError reports that marking each batch of rows would scan the table. The names are quoted.
func NoIDIndexError(table, id, createIndex string) error {
	return fault.New(fault.CodeTableUnusable, fault.ExitConfig, nil,
		fmt.Sprintf("no index of table %s starts with the id column %s, so marking would scan the table for each batch", table, id),
		fault.SQL("", createIndex))
}

// GrantError reports missing privileges. action is a verb such as "purge".
func GrantError(user, action, table string, grants []string, cause error) error {
	if f := fault.As(cause); f != nil {
		cause = f.Err
	}
	return fault.New(fault.CodeGrantMissing, fault.ExitConfig, cause,
		fmt.Sprintf("user %s lacks a privilege to %s %s", user, action, table),
		fault.SQL("", grants...))
}

// UnusableArchiveError reports an archive table that cannot take the rows. problem is a predicate, such as "is a view".
func UnusableArchiveError(archive, problem string, cause error, parts ...fault.Advice) error {
	return fault.New(fault.CodeTableUnusable, fault.ExitConfig, cause, fmt.Sprintf("archive table %s %s", archive, problem),
		fault.Risk("No row was lost."), fault.Join(parts...))
}

// OtherArchive is the fix for an archive table that cannot be repaired.
var OtherArchive = fault.Do("Name a separate, ordinary table in --archive-to.")
