package maintenance

import (
	"context"

	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
)

// CheckReadable implements database.MaintainedTable.
func (t *maintained) CheckReadable(_ context.Context, columns []string) error {
	hidden := t.hidden.Among(columns)
	if len(hidden) == 0 {
		return nil
	}
	grant := t.grant("SELECT ("+table.NameList(hidden)+")", t.name)
	return maintain.GrantError(t.account, "read the published columns of", t.name.String(), []string{grant}, nil)
}
