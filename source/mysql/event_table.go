package mysql

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/contract/creation"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// eventTable is an outbox table together with the columns that identify and date its events.
type eventTable struct {
	*source.Table
	columns     []binlog.ColumnDefinition
	id, created string // each is "" if the table has no such column
	unix        bool   // created holds a Unix time
}

// describeEvents reads a table's definition. choose is as source.Listing.Columns.
func describeEvents(ctx context.Context, q *client.Session, name sqltext.TableName, choose func(*source.Table) (id, created string, err error)) (t eventTable, err error) {
	t.columns, err = q.Columns(ctx, name)
	if err != nil {
		return t, err
	}
	if len(t.columns) == 0 {
		return t, fault.Config(fault.CodeTableMissing, "create the table, correct OUTBOXD_TABLES, or grant SELECT on it", nil, "table %s does not exist, or the user has no SELECT privilege on it", name)
	}
	t.Table = q.Server().SourceTable(q.Server().BinlogName(name), t.columns)
	t.id, t.created, err = choose(t.Table)
	if err != nil {
		return t, err
	}
	t.created, t.unix = creation.Column(t.Table, t.created)
	return t, nil
}

// createdSQL returns an SQL expression for the creation time. The table must have one.
func (t eventTable) createdSQL() string {
	if t.unix {
		return sqltext.FromMicros(snapshot.UnixMicros(sqltext.QuoteName(t.created)))
	}
	return sqltext.QuoteName(t.created)
}

// createdMicros returns an SQL expression for the creation time in Unix microseconds.
func (t eventTable) createdMicros() string {
	if t.created == "" {
		return "NULL"
	}
	return microsOf(t.createdSQL())
}

func microsOf(timestamp string) string {
	return fmt.Sprintf("CAST(TIMESTAMPDIFF(MICROSECOND, TIMESTAMP '1970-01-01 00:00:00', %s) AS CHAR)", timestamp)
}

// idBound returns the literal for comparing the id column with id.
func (t eventTable) idBound(id string) string {
	column := t.columns[t.Column(t.id)]
	if raw, ok := cmdline.UUIDBytes(id); ok && column.Kind() == source.Bytes && column.Octets == len(raw) {
		return literal(column, raw)
	}
	if unquotedLiteral.MatchString(id) {
		return id
	}
	return sqltext.QuoteString([]byte(id))
}

// idFilter selects rows by their exact ids. Its condition lets the server use an index, but may select more, because
// collations ignore case and trailing spaces. The zero value selects every row.
type idFilter struct {
	condition string
	column    int
	values    map[string]bool
}

var numberLiteral = regexp.MustCompile(`^-?[0-9]+(\.[0-9]+)?$`)

// newIDFilter fails if strict is set and an id does not fit a numeric column. It may belong to another table otherwise.
func newIDFilter(t eventTable, ids []string, strict bool) (f idFilter, err error) {
	f.column = t.Column(t.id)
	if len(ids) == 0 || f.column < 0 {
		return f, nil
	}
	column := t.columns[f.column]
	f.values = map[string]bool{}
	var literals []string
	add := func(value string) {
		f.values[value], literals = true, append(literals, literal(column, []byte(value)))
	}
	for _, id := range ids {
		switch column.Kind() {
		case source.Number:
			if numberLiteral.MatchString(id) {
				add(id)
			} else if strict {
				return f, fault.Config(fault.CodeConfig, "write the ids as that column has them; select by any other value with --where", nil,
					"%q is not a number, as the ids of %s are (column %q)", id, t.Table, column.Name)
			}
		case source.Bytes:
			add(id)
			if raw, ok := cmdline.BinaryID(id); ok {
				add(string(raw))
			}
		default:
			if utf8.ValidString(id) {
				add(id)
			}
		}
	}
	f.condition = "FALSE"
	if len(literals) > 0 {
		f.condition = sqltext.QuoteName(column.Name) + " IN (" + strings.Join(literals, ", ") + ")"
	}
	return f, nil
}

func (f idFilter) matches(row [][]byte) bool {
	return f.values == nil || f.values[string(row[f.column])]
}
