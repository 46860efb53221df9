package postgres

import (
	"bytes"
	"context"
	"time"

	"github.com/outboxd/outboxd/internal/contract/creation"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// eventColumns is a table with the columns that hold an event's id and creation time.
type eventColumns struct {
	table   *source.Table
	id      source.Column // zero if there is none
	created int           // index in table.Columns, or -1
	unix    bool          // created holds a Unix time
}

// findEventColumns describes t. choose is as source.Listing.Columns.
func findEventColumns(ctx context.Context, db *catalog.Conn, t pgsql.Table, choose func(*source.Table) (id, created string, err error)) (eventColumns, error) {
	table, _, err := db.Describe(ctx, t)
	if err != nil {
		return eventColumns{}, err
	}
	id, created, err := choose(table)
	if err != nil {
		return eventColumns{}, err
	}
	found := eventColumns{table: table}
	if i := table.Column(id); i >= 0 {
		found.id = table.Columns[i]
	}
	created, found.unix = creation.Column(table, created)
	found.created = table.Column(created)
	return found, nil
}

func (c eventColumns) createdSQL() string {
	if c.created < 0 {
		return "NULL::timestamptz"
	}
	column := pgsql.Quote(c.table.Columns[c.created].Name)
	if c.unix {
		return pgsql.FromMicros(snapshot.UnixMicros(column))
	}
	return column
}

// parseTimestamp parses a timestamp with or without a time zone as a session prints it, in UTC. It returns the zero
// time for NULL, infinity and years outside 1 to 9999.
func parseTimestamp(text []byte) time.Time {
	if len(text) < len(time.DateTime) {
		return time.Time{}
	}
	// Package time parses RFC 3339 several times faster than other layouts.
	rfc3339 := append(make([]byte, 0, len(time.RFC3339Nano)), bytes.TrimSuffix(text, []byte("+00"))...)
	rfc3339[len(time.DateOnly)] = 'T'
	var t time.Time
	if t.UnmarshalText(append(rfc3339, 'Z')) != nil {
		return time.Time{}
	}
	return t
}
