// Package table builds the SQL that reads an outbox table: its columns, its creation time, and conditions on ids and
// sort keys. Everything that queries such a table shares it, from snapshots to purging, so that all agree on a row's id
// and age.
//
// It reads no rows. Each caller runs its own queries, because they differ in locking and visibility. The SQL assumes
// that the session's time zone is UTC.
package table

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Chooser names a table's id column and creation time column, as database.Listing.Columns does.
type Chooser = func(*source.Table) (id, created string, err error)

// Outbox is a table together with the columns that identify and date its events.
type Outbox struct {
	*source.Table
	Definitions []binlog.ColumnDefinition
	ID, Created binlog.ColumnDefinition // each is zero if there is no such column
	unix        bool                    // Created holds a Unix time
}

// Describe reads a table's definition from the catalog.
func Describe(ctx context.Context, q *client.Session, name sqltext.TableName, choose Chooser) (Outbox, error) {
	definitions, err := q.Columns(ctx, name)
	if err != nil {
		return Outbox{}, err
	}
	return New(q.Server(), name, definitions, choose)
}

// New is Describe for columns that were already read.
func New(server *client.Server, name sqltext.TableName, definitions []binlog.ColumnDefinition, choose Chooser) (Outbox, error) {
	t := Outbox{Table: server.SourceTable(server.BinlogName(name), definitions), Definitions: definitions}
	id, created, err := choose(t.Table)
	if err != nil {
		return Outbox{}, err
	}
	if i := t.Column(id); i >= 0 {
		t.ID = definitions[i]
	}
	created, t.unix = creation.Column(t.Table, created) // may fall back to a timestamp column with a usual name
	if i := t.Column(created); i >= 0 {
		t.Created = definitions[i]
	}
	return t, nil
}

// HasID reports whether a column identifies the rows.
func (t Outbox) HasID() bool { return t.ID.Name != "" }

// HasCreated reports whether a column holds the creation time.
func (t Outbox) HasCreated() bool { return t.Created.Name != "" }

// IDSQL returns the quoted id column. The table must have one.
func (t Outbox) IDSQL() string { return sqltext.QuoteName(t.ID.Name) }

// IDIn returns the condition for the rows with these ids, by the column's collation.
func (t Outbox) IDIn(ids [][]byte) string {
	if len(ids) == 0 {
		return "FALSE"
	}
	literals := make([]string, len(ids))
	for i, id := range ids {
		literals[i] = Literal(t.ID, id)
	}
	return t.IDSQL() + " IN (" + strings.Join(literals, ", ") + ")"
}

// unquotedLiteral matches an integer, and hexadecimal bytes after 0x.
var unquotedLiteral = regexp.MustCompile(`^(-?[0-9]+|0x([0-9a-fA-F]{2})+)$`)

// IDBound returns the literal for comparing the id column with an id that an operator has typed.
func (t Outbox) IDBound(id string) string {
	if raw, isUUID := cmdline.UUIDBytes(id); isUUID && t.ID.Kind() == source.Bytes && t.ID.Octets == len(raw) {
		return Literal(t.ID, raw)
	}
	if unquotedLiteral.MatchString(id) {
		return id
	}
	return sqltext.QuoteString([]byte(id))
}

const epoch = "TIMESTAMP '1970-01-01 00:00:00'"

// CreatedSQL returns the expression for the creation time as a timestamp. The table must have one.
func (t Outbox) CreatedSQL() string {
	column := sqltext.QuoteName(t.Created.Name)
	if t.unix {
		return "TIMESTAMPADD(MICROSECOND, " + clause.UnixMicros(column) + ", " + epoch + ")"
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

// ParseMicros parses a result of Micros. NULL yields the zero time.
func (t Outbox) ParseMicros(text []byte) (time.Time, error) {
	if text == nil {
		return time.Time{}, nil
	}
	us, err := strconv.ParseInt(string(text), 10, 64)
	if err != nil {
		return time.Time{}, fmt.Errorf("table %s: parse a row's time: %w", t.Table, err)
	}
	return time.UnixMicro(us).UTC(), nil
}
