package mysql

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// GrantUnreadable implements capability.Source.GrantUnreadable. It leaves every other problem to Check.
func (c *preflightChecker) GrantUnreadable(ctx context.Context, at source.Position, purge bool, mark string) (grants []string) {
	if c.Tables.Refresh(ctx) != nil {
		return nil
	}
	known, _ := position.Parse(snapshot.KnownPosition(at)) // an unreadable position has no tenants
	hidden := except(position.DecodeNames(known.Tables, c.Tables.Selector()), c.Tables.Names)
	q, err := c.Client.Connect(ctx)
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
	for _, t := range slices.Concat(c.Tables.Named, hidden) {
		if fault.Is(c.Require.Readable(ctx, q, t), fault.CodeGrantMissing) {
			grants = append(grants, fmt.Sprintf("GRANT %s ON %s TO %s;", privileges, t, q.Server().QuotedAccount()))
		}
	}
	return grants
}
