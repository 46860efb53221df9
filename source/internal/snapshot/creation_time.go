package snapshot

import (
	"fmt"
	"time"

	"github.com/outboxd/outboxd/internal/contract/creation"
	"github.com/outboxd/outboxd/source"
)

// This file finds the column that says when a row was created, by which a snapshot may sort the rows. It also has the
// SQL for reading that column that the Postgres and MySQL sources share.

// columnSet is a table's columns. Its methods find the ones that hold the creation time.
type columnSet []Column

// named returns a column of the given type that has one of the names, preferring earlier names. The names must be in
// lower case and without underscores: "createdat" matches both created_at and CreatedAt.
func (s columnSet) named(of ColumnType, names ...string) (Column, bool) {
	for _, name := range names {
		for _, c := range s {
			if c.Type == of && creation.Fold(c.Name) == name {
				return c, true
			}
		}
	}
	return Column{}, false
}

// exactly returns the column of that type with exactly that name.
func (s columnSet) exactly(of ColumnType, name string) (Column, bool) {
	for _, c := range s {
		if c.Type == of && c.Name == name {
			return c, true
		}
	}
	return Column{}, false
}

// usualTime returns a timestamp column that has a usual name for a creation time, as creation.Column defines those.
func (s columnSet) usualTime() (Column, bool) {
	var times source.Table
	for _, c := range s {
		if c.Type == Timestamp {
			times.Columns = append(times.Columns, source.Column{Name: c.Name, Type: "timestamp", NotNull: c.NotNull})
		}
	}
	const noConfiguredColumn = ""
	name, _ := creation.Column(&times, noConfiguredColumn)
	return s.exactly(Timestamp, name)
}

// creationColumns returns the columns that sort rows by creation, or none. A second column breaks ties of the first.
//
// configuredName is the value of OUTBOXD_COLUMN_TIMESTAMP, or "". That column may hold a business time, such as the
// date of an order, so a column whose name says that it is the creation time, such as created_at, takes precedence.
func (s columnSet) creationColumns(configuredName string) []Column {
	createdAt, hasCreatedAt := s.named(Timestamp, creation.PrimaryNames...)
	configured, hasConfigured := s.exactly(Timestamp, configuredName)
	if !hasConfigured {
		configured, hasConfigured = s.exactly(Integer, configuredName)
	}
	hasTwoColumns := hasConfigured && configured != createdAt
	breaksTies := hasTwoColumns && configured.NotNull
	switch {
	case hasCreatedAt && breaksTies:
		return []Column{createdAt, configured}
	case hasCreatedAt:
		return []Column{createdAt}
	case hasConfigured:
		return []Column{configured}
	}

	// Guess from the less certain names: first among the timestamps, and then among the integers.
	if c, ok := s.usualTime(); ok {
		return []Column{c}
	}
	if c, ok := s.named(Integer, numericTimeNames...); ok {
		return []Column{c}
	}
	return nil
}

// numericTimeNames are the usual names of a creation time that is a number, which sorts correctly whatever its unit.
// "created" and "added" are not among them, because such a number may be a flag.
var numericTimeNames = []string{
	"createdat", "createdon", "creationtime", "createdtime", "createtime", "occurredat", "occurredon", "timestamp",
}

// UnixMicros returns SQL that converts a Unix time to microseconds, which may have a fraction. As for a record's
// timestamp, the magnitude determines the unit. A value that is not positive, or is out of range, yields NULL.
func UnixMicros(column string) string {
	return fmt.Sprintf("CASE WHEN %[1]s <= 0 THEN NULL WHEN %[1]s < 1e11 THEN %[1]s * 1000000.0"+ // seconds
		" WHEN %[1]s < 1e14 THEN %[1]s * 1000.0"+ // milliseconds
		" WHEN %[1]s < 1e17 THEN %[1]s"+ // microseconds
		" WHEN %[1]s < 1e19 THEN %[1]s / 1000.0 END", // nanoseconds
		column)
}

// NeedsNewest reports whether it is worth a query to fill e.Newest, the latest value of a creation time column.
//
// If the column has no time zone, that value helps to guess the zone in which the application writes it. The query is
// made if rows will be selected by time bounds, such as --since. It is also made if the server's zone currently has an
// offset from UTC, because the rows may show that they are not written in that zone.
func NeedsNewest(e creation.Evidence, hasTimeBounds bool) bool {
	serverZone := e.Zones[0] // the server's zone is listed first
	_, offset := e.Now.In(serverZone).Zone()
	return hasTimeBounds || offset != 0
}

// RecentTimes returns a subquery from which "SELECT max(created)" yields the latest value of column. It omits dates
// that are in the future in every time zone. If the table has an integer id, only the rows with the highest ids are
// read. The names must be quoted.
func RecentTimes(table, column, integerID string, now time.Time) string {
	horizon := now.UTC().Add(creation.Horizon).Format(time.DateTime)
	query := fmt.Sprintf("SELECT %s AS created FROM %s WHERE %[1]s < '%[3]s'", column, table, horizon)
	if integerID != "" {
		query += " ORDER BY " + integerID + " DESC LIMIT 1000"
	}
	return "(" + query + ") recent"
}
