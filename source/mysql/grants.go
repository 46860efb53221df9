package mysql

import (
	"context"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// grantUnreadable implements capability.Source.GrantUnreadable. It leaves every other problem to check.
func (a *admin) grantUnreadable(ctx context.Context, purge bool, mark string) (statements []string) {
	q, err := a.client.Connect(ctx)
	if err != nil {
		return nil
	}
	defer q.Disconnect()

	privileges := "SELECT"
	if purge {
		privileges += ", DELETE"
	}
	if columns := maintain.MySQL.AssignedColumns(mark); len(columns) > 0 {
		for i, name := range columns {
			columns[i] = sqltext.QuoteName(name)
		}
		privileges += ", UPDATE (" + strings.Join(columns, ", ") + ")"
	}
	for _, t := range a.named {
		if fault.Is(a.checker().requireReadable(ctx, q, t), fault.CodeGrantMissing) {
			statements = append(statements,
				fmt.Sprintf("GRANT %s ON %s TO %s;", privileges, t, q.Server().QuotedAccount()))
		}
	}
	return statements
}
