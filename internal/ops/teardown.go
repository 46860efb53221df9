package ops

import (
	"context"
	"errors"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/accounting/teardown"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/internal/wiring/carryover"
	"github.com/outboxd/outboxd/source/postgres"
)

// Teardown removes the connector's slot, its own publication and its checkpoint. The results are those of teardown.Run.
func Teardown(ctx context.Context, p *wiring.Parts, o teardown.Options, log *zap.Logger) (_ *teardown.Report, err error) {
	p.RecallColumns(ctx)
	tables, err := p.NewEngineTables(log)
	if err != nil {
		return nil, err
	}
	search := carryover.Search{Parts: p}
	conn := teardown.Connector{
		Store:            p.NewStore(log),
		Bypassed:         tables.Bypassed,
		CheckStoredOwner: search.CheckStoredOwner,
		CheckMoved:       search.CheckMoved,
		CheckCluster:     search.CheckCluster,
		NoteDeletion:     search.NoteDeletion,
	}
	defer func() { err = errors.Join(err, conn.Store.Close()) }()

	if p.Source.MySQL() {
		db, err := p.NewDatabase(nil, log)
		if err != nil {
			return nil, err
		}
		wiring.WarnUnlessCurrent(ctx, db, log) // the pending events of a stopped replica cannot be counted
		conn.DB, conn.Leaser = db, db
		return teardown.Run(ctx, p.Config, conn, o, log)
	}

	db, err := p.NewPostgres(log)
	if err != nil {
		return nil, err
	}
	owner, err := p.AsMaintenanceUser().NewPostgres(log)
	if err != nil {
		return nil, err
	}
	conn.DB = db
	conn.Postgres = &postgres.Teardown{Source: db, Owner: owner}
	conn.Leaser = conn.Postgres // its lease does not require the tables to exist
	return teardown.Run(ctx, p.Config, conn, o, log)
}
