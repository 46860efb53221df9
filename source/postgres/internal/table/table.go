// Package table builds the SQL that reads an outbox table: its columns, its creation time, and conditions on ids and
// sort keys. Snapshots, listings, the scan for left-out rows and maintenance share it, so that they agree on a row's
// id and age.
//
// It reads no rows. Each caller runs its own queries, because they differ in locking and visibility. The SQL assumes
// that the session's time zone is UTC.
package table

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// Chooser names a table's id column and creation time column, as database.Listing.Columns does.
type Chooser = func(*source.Table) (id, created string, err error)

// Outbox is a table together with the columns that identify and date its events.
type Outbox struct {
	*source.Table
	ID, Created source.Column // each is zero if there is no such column
	unix        bool          // Created holds a Unix time
}

// Describe reads a table's definition from the catalog.
func Describe(ctx context.Context, db *catalog.Conn, name pgsql.Table, choose Chooser) (Outbox, error) {
	described, err := db.Describe(ctx, name)
	if err != nil {
		return Outbox{}, err
	}
	id, created, err := choose(described)
	if err != nil {
		return Outbox{}, err
	}
	t := Outbox{Table: described}
	if i := t.Column(id); i >= 0 {
		t.ID = t.Columns[i]
	}
	created, t.unix = creation.Column(described, created)
	if i := t.Column(created); i >= 0 {
		t.Created = t.Columns[i]
	}
	return t, nil
}

// HasID reports whether a column identifies the rows.
func (t Outbox) HasID() bool { return t.ID.Name != "" }

// HasCreated reports whether a column holds the creation time.
func (t Outbox) HasCreated() bool { return t.Created.Name != "" }

// IDSQL returns the expression for the id, or NULL if there is none.
func (t Outbox) IDSQL() string {
	if !t.HasID() {
		return "NULL"
	}
	return pgsql.Quote(t.ID.Name)
}

// CreatedSQL returns the expression for the creation time as a timestamp, which is NULL if there is none.
func (t Outbox) CreatedSQL() string {
	if !t.HasCreated() {
		return "NULL::timestamptz"
	}
	column := pgsql.Quote(t.Created.Name)
	if t.unix {
		return "(timestamptz 'epoch' + " + clause.UnixMicros(column) + " * interval '1 microsecond')"
	}
	return column
}

// CreatedMicros returns the expression for the creation time in Unix microseconds, or NULL if there is none.
func (t Outbox) CreatedMicros() string {
	if !t.HasCreated() {
		return "NULL"
	}
	return Micros(t.CreatedSQL())
}

// Micros converts a time to microseconds since the Unix epoch, and infinity to NULL.
func Micros(expression string) string {
	return fmt.Sprintf("CASE WHEN isfinite(%s) THEN (extract(epoch FROM %[1]s) * 1000000)::bigint END", expression)
}

// ParseTimestamp parses a timestamp with or without a time zone as a session prints it, in UTC. It returns the zero
// time for NULL, infinity and years outside 1 to 9999.
func ParseTimestamp(text []byte) time.Time {
	if len(text) < len(time.DateTime) {
		return time.Time{}
	}
	// Package time parses RFC 3339 several times faster than other layouts, so "2026-11-30 12:34:56+00" is first
	// rewritten as "2026-11-30T12:34:56Z".
	rfc3339 := append(make([]byte, 0, len(time.RFC3339Nano)), bytes.TrimSuffix(text, []byte("+00"))...)
	rfc3339[len(time.DateOnly)] = 'T'
	var t time.Time
	if t.UnmarshalText(append(rfc3339, 'Z')) != nil {
		return time.Time{}
	}
	return t
}

// QuoteNames quotes each column name.
func QuoteNames(names []string) []string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = pgsql.Quote(name)
	}
	return quoted
}

// QuotedColumns returns the quoted names of all columns.
func QuotedColumns(t *source.Table) []string {
	names := make([]string, len(t.Columns))
	for i, c := range t.Columns {
		names[i] = pgsql.Quote(c.Name)
	}
	return names
}

// SelectList returns the table's columns, followed by the sort expressions that are not among them, and the index of
// each sort expression in that list.
func SelectList(table *source.Table, order []string) (list []string, indexes []int) {
	list = QuotedColumns(table)
	for _, by := range order {
		i := slices.Index(list, by)
		if i < 0 {
			i = len(list)
			list = append(list, "("+by+")")
		}
		indexes = append(indexes, i)
	}
	return list, indexes
}
