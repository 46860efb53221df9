package client

import (
	"context"
	"fmt"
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
