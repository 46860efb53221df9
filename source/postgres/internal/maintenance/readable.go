package maintenance

import (
	"context"

	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// CheckReadable implements database.MaintainedTable.
func (t *maintained) CheckReadable(_ context.Context, columns []string) error {
	hidden := t.hidden.Among(columns)
	if len(hidden) == 0 {
		return nil
	}
	grants := t.grants(t.hidden.Select(table.QuoteNames(hidden)))
	return maintain.GrantError(pgsql.Quote(t.db.Role()), "read the published columns of", t.name.String(), grants, nil)
}
