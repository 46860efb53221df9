package client

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

const selectUserTables = `SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES
	WHERE TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')
	AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema')`

// ListTenants is Session.ListTenants on a connection of its own.
func (c Catalog) ListTenants(ctx context.Context, s *tenant.Selector) ([]sqltext.TableName, error) {
	return withSession(ctx, c.client, func(ctx context.Context, q *Session) ([]sqltext.TableName, error) {
		return q.ListTenants(ctx, s)
	})
}

// ListTenants returns the tenants, which are the tables that match a pattern in OUTBOXD_TABLES. They are sorted, and
// spelled as in the binlog. The server hides those on which the user has no privilege.
func (q *Session) ListTenants(ctx context.Context, s *tenant.Selector) (tenants []sqltext.TableName, _ error) {
	if s == nil { // no pattern is configured
		return nil, nil
	}
	setting, err := q.QueryValue(ctx, "SELECT @@lower_case_table_names")
	if err != nil {
		return nil, fmt.Errorf("query lower_case_table_names: %w", err)
	}
	ignoresCase := setting != "0"
	s = s.IgnoringCase(ignoresCase)

	// LIKE only approximates a pattern, so each table that it finds is tested again with s.Has.
	const query = selectUserTables + " AND TABLE_SCHEMA LIKE ? ESCAPE '!' AND TABLE_NAME LIKE ? ESCAPE '!'"
	for _, like := range s.Like() {
		r, err := q.Query(ctx, query, like.Schema, like.Name)
		if err != nil {
			return nil, fmt.Errorf("list the tables that match OUTBOXD_TABLES: %w", err)
		}
		for i := range r.RowNumber() {
			t := sqltext.TableName{Schema: r.Text(i, 0), Name: r.Text(i, 1)}.Fold(ignoresCase)
			if s.Has(t) {
				tenants = append(tenants, t)
			}
		}
	}
	slices.SortFunc(tenants, func(a, b sqltext.TableName) int { return strings.Compare(a.String(), b.String()) })
	return slices.Compact(tenants), nil
}

// Namesakes returns the other visible tables that have the name and the column names of one of tables.
func (q *Session) Namesakes(ctx context.Context, tables []sqltext.TableName) (namesakes []sqltext.TableName, _ error) {
	listed := map[sqltext.TableName]bool{}
	for _, t := range tables {
		listed[q.Server().BinlogName(t)] = true
	}
	for _, t := range tables {
		columns, err := q.Columns(ctx, t)
		if err != nil {
			return nil, err
		}
		r, err := q.Query(ctx, selectUserTables+" AND TABLE_NAME = ? ORDER BY 1", t.Name)
		if err != nil {
			return nil, fmt.Errorf("look for other outbox tables: %w", err)
		}
		for i := range r.RowNumber() {
			other := q.Server().BinlogName(sqltext.TableName{Schema: r.Text(i, 0), Name: r.Text(i, 1)})
			if listed[other] {
				continue
			}
			otherColumns, err := q.Columns(ctx, other)
			if IsMissingTable(err) || IsSelectDenied(err) {
				continue
			}
			if err != nil {
				return nil, err
			}
			if slices.Equal(sortedNames(columns), sortedNames(otherColumns)) {
				namesakes = append(namesakes, other)
				listed[other] = true
			}
		}
	}
	return namesakes, nil
}

func sortedNames(columns []binlog.ColumnDefinition) (names []string) {
	for _, c := range columns {
		names = append(names, c.Name)
	}
	slices.Sort(names)
	return names
}
