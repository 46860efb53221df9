package snapshot

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/ordering"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// tableSchema is what a snapshot needs to know about a table.
type tableSchema struct {
	columns []binlog.ColumnDefinition
	key     []binlog.ColumnDefinition // the primary key or an equivalent unique index
	indexes []client.Index
}

// lacksUsableKey reports whether an error from loadSchema means only that the table has no usable key.
func lacksUsableKey(err error) bool { return fault.Is(err, fault.CodeSnapshotOrder) }

// loadSchema reads a table's definition. If the table has no usable key, the error satisfies lacksUsableKey, and the
// columns and indexes are returned with it.
func loadSchema(ctx context.Context, q *client.Session, t sqltext.TableName) (s tableSchema, err error) {
	s.columns, err = q.Columns(ctx, t)
	if err != nil {
		return s, err
	}
	s.indexes, err = q.Indexes(ctx, t)
	if err != nil {
		return s, err
	}

	s.key = s.findKey()
	if len(s.key) == 0 {
		fix := fmt.Sprintf("Add one (ALTER TABLE %s ADD PRIMARY KEY …), or set OUTBOXD_START=%s to skip the existing rows.", t, source.StartNow.Dated())
		return s, fault.Config(fault.CodeSnapshotOrder, fix, nil,
			"table %s has no primary key or NOT NULL unique key, which a snapshot needs to resume and to match its rows with the binlog", t)
	}
	for _, c := range s.key {
		switch c.DataType {
		case "float", "double", "bit":
			return s, ordering.UnknownError(t.String(), fmt.Sprintf(
				"key column %q is a %s, which cannot be compared as text", c.Name, strings.ToUpper(c.DataType)))
		}
	}
	return s, nil
}

// findKey returns the columns of the first unique index on whole columns, or nil.
func (s tableSchema) findKey() (key []binlog.ColumnDefinition) {
	i := slices.IndexFunc(s.indexes, func(index client.Index) bool { return index.Unique && index.WholeColumns })
	if i < 0 {
		return nil
	}
	for _, name := range s.indexes[i].Columns {
		if j := slices.IndexFunc(s.columns, func(c binlog.ColumnDefinition) bool { return c.Name == name }); j >= 0 {
			key = append(key, s.columns[j])
		}
	}
	return key
}

// indexFor returns the name of an index that is sorted by the given expressions, or "". It takes into account that
// InnoDB appends the primary key's columns to every index.
func (s tableSchema) indexFor(orderBy []string) string {
	var primary []string
	if len(s.indexes) > 0 && s.indexes[0].Name == "PRIMARY" {
		primary = s.indexes[0].Columns
	}
	for _, index := range s.indexes {
		columns := slices.Clone(index.Columns)
		for _, c := range primary {
			if !slices.Contains(columns, c) {
				columns = append(columns, c)
			}
		}
		beginsWithOrder := len(columns) >= len(orderBy) && slices.EqualFunc(orderBy, columns[:len(orderBy)], isColumn)
		if index.WholeColumns && beginsWithOrder {
			return index.Name
		}
	}
	return ""
}

// isColumn reports whether an SQL expression is just the named column.
func isColumn(expression, name string) bool {
	return expression == name || expression == sqltext.QuoteName(name)
}
