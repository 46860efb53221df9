package replay

import (
	"cmp"
	"context"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// The reasons for holding back a row that was itself delivered.
const (
	BehindPending evidence.Reason = "behind_pending"
	BehindParked  evidence.Reason = "behind_parked"
)

// guard keeps a replay from sending an undelivered event or overtaking one.
//
// An aggregate has events 1, 2 and 3, of which the connector has yet to publish 2. Replaying 2 would publish it for the
// first time, outside the log's order. Replaying 3 would put it before 2. So both are held back, and only 1 is sent.
type guard struct {
	proof        *evidence.Proof
	parked       map[string]bool // by checkpoint.ParkedID
	afterPending evidence.RowIDs // by table: the rows that sort after a pending row of their key
}

// newGuard finds out which rows are delivered. A proof covers only the rows that were visible before it was made, so
// the listing must have begun. where is an SQL condition that holds for all rows of the aggregates of interest.
func (p *plan) newGuard(ctx context.Context, where string) (*guard, error) {
	pending := pendingIDs{byTable: map[string][]string{}}
	proof, err := p.Prove(ctx, func(rows []source.Row) { p.notePending(&pending, rows) })
	if err != nil {
		return nil, err
	}
	g := &guard{proof: proof, parked: map[string]bool{}, afterPending: evidence.RowIDs{}}
	for _, entry := range proof.Checkpoint.Parked {
		// Not entry.ID: a release with older Unicode tables may have written the key in hexadecimal.
		g.parked[checkpoint.ParkedID(entry.Topic, entry.Key, entry.Whole, entry.Event)] = true
	}
	if proof.PendingEvents == 0 {
		return g, nil
	}
	if err := p.findAfterPending(ctx, g, pending, where); err != nil {
		return nil, err
	}
	return g, nil
}

func (g *guard) verdictFor(row *routedRow) evidence.Verdict {
	return g.proof.VerdictFor(row.Table, &database.Candidate{ID: row.id, Created: row.Made})
}

// check returns why a row must be held back, or "". Call it before redirecting the row's message to another topic,
// because parked events are looked up by their original one.
//
// An unverified row is sent, because nothing else would ever publish it.
func (g *guard) check(row *routedRow) (holdReason evidence.Reason, unverified bool) {
	verdict := g.verdictFor(row)
	unverified = verdict.Reason == evidence.ReasonUnverified
	switch {
	case verdict.Status != evidence.Delivered && !unverified:
		return verdict.Reason, false
	case g.isParked(row.table.name, &row.message):
		return BehindParked, false
	case g.afterPending.Contains(row.table.name, row.id):
		return BehindPending, false
	}
	return "", unverified
}

// isParked reports whether a message's topic or its aggregate is parked.
func (g *guard) isParked(table string, m *sink.Message) bool {
	if len(g.parked) == 0 {
		return false
	}
	const wholeTopic, oneKey = true, false
	if g.parked[checkpoint.ParkedID(m.Topic, nil, wholeTopic, "")] {
		return true
	}
	if m.Key == nil {
		return false
	}
	return g.parked[checkpoint.ParkedID(m.Topic, m.Key, oneKey, "")] || g.parked[checkpoint.ParkedID(checkpoint.AnyTopicOf(table), m.Key, oneKey, "")]
}

// explain says why a row is held back, and what to do.
func (g *guard) explain(row *routedRow, reason evidence.Reason) string {
	switch reason {
	case evidence.ReasonPending:
		return cmp.Or(g.proof.Obstacle(row.table.name), "not delivered yet; the connector will publish them")
	case evidence.ReasonParked:
		return cmp.Or(g.proof.Obstacle(row.table.name), "in the dead-letter topic; see `outboxd parked list`")
	case evidence.ReasonNeverRead:
		return "never read from the log; `outboxd verify` shows how to publish them"
	case BehindPending:
		return "after a pending event of the same key; replay them once the connector has caught up"
	case BehindParked:
		return "their aggregate or topic is parked; replay them after `outboxd parked release`"
	case evidence.ReasonSkipped:
		return "skipped or dropped on purpose; `outboxd recover` leaves them out too, so insert them again to publish them"
	case evidence.ReasonLeftOut:
		return "left out at the first start, or older than a change of the row filter or row id; `outboxd recover` leaves them out too, so insert them again to publish them"
	}
	return "in a gap, so they may never have been published; `outboxd recover` publishes those that Kafka lacks"
}
