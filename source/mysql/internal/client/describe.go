package client

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/source/mysql/internal/schema"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Describe returns the current definitions of the tables, which include every statement that was logged before the call.
// It omits a table that is missing, unreadable or locked.
func (c Catalog) Describe(ctx context.Context, tables []sqltext.TableName) (*schema.Set, error) {
	const tablesPerSession = 100 // a session has a time limit
	set := new(schema.Set)
	for some := range slices.Chunk(tables, tablesPerSession) {
		if _, err := c.describeInto(ctx, set, some); err != nil {
			return nil, err
		}
	}
	return set, nil
}

func (c Catalog) describeInto(ctx context.Context, set *schema.Set, tables []sqltext.TableName) (*schema.Set, error) {
	return withSession(ctx, c.client, func(ctx context.Context, q *Session) (*schema.Set, error) {
		if _, err := q.Query(ctx, "SET SESSION lock_wait_timeout = 1"); err != nil {
			return nil, fmt.Errorf("read the definitions of the tables: %w", err)
		}
		for _, t := range tables {
			// DDL is logged before it is visible, but keeps the table locked until it is.
			err := q.TouchTable(ctx, t)
			if err == nil {
				err = q.describe(ctx, t, set)
			}
			if err != nil && ErrorCode(err) == 0 {
				return nil, fmt.Errorf("read the definition of %s: %w", t, err)
			}
		}
		return set, nil
	})
}

func (q *Session) describe(ctx context.Context, t sqltext.TableName, set *schema.Set) error {
	r, err := q.Query(ctx, `SELECT SUBSTRING_INDEX(TABLE_COLLATION, '_', 1),
		(SELECT DEFAULT_CHARACTER_SET_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME = ? LIMIT 1)`+fromTables, t.Schema, t.Schema, t.Name)
	if err != nil || r.RowNumber() == 0 {
		return err
	}
	tableCharset, databaseCharset := r.Text(0, 0), r.Text(0, 1)
	columns, err := q.Columns(ctx, t)
	if err != nil || len(columns) == 0 {
		return err
	}
	t = q.Server().BinlogName(t)
	set.Put(schema.Table{Name: t, Charset: tableCharset, Columns: schema.ColumnsOf(columns)})
	set.PutDatabase(t.Schema, databaseCharset)
	return nil
}
