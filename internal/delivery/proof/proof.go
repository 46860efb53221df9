// Package proof determines whether the rows of the outbox tables have been delivered. [Decide] maps the evidence about
// a row to its status, and the rest of the package gathers that evidence.
//
// The caller first takes a view of some rows and then calls [Prover.Prove]. Each of those rows was committed before
// the mark that Prove takes, which is the end of the log at that moment. A row is therefore either before the saved
// position, or in the log between the position and the mark. In the first case it was delivered, unless it is parked
// or the ledger excludes it. Neither ids nor creation times are in commit order, so neither proves delivery.
//
// An [Audit] adds the checkpoint's tally, which takes the place of a position that is lost.
//
// A row in doubt is not delivered. The [Proof] says nothing about a row that became visible after Prove was called.
package proof

import (
	"context"
	"slices"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/delivery/ledger"
	"github.com/outboxd/outboxd/internal/delivery/tally"
	"github.com/outboxd/outboxd/source"
)

// tenantCoverage says whether a position covers the tables that match the patterns.
type tenantCoverage int

const (
	tenantsNotListed tenantCoverage = iota // as without patterns
	allTenantsCovered
	someTenantUncovered
)

// Proof holds the evidence about every row that was visible before Prove was called. It must not be used during a later
// call of Prove, which may add parked events to it. Tables are named as by source.Table.String.
type Proof struct {
	// Checkpoint is the checkpoint that the proof rests on.
	Checkpoint checkpoint.Checkpoint
	// PendingEvents is the number of events in the log after Checkpoint, logical messages included. It counts all rows
	// of a partly delivered transaction, and no snapshot rows; see Covers.
	PendingEvents int64

	validated bool
	place     Place    // of every row, unless the position is validated
	covered   []string // sorted
	tenants   tenantCoverage
	unlogged  []string // tables that may have received rows after Checkpoint which the log does not contain
	children  []string // child tables and foreign partitions that have rows now
	pending   eventSet
	parked    eventSet
	skipped   eventSet // Checkpoint.Skipped, which a checkpoint without a ledger has too
	ledger    *ledger.Ledger
	tally     tally.Tally
	columns   func(*source.Table) (id, created string, err error)
}

// WithoutLog returns the proof for a checkpoint, which may be zero, whose log has not been scanned. Every row has the
// given place. l replaces the checkpoint's ledger.
func WithoutLog(ctx context.Context, saved checkpoint.Checkpoint, l *ledger.Ledger, letters Letters, place Place) (*Proof, error) {
	p := &Proof{Checkpoint: saved, place: place, ledger: l}
	return p, p.readCheckpoint(ctx, letters, &parkedCache{})
}

// readCheckpoint sets the fields that depend only on the checkpoint.
func (p *Proof) readCheckpoint(ctx context.Context, letters Letters, cache *parkedCache) (err error) {
	for _, s := range p.Checkpoint.Skipped {
		p.skipped.add(s.Table, []byte(s.ID))
	}
	p.tally = tally.Of(p.Checkpoint)
	p.parked, err = cache.update(ctx, letters, p.Checkpoint.Parked)
	return err
}

// Evidence returns what the checkpoint and the log show about a row. id is the raw value of its id column, and created
// is as source.Listed.Made.
func (p *Proof) Evidence(table string, id []byte, created time.Time) Evidence {
	e := Evidence{Place: p.placeOf(table, id), Parked: p.parked.contains(table, id), Ledger: p.ledger.Lookup(table, id, created)}
	if p.skipped.contains(table, id) == source.Member {
		e.Ledger.Kind, e.Ledger.Listed = ledger.Skipped, true
	}
	if slices.Contains(p.unlogged, table) {
		e.Ledger.InGap = true
	}
	if record := p.ledger.Tables[table]; e.Place == Behind && record != nil && p.tally.Unread(table, record.RowID, id) {
		e.Tally = tally.Unread
	}
	return e
}

func (p *Proof) placeOf(table string, id []byte) Place {
	switch {
	case !p.validated:
		return p.place
	case !p.Covers(table), p.InLog(table, id):
		return Ahead
	}
	return Behind
}

