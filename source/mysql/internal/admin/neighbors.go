package admin

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/snapshot"
)

// MayCover implements database.Ownership.
func (o OwnerCheck) MayCover(ctx context.Context, positions []source.Position) ([]bool, error) {
	v := o.Validator
	if v.Client.Server.Identity == "" { // not connected yet, and the server decides how names are spelled
		q, err := v.Client.Refresh(ctx)
		if err != nil {
			return nil, err
		}
		q.Disconnect()
	}
	results := make([]bool, len(positions))
	for i, stored := range positions {
		at, err := position.Parse(snapshot.KnownPosition(stored))
		// A position without a list stands for the current tables.
		results[i] = err == nil && (at.Tables == "" || len(v.Tables.Listed(at)) > 0)
	}
	return results, nil
}

// MissingTables implements database.MySQL.
func (o OwnerCheck) MissingTables(ctx context.Context, database string, names []string) (missing []string, _ error) {
	q, err := o.Validator.Client.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	r, err := q.Query(ctx, "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = ?", database)
	if err != nil {
		return nil, fmt.Errorf("list the tables of database %q: %w", database, err)
	}
	visible := map[string]bool{}
	for row := range r.RowNumber() {
		visible[r.Text(row, 0)] = true
	}

	for _, name := range names {
		if visible[name] {
			continue
		}
		// The catalog also omits a table on which the user has no privilege.
		err := q.TouchTable(ctx, sqltext.TableName{Schema: database, Name: name})
		switch {
		case client.IsMissingTable(err):
			missing = append(missing, name)
		case err != nil && !client.IsSelectDenied(err):
			return nil, fmt.Errorf("inspect table %s: %w", name, err)
		}
	}
	return missing, nil
}
