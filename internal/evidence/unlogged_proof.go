package evidence

import (
	"context"
	"slices"

	"github.com/outboxd/outboxd/source"
)

// HasUnlogged reports whether the ledger records that rows have reached a table without an insert in the log.
func (p *Proof) HasUnlogged(table string) bool {
	return slices.Contains(p.state.Unpublished().Tables, table)
}

// FindsUnlogged is the test of an [UnloggedWatch] for a command. It reports whether the log certainly lacks one of the
// rows that a proof gives ReasonNeverRead, or a row of their spans. An error only says why that is unknown.
func (p *Prover) FindsUnlogged(ctx context.Context, tables *IDTables, t *source.Table, ids []int64) (bool, error) {
	name := t.String()
	readPast := func(ctx context.Context) (reading, error) {
		proof, err := p.prove(ctx)
		if err != nil {
			return reading{}, err
		}
		if proof.pending.isIncomplete(name) || slices.Contains(proof.bypassSuspects, name) {
			return reading{}, errNoCertainty
		}
		return reading{position: proof.Checkpoint.Position, ledger: &proof.state.ledger, tally: proof.eventualTally}, nil
	}

	l, err := tables.lister(ctx, t)
	if err != nil {
		return false, err
	}
	now, err := readPast(ctx)
	if err != nil {
		return false, err
	}
	floor, isBounded := excludedUpTo(now.ledger, name)
	read, isCounted := now.tally.IDsOf(t, l.columns)
	if !isBounded || !isCounted || l.filtered || read.IsPartial() {
		return false, errNoCertainty
	}
	unread, err := tables.confirm(ctx, &idSearch{Search: read.SearchAround(ids, floor), lister: l, from: read}, now, readPast)
	return len(unread) > 0, err
}
