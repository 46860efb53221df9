package client

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Generated returns the expression of each of t's generated columns, by its name. A table that does not exist has none.
func (c Catalog) Generated(ctx context.Context, t sqltext.TableName) (map[string]string, error) {
	return withSession(ctx, c.client, func(ctx context.Context, q *Session) (map[string]string, error) {
		r, err := q.Query(ctx, `SELECT COLUMN_NAME, GENERATION_EXPRESSION
			FROM information_schema.COLUMNS
			WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND GENERATION_EXPRESSION <> ''`, t.Schema, t.Name)
		if err != nil {
			return nil, fmt.Errorf("read the generated columns of %s: %w", t, err)
		}
		expressions := map[string]string{}
		for i := range r.RowNumber() {
			expressions[r.Text(i, 0)] = r.Text(i, 1)
		}
		return expressions, nil
	})
}