// Judge returns the status of a row without a look at Kafka.
func (p *Proof) Judge(table string, row *source.Candidate) Verdict {
	e := p.Evidence(table, row.ID, row.Created)
	e.Doubt = row.Doubt
	return Decide(e)
}

// JudgeDeleted returns the status of any events of a table that were committed up to the checkpoint, and whose rows
// cannot be listed.
func (p *Proof) JudgeDeleted(table string, since time.Time) Verdict {
	e := Evidence{Place: p.place, Ledger: ledger.Match{InGap: p.ledger.HasGapSince(table, since)}}
	if p.validated {
		e.Place = Ahead
		if p.Covers(table) {
			e.Place = Behind
		}
	}
	return Decide(e)
}

// InLog reports whether a row is, or may be, one of the PendingEvents.
func (p *Proof) InLog(table string, id []byte) bool {
	return p.pending.contains(table, id) != source.NotMember
}

// MayAllBeParked reports whether it is unknown which rows of a table are parked.
func (p *Proof) MayAllBeParked(table string) bool { return p.parked.doubt(table) != "" }

// Covered returns the tables for which Covers is true.
func (p *Proof) Covered() []string { return p.covered }

// Unlogged reports whether the log after the checkpoint shows that a table may have received rows which it does not contain.
func (p *Proof) Unlogged() bool { return len(p.unlogged) > 0 }

// UnpublishedChildren returns the child tables and foreign partitions that have unpublished rows, or had them since the
// last recovery.
func (p *Proof) UnpublishedChildren() []string {
	names := slices.Concat(p.children, p.ledger.Unpublished().Children)
	slices.Sort(names)
	return slices.Compact(names)
}

// Covers reports whether the checkpoint accounts for the table's rows. It does not while the table is being added or
// its snapshot is unfinished, and every row is then Pending.
func (p *Proof) Covers(table string) bool {
	_, found := slices.BinarySearch(p.covered, table)
	return found
}

// CoversAll reports whether every table is covered, given the number of entries in OUTBOXD_TABLES.
func (p *Proof) CoversAll(configured int) bool {
	if p.tenants != tenantsNotListed {
		return p.tenants == allTenantsCovered
	}
	return len(p.covered) >= configured
}

// Recorded reports whether the ledger accounts for the table's earlier rows. If not, no row is Delivered.
func (p *Proof) Recorded(table string) bool {
	t := p.ledger.Tables[table]
	return t != nil && t.Recorded
}

// CheckMapping returns a fault if Judge could report an unpublished row of t as Delivered, because the connector has
// run with other settings. Whoever changes delivered rows must call it first.
func (p *Proof) CheckMapping(t *source.Table) error {
	const restart = "If the setting has changed for good, restart the connector first; it then keeps the existing rows and proves later ones."
	record := p.ledger.Tables[t.String()]
	switch {
	case record == nil || record.Mapping == ledger.Mapping{}:
		return nil
	case record.Filtered:
		return fault.Config(fault.CodeConfig, "Let the application remove its own rows. "+restart, nil,
			"the connector last ran with OUTBOXD_FILTER_BY or a preset that sets it, so any row of %s may be unpublished; the table was not changed", t)
	}
	id, _, err := p.columns(t)
	if err != nil || id == record.RowID {
		return err
	}
	return fault.Config(fault.CodeConfig, "Use the connector's OUTBOXD_COLUMN_ROW_ID, OUTBOXD_COLUMN_ID and OUTBOXD_PRESET. "+restart, nil,
		"the checkpoint identifies the unpublished rows of %s by %q, but the row id is now %q; the table was not changed", t, record.RowID, id)
}

// Obstacle explains why every row of the table counts as pending or parked. It returns "" if that is not the case.
func (p *Proof) Obstacle(table string) string {
	switch {
	case !p.Covers(table):
		return "the connector has not finished the table's snapshot, or has not started on the table"
	case p.pending.doubt(table) != "":
		return "any row may be pending, because " + p.pending.doubt(table)
	case p.parked.doubt(table) != "":
		return "any row may be parked, because " + p.parked.doubt(table)
	}
	return ""
}
