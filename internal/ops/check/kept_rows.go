package check

import (
	"context"
	"slices"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/contract/finding"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
)

// firstRows is how many of a table's rows show whether it still has any that are kept.
const firstRows = 100

// checkKeptRows reports the rows that purging keeps until an operator acts, in one result for all tables.
func checkKeptRows(ctx context.Context, m wiring.Maintenance, store capability.Store, saved checkpoint.Checkpoint) []preflight.Result {
	const id = "table.purge"
	if saved.Position == "" {
		return nil
	}
	losses, err := command.LoadLosses(ctx, store)
	if err != nil {
		return []preflight.Result{warningFor(id, err)}
	}
	state, _ := evidence.Load(saved) // a start discards a ledger that it cannot read
	offers := state.Offers(losses)
	if len(offers) == 0 {
		return nil
	}

	// The rows may have been deleted long ago. The oldest are first, unless the key is random.
	session, err := m.Open(ctx)
	if err != nil { // checkMaintenance reports it
		return nil
	}
	defer session.Close()
	keys := map[string]bool{}
	for _, t := range session.Tables() {
		page, _ := t.Candidates(ctx, source.CandidateQuery{Limit: firstRows})
		state.MayKeep(losses, t.Table().String(), page.Rows, keys)
	}
	offers = evidence.OffersFor(offers, keys)

	const moved = "rows that went to an earlier cluster, topic or key are purged only if they have a record here"
	fix := evidence.Advise(offers, "")
	switch {
	case len(offers) == 0:
		return nil
	case slices.ContainsFunc(offers, func(o evidence.Offer) bool { return o.Missing }):
		return []preflight.Result{finding.Warn(id, "some events are missing from their topic, so their rows are not purged", fix)}
	case m.Parts.Maintenance.PurgeAfter != nil:
		return []preflight.Result{finding.Warn(id, moved, fix)}
	}
	return []preflight.Result{finding.Caveat(id, moved, fix)}
}
