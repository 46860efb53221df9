package pgoutput

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/amend"
)

// The kinds of tuples in an Insert or Update message.
const (
	tupleNew = 'N'
	tupleOld = 'O' // the whole row, with REPLICA IDENTITY FULL; like tupleKey if only a partition's parent has that
	tupleKey = 'K' // the replica identity, if it has changed or is stored out of line; the other columns are NULL
)

// update applies an update to a row of the open transaction, or else applies OUTBOXD_ON_UPDATE.
func (d *Decoder) update(r *reader) error {
	rel := d.tables.relations[r.uint32()]
	if !rel.outbox {
		return r.err()
	}
	if d.tx != nil && d.nextIndex > 0 && d.editor.Enabled() {
		if own, err := d.amendRow(r, rel); own || err != nil || d.late != nil {
			return err
		}
	}

	switch rel.onUpdate {
	case source.UpdateStop:
		const fix = "Updates are never published. If the update is intended, set OUTBOXD_ON_UPDATE to ignore or warn."
		return fault.Refused(fix, nil, "an outbox row of %s was updated and OUTBOXD_ON_UPDATE is stop", rel.table)
	case source.UpdateWarn:
		d.updates++
		if now := time.Now(); now.Sub(d.updateWarnedAt) >= time.Minute {
			d.updateWarnedAt = now
			d.log.Warn("outbox rows were updated; updates are never published",
				zap.Stringer("table", rel.table), zap.Uint64("updates", d.updates))
		}
	}
	return r.err()
}

// amendRow reports whether an update is part of writing an event.
func (d *Decoder) amendRow(r *reader, rel relation) (own bool, _ error) {
	u := &d.lastUpdate
	defer func() { // the values refer to the message, which may be large
		clear(u.Before)
		clear(u.After)
	}()
	size := len(r.rest)
	if err := d.readUpdate(r, rel, u); err != nil {
		return false, fmt.Errorf("table %s: %w", rel.table, err)
	}
	outcome := d.editor.Apply(d.batch.pending(), *u)
	d.batch.grow(outcome.Grown)
	d.weight += outcome.Grown
	if outcome.Late && !d.editor.Lenient {
		d.noteLate(u)
	}
	if d.late != nil {
		d.weight += size // at most that, had its row been held
	}
	return outcome.Own, nil
}

// identityOf implements amend.Editor.Identity.
func (d *Decoder) identityOf(t *source.Table) (names []string) {
	for _, rel := range d.tables.relations {
		if rel.outbox && rel.table.TableName == t.TableName {
			for _, i := range rel.key {
				names = append(names, rel.table.Columns[i].Name)
			}
			break
		}
	}
	return names
}

// readUpdate reads the rest of an Update message into u: an optional old tuple, and the new one.
func (d *Decoder) readUpdate(r *reader, rel relation, u *amend.Update) error {
	n := len(rel.table.Columns)
	*u = amend.Update{Table: rel.table, Before: slices.Grow(u.Before[:0], n)[:n], After: slices.Grow(u.After[:0], n)[:n]}

	first := r.byte()
	if first == tupleOld || first == tupleKey {
		if err := readTuple(r, rel.table, u.Before); err != nil {
			return err
		}
		r.skip(1) // tupleNew
	}
	if err := readTuple(r, rel.table, u.After); err != nil {
		return err
	}

	switch {
	case first == tupleOld:
	case first == tupleKey:
		for i := range u.Before {
			if u.Before[i].State == source.Null {
				u.Before[i].State = source.Absent
			}
		}
	case first != tupleNew:
		return errors.New("an update without a new tuple")
	case rel.key != nil:
		for _, i := range rel.key {
			u.Before[i] = u.After[i]
		}
	default: // a partitioned table, of which only the partitions have a key
		if id := d.editor.IDColumn(rel.table); id >= 0 {
			u.Before[id] = u.After[id]
		}
	}
	return nil
}

// readTuple reads the number of a tuple's columns, and their values.
func readTuple(r *reader, table *source.Table, values []source.Value) (err error) {
	if n := int(r.uint16()); n != len(values) {
		return fmt.Errorf("it has %d columns, but its row has %d", len(values), n)
	}
	r.rest, err = decodeTuple(*r, table, values)
	return err
}
