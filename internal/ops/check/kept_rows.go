package check

import (
	"context"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
)

// checkMigration fails if a table has lost a column that the connector remembers.
func checkMigration(p *wiring.Parts, tables []*source.Table) []preflight.Result {
	if err := routing.RefuseMigration(p.Config, tables...); err != nil {
		return []preflight.Result{preflight.Failed(mappingCheck, err)}
	}
	return nil
}

// checkMove warns if the settings would move the connector, and fails if a migration would. tables are those that suit the settings.
func checkMove(ctx context.Context, p *wiring.Parts, saved checkpoint.Checkpoint, tables []*source.Table) []preflight.Result {
	if refused := checkMigration(p, tables); refused != nil {
		return refused
	}
	state, _ := evidence.Load(saved) // a start discards a ledger that it cannot read
	move := state.Move(ctx, p.Today(), tables)
	if move == "" {
		return nil
	}
	return []preflight.Result{preflight.Warn(mappingCheck, "a start would change where the events go, because "+move,
		fault.Do("If that is a mistake, correct the settings: consumers of the earlier topic or key would miss events, or get them out of order."),
		evidence.ParkedBeforeMove(saved.Parked),
		// The order survives a rollback, or a mirror that lacks its end, only if the missing events precede any new one.
		fault.Run("If this rolls back a wrong deploy or fails over to a mirror, stop every instance first. Then run this command with these settings, and follow its advice before you start one:", "outboxd verify"),
		fault.Do("After a deliberate move, purging keeps the earlier rows until you allow it to delete them, as this command then explains."))}
}

// checkKeptRows reports the rows that purging keeps until an operator acts, in one result for all tables.
func checkKeptRows(ctx context.Context, m wiring.Maintenance, store checkpoint.Store, saved checkpoint.Checkpoint) []preflight.Result {
	const id = "table.purge"
	if saved.Position == "" {
		return nil
	}
	losses, err := command.LoadLosses(ctx, store)
	if err != nil {
		return []preflight.Result{warningFor(id, err)}
	}
	state, _ := evidence.Load(saved) // a start discards a ledger that it cannot read
	offers := state.Offers(losses, m.Parts.Today())
	if len(offers) == 0 {
		return nil
	}
	if withRows, err := m.OffersWithRows(ctx, state, losses, offers); err == nil {
		offers = withRows
	} else { // as in the status of an instance
		offers = evidence.MissingOffers(offers)
	}

	const moved = "the Kafka cluster, the topic or the key has changed, so purging keeps the rows of the events that were published before"
	fix := evidence.Advise(offers, "")
	switch {
	case len(offers) == 0:
		return nil
	case len(evidence.MissingOffers(offers)) > 0:
		return []preflight.Result{preflight.Warn(id, "some events are missing from their topic, so their rows are not purged", fix)}
	case m.Parts.Maintenance.PurgeAfter != nil:
		return []preflight.Result{preflight.Warn(id, moved, fix)}
	}
	return []preflight.Result{preflight.Caveat(id, moved, fix)}
}
