package mysql

import (
	"context"
	"encoding/hex"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/outboxd/outboxd/fault"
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
	id, created string // created is "" if the table has no such column
}

// describeEvents reads a table's definition. choose is as source.Listing.Columns.
func describeEvents(ctx context.Context, q *client.Session, name sqltext.TableName, choose func(*source.Table) (id, created string, err error)) (t eventTable, err error) {
	if t.columns, err = q.Columns(ctx, name); err != nil {
		return t, err
	}
	if len(t.columns) == 0 {
		return t, fault.Config(fault.CodeTableMissing, "create the table, correct OUTBOXD_TABLES, or grant SELECT on it", nil, "table %s does not exist, or the user has no SELECT privilege on it", name)
	}
	t.Table = q.Server().SourceTable(q.Server().BinlogName(name), t.columns)
	if t.id, t.created, err = choose(t.Table); err != nil {
		return t, err
	}
	var timestamps []string
	for _, c := range t.columns {
		if c.IsTimestamp() {
			timestamps = append(timestamps, c.Name)
		}
	}
	t.created = snapshot.CreationColumn(timestamps, t.created)
	return t, nil
}

// createdMicros returns an SQL expression for the creation time in Unix microseconds.
func (t eventTable) createdMicros() string {
	if t.created == "" {
		return "NULL"
	}
	return microsOf(sqltext.QuoteName(t.created))
}

func microsOf(timestamp string) string {
	return fmt.Sprintf("CAST(TIMESTAMPDIFF(MICROSECOND, TIMESTAMP '1970-01-01 00:00:00', %s) AS CHAR)", timestamp)
}

// idColumn returns the index of the id column.
func (t eventTable) idColumn() (int, error) {
	i := t.Column(t.id)
	if i < 0 {
		return 0, fault.Config(fault.CodeTableUnusable, "name it in OUTBOXD_COLUMN_ID", nil, "table %s has no id column", t.Table)
	}
	return i, nil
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
	if len(ids) == 0 {
		return f, nil
	}
	if f.column, err = t.idColumn(); err != nil {
		return f, err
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
				return f, fault.Config(fault.CodeConfig, "write the ids as the table has them", nil, "%q is not a number, as the ids of %s are", id, t.Table)
			}
		case source.Bytes:
			add(id)
			if digits, ok := strings.CutPrefix(id, "0x"); ok {
				if value, err := hex.DecodeString(digits); err == nil {
					add(string(value))
				}
			}
		default:
			if utf8.ValidString(id) {
				add(id)
			}
		}
	}
	if f.condition = "FALSE"; len(literals) > 0 {
		f.condition = sqltext.QuoteName(column.Name) + " IN (" + strings.Join(literals, ", ") + ")"
	}
	return f, nil
}

func (f idFilter) matches(row [][]byte) bool {
	return f.values == nil || f.values[string(row[f.column])]
}
