// Package proof determines which rows of the outbox tables have been delivered, without reading them back from Kafka.
//
// The caller first takes a view of some rows and then calls [Prover.Prove]. Each of those rows was committed before
// the mark that Prove takes, which is the end of the log at that moment. A row is therefore either before the saved
// position, or in the log between the position and the mark. In the first case it was delivered, unless it is parked
// or the ledger excludes it. Neither ids nor creation times are in commit order, so neither proves delivery.
//
// A row in doubt is not delivered. The [Proof] says nothing about a row that became visible after Prove was called.
package proof

import (
	"slices"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/delivery/ledger"
	"github.com/outboxd/outboxd/source"
)

// Status is what is known about a row's event. The values appear in JSON output and as metric labels.
type Status string

// The values of Status.
const (
	Delivered  Status = "delivered"
	Pending    Status = "pending"    // after the checkpoint, in a partly delivered transaction, or in an unfinished snapshot
	Parked     Status = "parked"     // waits in the dead-letter topic
	Skipped    Status = "skipped"    // skipped, or dropped while parked
	LeftOut    Status = "left_out"   // omitted when the table started, or possibly under an earlier mapping
	Gap        Status = "gap"        // in the table when a part of the log was passed over
	Unverified Status = "unverified" // older than the ledger, with no other reason to doubt it
)

// Proof holds the status of every row that was visible before Prove was called. It must not be used during a later
// call of Prove, which may add parked events to it. Tables are named as by source.Table.String.
type Proof struct {
	// Checkpoint is the validated checkpoint that the proof rests on.
	Checkpoint checkpoint.Checkpoint
	// PendingEvents is the number of events in the log after Checkpoint, logical messages included. It counts all rows
	// of a partly delivered transaction, and no snapshot rows; see Covers.
	PendingEvents int64

	covered []string
	pending eventSet
	parked  eventSet
	skipped eventSet // Checkpoint.Skipped, which a checkpoint without a ledger has too
	ledger  *ledger.Ledger
	columns func(*source.Table) (id, created string, err error)
}

// Status returns the status of a row. id is the raw value of its id column, and created is as source.Listed.Made.
func (p *Proof) Status(table string, id []byte, created time.Time) Status {
	switch {
	case !p.Covers(table), p.pending.mayContain(table, id):
		return Pending
	case p.parked.mayContain(table, id):
		return Parked
	case p.skipped.mayContain(table, id):
		return Skipped
	}
	switch p.ledger.Lookup(table, id, created).Kind {
	case "":
		return Delivered
	case ledger.LeftOut:
		return LeftOut
	case ledger.Skipped:
		return Skipped
	case ledger.Unverified:
		return Unverified
	default: // including a kind that a later version has added
		return Gap
	}
}

// Covers reports whether the checkpoint accounts for the table's rows. It does not while the table is being added or
// its snapshot is unfinished, and every row is then Pending.
func (p *Proof) Covers(table string) bool { return slices.Contains(p.covered, table) }

// Recorded reports whether the ledger accounts for the table's earlier rows. If not, no row is Delivered.
func (p *Proof) Recorded(table string) bool {
	t := p.ledger.Tables[table]
	return t != nil && t.Recorded
}

// CheckMapping returns a fault if Status could report an unpublished row of t as Delivered, because the connector has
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

// Obstacle explains why every row of the table counts as Pending or Parked. It returns "" if that is not the case.
func (p *Proof) Obstacle(table string) string {
	switch {
	case !p.Covers(table):
		return "the connector has not finished the table's snapshot, or has not started on the table"
	case p.pending.unknown[table] != "":
		return "any row may be pending, because " + p.pending.unknown[table]
	case p.parked.unknown[table] != "":
		return "any row may be parked, because " + p.parked.unknown[table]
	}
	return ""
}
