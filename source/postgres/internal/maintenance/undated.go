package maintenance

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// CountUndated implements database.MaintainedTable.
func (t *maintained) CountUndated(ctx context.Context, examine int) (database.Undated, error) {
	if !t.outbox.HasCreated() {
		return database.Undated{}, maintain.NoCreationColumnError(t.name.String())
	}
	created := t.column(t.outbox.Created.Name)
	count := maintain.UndatedCount{Column: created.Name, Condition: pgsql.Quote(created.Name) + " IS NULL", Examine: examine}
	isUnixTime := t.outbox.Created.Kind == source.Number
	if isUnixTime {
		count.Condition = fmt.Sprintf("(%s OR %s <= 0)", count.Condition, pgsql.Quote(created.Name))
	}

	if t.partitioned && len(t.keyColumns) == 0 { // a foreign partition rules out a key, and its server may be down
		leaves, err := t.leaves(ctx)
		if err != nil || slices.ContainsFunc(leaves, func(leaf *relation) bool { return leaf.Kind != kindTable }) {
			return database.Undated{}, t.explain(err, "read", t.Grants())
		}
	}

	var query string
	switch {
	case created.NotNull && !isUnixTime: // the query only tests the privileges
		query = count.Among(t.from + " WHERE false")
	case created.Indexed:
		query = count.Among(t.from + " WHERE " + count.Condition)
	case len(t.keyColumns) > 0:
		query = count.AtEnds(t.from, table.QuoteNames(t.keyColumns))
	default:
		query = count.Among(t.from)
	}
	rows, err := t.query(ctx, followIndex, query)
	if err != nil {
		return database.Undated{}, t.explain(err, "read", t.Grants())
	}
	return count.Result(rows[0]), nil
}
