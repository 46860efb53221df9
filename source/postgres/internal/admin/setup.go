package admin

import (
	"context"

	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
)

// Setup is `outboxd setup`.
type Setup struct{ Parts }

// SetupStatements returns the SQL that Run would run on a new server.
func (s *Setup) SetupStatements() []string {
	return []string{s.Dialer.Objects.PlanPublicationOffline(s.Tables.Configured())}
}

// Run checks the server, and creates the publication or adds new tables to it.
func (s *Setup) Run(ctx context.Context) (created bool, err error) {
	db, err := s.Dialer.Connect(ctx, nil)
	pooled := client.IsPooler(err)
	if pooled { // streaming cannot use a pooler, but setup can, because it fits in one transaction
		db, err = s.Dialer.BeginPooled(ctx)
	}
	if err != nil {
		return false, err
	}
	defer db.Close()
	if _, err := s.Inspector.CheckServerAndLoadTables(ctx, db); err != nil {
		return false, err
	}
	slot, err := db.ReadSlot(ctx)
	if err != nil {
		return false, err
	}
	p := s.Provision.On(db)
	if err := p.RejectSlotWithoutPublication(ctx, slot); err != nil {
		return false, err
	}
	// A slot means that the connector has started. From then on, the connector itself adds the tenants to its
	// publication.
	if slot != nil {
		p.Tables = session.WithoutTenants(db, p.Tables)
		if err := p.AddNewTables(ctx); err != nil {
			return false, err
		}
	}
	_, created, err = p.EnsurePublication(ctx)
	if err != nil {
		return false, err
	}
	if pooled {
		if _, err := db.Exec(ctx, "COMMIT"); err != nil {
			return false, client.Wrap(err, "commit the publication")
		}
	}
	return created, nil
}
