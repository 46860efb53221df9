// Package amend applies a transaction's updates to the rows that it has inserted itself, so that each is published as it
// was committed. An ORM may insert an event with the payload {}, and set the payload once it knows a generated id.
//
// An update that empties the payload is not applied, and neither is a deletion. Applications use both to avoid storing
// an event that the log has already.
//
// An update is matched with its row by the values that the log gives as the row's identity. A transaction can outgrow
// its decoder's buffer, so an [Editor] does not compare values. It keeps a hash of each column as the table has it now,
// also for the rows that have left the buffer. Those can no longer be changed, but their hashes show whether an update
// matters. Nothing is hashed until a transaction updates an outbox table or outgrows the buffer.
package amend

import (
	"slices"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// Update is the log's record of one updated row. A column that the log omits is absent.
type Update struct {
	Table *source.Table
	// Before identifies the row. It has the primary key or the replica identity, and may have every column.
	Before, After []source.Value
	// Patched lists the columns for which the log has only changes to a JSON document. They are absent from After.
	Patched []int
}

// Changes says what the open transaction has done to published columns of its own rows. Each field is a table in which
// that has happened, or nil.
type Changes struct {
	Applied *source.Table // a pending row was changed
	Late    *source.Table // a row was changed after it had left the buffer
	Patched *source.Table // the log lacks a new value
}

// Editor follows one transaction at a time. The pending rows that its methods take are those of that transaction that
// the decoder still holds, with consecutive Row.Index. It is not safe for concurrent use.
type Editor struct {
	database.Amending

	changes Changes
	rows    history
	layouts map[*source.Table]*layout
	text    slab[byte] // for the values that were applied

	saved uint32    // the number of rows before the last savepoint
	undo  []version // of those rows, before each of their updates
}

// version is a row before an update.
type version struct {
	index   uint32
	hashes  []uint64
	payload payloadState
	values  []source.Value // nil if the row had left the buffer
}

// Enabled reports whether updates are to be applied. If not, Apply must not be called.
func (e *Editor) Enabled() bool { return e.Columns != nil }

// Changes returns those of the open transaction.
func (e *Editor) Changes() Changes { return e.changes }

// Reset ends the transaction.
func (e *Editor) Reset() {
	e.saved = 0
	if e.rows.end() > 0 || len(e.rows.used) > 0 {
		e.changes = Changes{}
		e.undo = nil
		e.rows.reset()
	}
}

// Leave must be called before rows, which are the first pending ones, leave the buffer of an open transaction.
func (e *Editor) Leave(rows []source.Row) {
	if e.Enabled() && len(rows) > 0 {
		e.track(rows)
		e.rows.limit(rows[len(rows)-1].Index + 1)
	}
}

// Apply applies u if it concerns a pending row, and returns by how many bytes that has grown. own means that u is part
// of writing an event. It is false for a row of an earlier transaction, and for an erasure.
func (e *Editor) Apply(pending []source.Row, u Update) (own bool, grown int) {
	e.track(pending)
	l := e.layoutOf(u.Table)
	index, found := e.rows.take(l, u.Before)
	if !found {
		if e.rows.first > 0 && l.showsChange(u) { // it may be a row that was forgotten
			e.changes.Late = u.Table
		}
		return false, 0
	}
	defer e.rows.put(l, index)

	past := e.rows.at(index)
	var row *source.Row
	if len(pending) > 0 && index >= pending[0].Index {
		row = &pending[index-pending[0].Index]
	}
	if index < e.saved {
		e.saveVersion(index, past, row)
	}
	if l.isPatched(u) {
		e.changes.Patched = u.Table
	}
	wasErased := past.payload == erased
	if l.payload >= 0 {
		past.payload = past.payload.after(u.After[l.payload])
	}

	for i, value := range u.After {
		column := past.layout.columnOf(l, i)
		if column < 0 || value.State == source.Absent {
			continue
		}
		sum := hash(value)
		changed := sum != past.hashes[column] || wasErased // while it was erased, the row has missed the updates
		past.hashes[column] = sum
		switch {
		case !changed || past.payload == erased:
		case row != nil:
			grown += e.set(row, column, value)
			if past.layout.published[column] {
				e.changes.Applied = u.Table
			}
		case past.layout.published[column]:
			e.changes.Late = u.Table
		}
	}
	return past.payload != erased, grown
}

// set gives a row a copy of value, and returns by how many bytes the row has grown.
func (e *Editor) set(row *source.Row, column int, value source.Value) (grown int) {
	grown = max(0, len(value.Data)-len(row.Values[column].Data))
	if value.State == source.Present {
		value.Data = append(e.text.take(len(value.Data))[:0], value.Data...)
	}
	row.Values[column] = value
	row.Size += uint32(grown)
	return grown
}

// track adds those of rows to the history that it lacks. No update has changed them yet.
func (e *Editor) track(rows []source.Row) {
	if len(rows) == 0 {
		return
	}
	if rows[0].Index > e.rows.end() { // earlier rows have left unseen
		e.rows.truncate(0)
		e.rows.first = rows[0].Index
	}
	var l *layout
	for i := int(e.rows.end() - rows[0].Index); i < len(rows); i++ {
		if l == nil || l.table != rows[i].Table {
			l = e.layoutOf(rows[i].Table)
		}
		e.rows.add(l, rows[i].Values)
	}
}

// Savepoint is the state of an Editor at a SAVEPOINT statement.
type Savepoint struct {
	rows    uint32
	undo    int
	changes Changes
}

// Savepoint returns the current state. rows is the Row.Index of the transaction's next row.
func (e *Editor) Savepoint(rows uint32) Savepoint {
	e.saved = rows
	return Savepoint{rows: rows, undo: len(e.undo), changes: e.changes}
}

// saveVersion lets a rollback undo the update of a row. The rows after the last savepoint need none, because any
// rollback removes them.
func (e *Editor) saveVersion(index uint32, past *entry, row *source.Row) {
	v := version{index: index, hashes: slices.Clone(past.hashes), payload: past.payload}
	if row != nil {
		v.values = slices.Clone(row.Values)
	}
	e.undo = append(e.undo, v)
}

// RollBack undoes the updates since s, and forgets the rows since s.
func (e *Editor) RollBack(pending []source.Row, s Savepoint) {
	for _, v := range slices.Backward(e.undo[s.undo:]) {
		if v.index < e.rows.first {
			continue
		}
		past := e.rows.at(v.index)
		past.hashes, past.payload = v.hashes, v.payload
		if len(pending) > 0 && v.index >= pending[0].Index {
			copy(pending[v.index-pending[0].Index].Values, v.values)
		}
	}
	e.undo = slices.Delete(e.undo, s.undo, len(e.undo))
	e.rows.truncate(s.rows)
	e.changes = s.changes
	e.saved = s.rows
}

// slab carves small slices from larger ones, which the garbage collector frees.
type slab[T any] struct{ rest []T }

func (s *slab[T]) take(n int) []T {
	const size = 4096
	if n >= len(s.rest) {
		s.rest = make([]T, max(n, size))
	}
	taken := s.rest[:n:n]
	s.rest = s.rest[n:]
	return taken
}
