package client

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// NonTransactionalEngines returns the storage engine of each of the tables that cannot roll back, in one statement.
func (q *Session) NonTransactionalEngines(ctx context.Context, tables ...sqltext.TableName) (map[sqltext.TableName]string, error) {
	if len(tables) == 0 {
		return map[sqltext.TableName]string{}, nil
	}
	var schemas, names []any
	for _, t := range tables {
		schemas, names = append(schemas, t.Schema), append(names, t.Name)
	}
	schemas, names = slices.Compact(schemas), slices.Compact(names)
	r, err := q.Query(ctx, "SELECT TABLE_SCHEMA, TABLE_NAME, ENGINE FROM information_schema.TABLES WHERE TABLE_SCHEMA "+oneOf(schemas)+" AND TABLE_NAME "+oneOf(names)+
		" AND EXISTS (SELECT 1 FROM information_schema.ENGINES e WHERE e.ENGINE = TABLES.ENGINE AND e.TRANSACTIONS = 'NO')",
		slices.Concat(schemas, names)...)
	if err != nil {
		return nil, fmt.Errorf("query the tables' storage engines: %w", err)
	}

	// The query may also find other combinations of those names, and other spellings.
	found := map[sqltext.TableName]string{}
	for i := range r.RowNumber() {
		found[q.Server().BinlogName(sqltext.TableName{Schema: r.Text(i, 0), Name: r.Text(i, 1)})] = r.Text(i, 2)
	}
	engines := map[sqltext.TableName]string{}
	for _, t := range tables {
		if engine, ok := found[q.Server().BinlogName(t)]; ok {
			engines[t] = engine
		}
	}
	return engines, nil
}

// oneOf returns a comparison with a placeholder for each value. Only an equality keeps MariaDB from listing a directory.
func oneOf(values []any) string {
	if len(values) == 1 {
		return "= ?"
	}
	return "IN (?" + strings.Repeat(", ?", len(values)-1) + ")"
}

// NonTransactionalEngine returns t's storage engine if that cannot roll back, and otherwise "". With awaitDDL, it first
// waits for a statement that is logged but not yet visible.
func (c Catalog) NonTransactionalEngine(ctx context.Context, t sqltext.TableName, awaitDDL bool) (string, error) {
	return withSession(ctx, c.client, func(ctx context.Context, q *Session) (string, error) {
		if awaitDDL {
			_ = q.TouchTable(ctx, t) // a missing or hidden table has no engine below
		}
		engines, err := q.NonTransactionalEngines(ctx, t)
		return engines[t], err
	})
}
