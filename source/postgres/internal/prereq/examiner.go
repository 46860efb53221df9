package prereq

import (
	"context"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/validate"
)

// Examiner finds what keeps one tenant from being published. Each obstacle is a fault. Unlike an Inspector, it may be
// used by any goroutine.
type Examiner struct {
	connector  string
	configured []pgsql.Table
	roster     *follow.Roster // validates a table's columns
}

// Examiner returns the Examiner of the source's tenants.
func (in *Inspector) Examiner() Examiner {
	return Examiner{connector: in.cfg.Name, configured: in.tables.Configured(), roster: in.roster}
}

// RequireJoinable checks that a new tenant is usable, and that all its rows will be in the log. All tables share one
// position, which a tenant that fails these checks could invalidate.
func (e Examiner) RequireJoinable(ctx context.Context, db *catalog.Conn, t pgsql.Table) error {
	one := []pgsql.Table{t}
	if err := e.RequireUsable(ctx, db, t); err != nil {
		return err
	}
	if err := db.RejectHypertables(ctx, one); err != nil {
		return err
	}
	if err := RejectUnpublishedChildren(ctx, db, one, e.configured); err != nil {
		return err
	}
	return validate.Logged(ctx, db, nil, one) // nil: regardless of the publication
}

// RequireUsable checks that t can be an outbox table, and that the role may read it.
func (e Examiner) RequireUsable(ctx context.Context, db *catalog.Conn, t pgsql.Table) error {
	one := []pgsql.Table{t}
	if _, _, err := db.ResolveTables(ctx, one, e.connector); err != nil {
		return err
	}
	if err := e.requireColumns(ctx, db, t); err != nil {
		return err
	}
	return db.RequireSelect(ctx, one)
}

// requireColumns checks that t's columns suit the configuration.
func (e Examiner) requireColumns(ctx context.Context, db *catalog.Conn, t pgsql.Table) error {
	table, err := db.Describe(ctx, t)
	if err != nil {
		return err
	}
	err = e.roster.Validate(table)
	if fault.As(err) != nil {
		return mentionUnsent(err, table.Unsent)
	}
	return err
}
