package prereq

import (
	"context"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// suggestTable adds the other tables that look like an outbox to an error of requireTable about t. To a user with
// privileges on single tables, the server reports a missing table as a forbidden one.
func (in *Inspector) suggestTable(ctx context.Context, q *client.Session, t sqltext.TableName, err error) error {
	if !fault.Is(err, fault.CodeTableMissing) && !fault.Is(err, fault.CodeGrantMissing) {
		return err
	}
	const query = `SELECT TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME FROM information_schema.COLUMNS
		WHERE TABLE_SCHEMA = ? AND LOWER(COLUMN_NAME) REGEXP '` + database.OutboxColumnPattern + `'
		  AND TABLE_NAME NOT IN (SELECT TABLE_NAME FROM information_schema.VIEWS WHERE TABLE_SCHEMA = ?)
		ORDER BY TABLE_NAME`
	rows, lookupErr := q.Query(ctx, query, t.Schema, t.Schema)
	if lookupErr != nil {
		return err
	}
	var columns []database.CatalogColumn
	for i := range rows.RowNumber() {
		other := sqltext.TableName{Schema: rows.Text(i, 0), Name: rows.Text(i, 1)}
		if !slices.Contains(in.Tables.Named, other) && !in.Tables.Tenants.Has(other) {
			columns = append(columns, database.CatalogColumn{Schema: other.Schema, Table: other.Name, Name: rows.Text(i, 2)})
		}
	}
	return database.SuggestTable(err, columns, in.Client.Database(), len(in.Tables.Configured))
}
