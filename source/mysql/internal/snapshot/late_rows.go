package snapshot

import (
	"context"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/replconn"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
	"github.com/outboxd/outboxd/source/snapshot"
)

// lateTable says how to recognize a table's late rows in the binlog.
type lateTable struct {
	name       sqltext.TableName
	key        []binlog.ColumnDefinition
	sortColumn string           // the column by which the snapshot sorts first; "" if that is an expression
	pastEnd    snapshot.PastEnd // tests a value of sortColumn for isPastEnd; nil if only the server can compare them
}

// findLateRows collects the keys of the rows that were committed between start, the snapshot's position, and end. A
// resumed snapshot must skip them, or they would be published twice.
func findLateRows(
	ctx context.Context,
	reader replconn.Reader,
	cursor *snapshot.Cursor,
	start position.Start,
	end binlog.Coordinates,
) (*snapshot.LateRows, error) {
	q, err := reader.Client.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	q.Unshare()
	tables, err := loadLateTables(ctx, q, cursor)
	if err != nil {
		return nil, err
	}

	late := new(snapshot.LateRows)
	err = reader.ForEachTransaction(ctx, start, end, func(rows []source.Row, _ source.Position) error {
		for _, row := range rows {
			t := tables[session.NameOf(row.Table)]
			if t == nil || t.isPastEnd(row) {
				continue
			}
			key, err := keyOf(row, t.key)
			if err != nil {
				return err
			}
			late.Add(t.name.Schema, t.name.Name, key)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("search the binlog for rows committed during the snapshot: %w", err)
	}
	return late, nil
}

// loadLateTables describes the cursor's tables, by their names in the binlog.
func loadLateTables(
	ctx context.Context,
	q *client.Session,
	cursor *snapshot.Cursor,
) (map[sqltext.TableName]*lateTable, error) {
	tables := map[sqltext.TableName]*lateTable{}
	for _, t := range cursor.Tables {
		firstSortExpr := t.Order[0]
		if firstSortExpr == storedOrder { // the table has no key to recognize late rows by, so they are published twice
			continue
		}
		schema, err := loadSchema(ctx, q, session.CursorName(t))
		if err != nil {
			return nil, err
		}
		entry := &lateTable{name: session.CursorName(t), key: schema.key}
		for _, c := range schema.columns {
			if isColumn(firstSortExpr, c.Name) {
				entry.sortColumn = c.Name
				entry.pastEnd = pastEnd(c, t.Through[0]) // Through is the sort key of the snapshot's last row
			}
		}
		tables[q.Server().BinlogName(entry.name)] = entry
	}
	return tables, nil
}

// isPastEnd reports whether a row is known to sort after the snapshot's last one. The snapshot never reads such a row,
// so its key need not be kept.
func (t *lateTable) isPastEnd(row source.Row) bool {
	if t.pastEnd == nil {
		return false
	}
	i := row.Table.Column(t.sortColumn)
	if i < 0 {
		return false
	}
	value := row.Values[i]
	return value.State == source.Present && t.pastEnd(value.Data)
}

// pastEnd returns a test for values of c that exceed the SQL literal end, or nil if only the server can compare them.
func pastEnd(c binlog.ColumnDefinition, end string) snapshot.PastEnd {
	switch {
	case c.IsTimestamp():
		return snapshot.PastTime(table.TimestampLayout, strings.Trim(end, "'"))
	case !c.IsInteger() || c.DataType == "decimal": // IsInteger accepts DECIMAL(n, 0), which may exceed 64 bits
		return nil
	case strings.Contains(c.ColumnType, "unsigned"):
		return snapshot.PastUint(end)
	}
	return snapshot.PastInt(end)
}

// keyOf returns the values of a binlog row's key columns. An empty value is not nil, which would mean NULL.
func keyOf(row source.Row, columns []binlog.ColumnDefinition) ([][]byte, error) {
	key := make([][]byte, len(columns))
	for i, c := range columns {
		n := row.Table.Column(c.Name)
		if n < 0 || row.Values[n].State != source.Present {
			return nil, fmt.Errorf("a row of %s in the binlog lacks key column %q", row.Table, c.Name)
		}
		key[i] = row.Values[n].Data
		if key[i] == nil {
			key[i] = []byte{}
		}
	}
	return key, nil
}
