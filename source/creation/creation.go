// Package creation finds the column that holds a row's creation time, and the time zone of its values.
package creation

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source"
)

// The usual names of a creation time column, best first, as Fold returns them.
var (
	// PrimaryNames are the most reliable names. When rows are sorted, such a column even takes precedence over
	// OUTBOXD_COLUMN_TIMESTAMP, which may hold a business time that does not follow the commits.
	PrimaryNames = []string{
		"createdat", "createdon", "created", "occurredat", "occurredon", "insertedat", "recordedat", "eventtime",
		"timestamp",
	}
	otherNames = []string{
		"createdatutc", "createdonutc", "createdutc", "creationtime", "creationdate", "creationtimestamp",
		"createdtime", "createddate", "createtime", "createdate", "datecreated", "occurredatutc", "occurredonutc",
		"occuredon", "addedat", "added",
	}
	// relayNames are the creation time in MassTransit and Spring Modulith, but elsewhere the time at which a
	// polling relay has sent the row.
	relayNames = []string{"senttime", "publicationdate"}
)

// Fold returns a column's name in lower case and without underscores.
func Fold(name string) string { return strings.ReplaceAll(strings.ToLower(name), "_", "") }

// Column returns the column that determines the age of t's rows, or "" if there is none. In order of preference:
//
//  1. The configured column, if it is a timestamp.
//  2. A timestamp column with a usual name.
//  3. The configured column, if it is a number. It then holds a Unix time, and unix is true.
func Column(t *source.Table, configured string) (name string, unix bool) {
	chosen := t.Column(configured)
	if chosen >= 0 && isTimestamp(t.Columns[chosen]) {
		return configured, false
	}
	if c, ok := timestampNamed(t, slices.Concat(PrimaryNames, otherNames)...); ok {
		return c.Name, false
	}
	if c, ok := timestampNamed(t, relayNames...); ok {
		// The column is set at the insert if it cannot be NULL, or if the relay has another column to set.
		if _, hasCompletion := timestampNamed(t, "completiondate"); c.NotNull || hasCompletion {
			return c.Name, false
		}
	}
	if chosen >= 0 && t.Columns[chosen].Kind == source.Number {
		return configured, true
	}
	return "", false
}

func isTimestamp(c source.Column) bool {
	return strings.HasPrefix(c.Type, "timestamp") || strings.HasPrefix(c.Type, "datetime")
}

// timestampNamed tries the folded names in order, and returns the first timestamp column that has one of them.
func timestampNamed(t *source.Table, names ...string) (source.Column, bool) {
	for _, name := range names {
		for _, c := range t.Columns {
			if isTimestamp(c) && Fold(c.Name) == name {
				return c, true
			}
		}
	}
	return source.Column{}, false
}

// OrderConflict is the error for a table whose rows sort in one order by id and in another by creation time, so that
// the operator must choose one. Its fields are the SQL expressions for those two orders.
type OrderConflict struct{ Time, ID string }

func (c *OrderConflict) Error() string {
	return fmt.Sprintf("%s and %s order the events of an aggregate differently, and the database does not generate the ids", c.ID, c.Time)
}

// Fix says how to choose an order. command is the command line that failed.
func (c *OrderConflict) Fix(command string) fault.Advice {
	with := func(order string) string {
		return "OUTBOXD_SNAPSHOT_ORDER_BY=" + cmdline.ShellWord(order) + " " + command
	}
	return fault.Join(
		fault.Risk("Nothing is lost."),
		fault.Run("If the application takes its ids from pools, run:", with(c.Time)),
		fault.Run("If it draws each id when it inserts the row, run:", with(c.ID)))
}
