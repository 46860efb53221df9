package postgres

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/advice"
)

// Check tests everything that a run needs. It changes nothing and does not take the lease, so it is
// safe to call while another instance is running.
func (s *Source) Check(ctx context.Context) []preflight.Result {
	var results preflight.Results
	db, err := s.connectForLease(ctx)
	if !results.Add("pg.reachable", "connected and authenticated", err) {
		return results
	}
	defer db.Close()
	serverWarnings, err := checkServer(ctx, db, s.dialer.client.Application)
	if !results.Add("pg.wal_level", "logical", err) {
		return results
	}
	tableWarnings, err := s.checkTables(ctx, db)
	if !results.Add("pg.tables", "they exist and have the required columns", err) {
		return results
	}
	children, err := db.UnpublishedChildren(ctx, s.tables, s.configured)
	if err != nil {
		results.Add("pg.inheritance", "", err)
	}
	for _, child := range children {
		problem, _, fix := child.Explain()
		results = append(results, warning("pg.inheritance", problem, fix))
	}
	results = append(append(results, tableWarnings...), serverWarnings...)
	results.Add("pg.replication", "the role may replicate", checkReplication(ctx, s.dialer, db))
	p := s.provisioner(db)
	state, err := p.checkPublication(ctx)
	results.Add("pg.publication", state, err)
	state, err = p.checkSlot(ctx)
	results.Add("pg.slot", state, err)
	if managed, err := db.ManagedByPatroni(ctx); err != nil {
		results.Add("pg.patroni", "", err)
	} else if managed { // always a warning, because Patroni's configuration is not visible to SQL
		results = append(results, warning("pg.patroni",
			fmt.Sprintf("Patroni manages this server and drops inactive slots that its configuration does not list; unread events in slot %q would be lost", db.Slot), advice.Patroni(db.Slot)))
	}
	return results
}

// CheckFirst tests the conditions of a first start, in the same order as Begin. Like Check, it changes nothing.
func (s *Source) CheckFirst(ctx context.Context, first source.First) []preflight.Result {
	var results preflight.Results
	const id = "pg.first_start"
	db, err := s.dialer.connect(ctx, nil)
	if err != nil {
		results.Add(id, "", err)
		return results
	}
	defer db.Close()
	slot, err := s.inspectFirstStart(ctx, db, first, db.Database())
	switch {
	case err != nil:
		results.Add(id, "", err)
	case slot != nil && first.Mode == source.StartSnapshot:
		_, err = s.snapshots.initialPosition(db.Slot, slot, first)
		results.Add(id, "", err)
	case slot != nil:
		results.Add(id, fmt.Sprintf("it resumes from the position of slot %q", db.Slot), rejectOrphanedSlot(db.Slot, slot, first))
	case first.Mode == source.StartSnapshot:
		results.Add("pg.select", "the role may read the tables", db.RequireSelect(ctx, s.tables))
	case first.Mode == source.StartAuto && results.Add("pg.select", "the role may check whether the tables are empty", db.RequireSelect(ctx, s.tables)):
		results.Add(id, "the tables are empty, so OUTBOXD_START need not be set", requireEmpty(ctx, db, s.tables))
	}
	return results
}

// Statements returns the SQL that Setup runs. It does not connect, so bare table names stay unqualified.
func (s *Source) Statements() []string {
	return []string{s.dialer.objects.CreatePublicationSQL(s.configured)}
}

// Setup creates the publication if it does not exist, and reports whether it did. The slot is left to
// the first start, because a slot retains WAL from the moment it is created.
func (s *Source) Setup(ctx context.Context) (created bool, err error) {
	db, err := s.dialer.connect(ctx, nil)
	if err != nil {
		return false, err
	}
	defer db.Close()
	if _, err := s.checkRequirements(ctx, db); err != nil {
		return false, err
	}
	slot, err := db.ReadSlot(ctx)
	if err != nil {
		return false, err
	}
	p := s.provisioner(db)
	if err := p.rejectSlotWithoutPublication(ctx, slot); err != nil {
		return false, err
	}
	_, created, err = p.ensurePublication(ctx)
	return created, err
}
