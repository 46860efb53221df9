package postgres

import (
	"context"

	"github.com/outboxd/outboxd/source/postgres/internal/client"
)

// setupCommand is `outboxd setup`.
type setupCommand struct {
	dialer    *dialer
	tables    *tableSet
	inspector *inspector
	provision provisionFactory
}

// statements implements Source.Statements.
func (s *setupCommand) statements() []string {
	return []string{s.dialer.objects.CreatePublicationSQL(s.tables.Configured())}
}

// run checks the server, and creates the publication or adds new tables to it.
func (s *setupCommand) run(ctx context.Context) (created bool, err error) {
	db, err := s.dialer.connect(ctx, nil)
	pooled := client.IsPooler(err)
	if pooled { // streaming cannot use a pooler, but setup can, because it fits in one transaction
		db, err = s.dialer.beginPooled(ctx)
	}
	if err != nil {
		return false, err
	}
	defer db.Close()
	if _, err := s.inspector.checkServerAndLoadTables(ctx, db); err != nil {
		return false, err
	}
	slot, err := db.ReadSlot(ctx)
	if err != nil {
		return false, err
	}
	p := s.provision.On(db)
	if err := p.rejectSlotWithoutPublication(ctx, slot); err != nil {
		return false, err
	}
	// A slot means that the connector has started. From then on, the connector itself adds the tenants (the tables that
	// match a pattern) to its publication.
	if slot != nil {
		p.tables = withoutTenants(db, p.tables)
		if err := p.addNewTables(ctx); err != nil {
			return false, err
		}
	}
	_, created, err = p.ensurePublication(ctx)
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
