package maintenance

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
)

// CountUndated implements database.MaintainedTable. Even a NOT NULL column can hold the zero date.
func (t *maintained) CountUndated(ctx context.Context, examine int) (database.Undated, error) {
	if err := t.requireKey(); err != nil {
		return database.Undated{}, err
	}
	if !t.outbox.HasCreated() {
		return database.Undated{}, maintain.NoCreationColumnError(t.name.String())
	}
	created := t.column(t.outbox.Created.Name)
	zero := "'0000-00-00'"
	if created.Kind() == source.Number {
		zero = "0"
	}
	count := maintain.UndatedCount{
		Column:    created.Name,
		Condition: fmt.Sprintf("(%[1]s IS NULL OR %[1]s <= %[2]s)", created.quoted(), zero),
		Examine:   examine,
	}

	if index := t.indexOn(created.Name); index.Name != "" {
		rows, err := t.query(ctx, count.Among(t.withIndex(index)+" WHERE "+count.Condition))
		if err == nil {
			return count.Result(rows[0]), nil
		}
		if ignoreUnusableIndex(err) != nil {
			return database.Undated{}, t.explain(err, "read", t.Grants())
		}
	}
	rows, err := t.query(ctx, count.AtEnds(t.withIndex(t.key), table.QuoteNames(t.key.Columns)))
	if err != nil {
		return database.Undated{}, t.explain(err, "read", t.Grants())
	}
	return count.Result(rows[0]), nil
}
