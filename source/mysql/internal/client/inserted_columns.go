package client

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// InsertedColumns returns a table's AUTO_INCREMENT column, or "", and the others to which an insert can give a value.
// A table that does not exist has none.
func (c Catalog) InsertedColumns(ctx context.Context, t sqltext.TableName) (counter string, others []string, _ error) {
	_, err := withSession(ctx, c.client, func(ctx context.Context, q *Session) (bool, error) {
		columns, err := q.Query(ctx, `SELECT COLUMN_NAME, EXTRA FROM information_schema.COLUMNS
			WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND COALESCE(GENERATION_EXPRESSION, '') = '' ORDER BY ORDINAL_POSITION`, t.Schema, t.Name)
		if err != nil {
			return false, fmt.Errorf("read the columns of %s: %w", t, err)
		}
		for i := range columns.RowNumber() {
			if strings.Contains(columns.Text(i, 1), "auto_increment") {
				counter = columns.Text(i, 0)
			} else {
				others = append(others, columns.Text(i, 0))
			}
		}
		return true, nil
	})
	return counter, others, err
}

// LowestID returns the lowest value of a table's indexed column that is at least from, or 0 if there is none.
func (c Catalog) LowestID(ctx context.Context, t sqltext.TableName, column string, from uint64) (uint64, error) {
	return withSession(ctx, c.client, func(ctx context.Context, q *Session) (uint64, error) {
		r, err := q.Query(ctx, fmt.Sprintf("SELECT COALESCE(MIN(%s), 0) FROM %s WHERE %[1]s >= %[3]d", sqltext.QuoteName(column), t, from))
		if err != nil {
			return 0, Explain(fmt.Errorf("read the ids of %s: %w", t, err))
		}
		return strconv.ParseUint(r.Text(0, 0), 10, 64)
	})
}
