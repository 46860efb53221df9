// Package amend applies a transaction's updates to the rows that it has inserted itself, so that each is published as it
// was committed. An ORM may insert an event with the payload {}, and set the payload once it knows a generated id.
//
// An update that empties the payload is not applied, and neither is a deletion. Applications use both to avoid storing
// an event that the log has already.
//
// An update is matched with its row by the values that the log gives as the row's identity. A transaction can outgrow
// its decoder's buffer, so an [Editor] knows less about a row the earlier that was inserted:
//
//   - Of a pending row it keeps a hash of each column, as the table has it now. Its updates are applied.
//   - Of a row that has left the buffer it keeps a summary. An update is late if it changes a published column.
//   - The rows beyond a million summaries are forgotten, except for the range of their ids. An update in that range is
//     late unless the log itself shows that it changes no published column.
//
// Nothing is hashed until a transaction updates an outbox table or outgrows the buffer.
package amend

import (
	"slices"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// Update is the log's record of one updated row. A column that the log omits is absent.
type Update struct {
	Table *source.Table
	// Before identifies the row. It has the primary key or the replica identity, and may have every column. A NULL in
	// it may stand for a column that the log omits.
	Before, After []source.Value
	// Patched lists the columns for which the log has only changes to a JSON document. They are absent from After.
	Patched []int
	// Generated lists the generated columns, whose new values the log may omit.
	Generated []Generated
}

// Generated is a column that the server computes from others.
type Generated struct {
	Column int
	From   []int
}

// Changes says what the open transaction has done to published columns of its own rows. Each field is a table in which
// that has happened, or nil.
type Changes struct {
	Applied   *source.Table // a pending row was changed
	Late      *source.Table // a row was, or may have been, changed after it had left the buffer
	Patched   *source.Table // the log has only a part of a new value
	Generated *source.Table // the log lacks the new value of a generated column
}

// Outcome is what an Editor has made of one update.
type Outcome struct {
	// Own means that the update is part of writing an event. It is false for a row of an earlier transaction, and for an
	// erasure.
	Own   bool
	Late  bool // as in Changes
	Grown int  // by how many bytes a pending row has grown
}

// Weight returns the memory that a pending row takes, which is what counts towards a decoder's buffer.
func Weight(row *source.Row) int {
	const rowSize = 72
	return int(row.Size) + rowSize + valueSize*len(row.Values)
}

// valueSize is the size of a source.Value.
const valueSize = 32

// Editor follows one transaction at a time. The pending rows that its methods take are those of that transaction that
// the decoder still holds, with consecutive Row.Index. It is not safe for concurrent use.
type Editor struct {
	database.Amending
	// Identity returns the columns that Update.Before always has for a table. If it is nil or returns none, the id is
	// taken for them.
	Identity func(*source.Table) []string

	changes Changes
	rows    history
	left    departures
	undo    undoList
	layouts map[*source.Table]*layout
	text    slab[byte] // for the values that were applied
}

// Enabled reports whether updates are to be applied. If not, Apply must not be called.
func (e *Editor) Enabled() bool { return e.Columns != nil }

// Changes returns those of the open transaction.
func (e *Editor) Changes() Changes { return e.changes }

// Reset ends the transaction.
func (e *Editor) Reset() {
	e.undo.rows = 0
	if e.rows.end() > 0 || len(e.rows.used) > 0 || e.left.tables != nil {
		e.changes = Changes{}
		e.undo = undoList{}
		e.left = departures{}
		e.rows.reset()
	}
}

// Leave must be called before rows, which are the first pending ones, leave the buffer of an open transaction.
func (e *Editor) Leave(rows []source.Row) {
	if !e.Enabled() || len(rows) == 0 {
		return
	}
	var l *layout
	var table *departedTable
	for i := range rows {
		if l == nil || l.table != rows[i].Table {
			l = e.layoutOf(rows[i].Table)
			table = e.left.tableOf(l, e.Identity)
		}
		e.left.add(table, l, rows[i].Values)
	}
	e.rows.removeBefore(rows[len(rows)-1].Index + 1)
}

// Apply applies u if it concerns a pending row. Without any pending rows, it only examines those that have left.
func (e *Editor) Apply(pending []source.Row, u Update) Outcome {
	l := e.layoutOf(u.Table)
	if len(pending) > 0 {
		e.track(pending)
		if index, found := e.rows.find(l, u.Before); found {
			return e.applyTo(&pending[index-pending[0].Index], l, u)
		}
	}

	outcome := e.left.examine(l, u)
	if outcome.Late {
		e.changes.Late = u.Table
	}
	if outcome.Own {
		e.noteUnlogged(l, u, func(column int) bool { return u.compare(column) != same })
	}
	return outcome
}

func (e *Editor) applyTo(row *source.Row, l *layout, u Update) (outcome Outcome) {
	past := e.rows.at(row.Index)
	e.undo.save(past, row)
	wasErased := past.payload == erased
	if l.payload >= 0 {
		past.payload = past.payload.after(u.After[l.payload])
	}
	outcome.Own = past.payload != erased

	changed := l.changed
	clear(changed)
	e.rows.beforeChange(row.Index)
	for i, value := range u.After {
		column := past.layout.columnOf(l, i)
		if column < 0 || value.State == source.Absent {
			continue
		}
		sum := hash(value)
		changed[i] = sum != past.hashes[column] || wasErased // while it was erased, the row has missed the updates
		past.hashes[column] = sum
		if changed[i] && outcome.Own {
			e.undo.retain(row, column)
			outcome.Grown += e.set(row, column, value)
			if past.layout.published[column] {
				e.changes.Applied = u.Table
			}
		}
	}
	e.rows.afterChange(row.Index)

	if outcome.Own {
		e.noteUnlogged(l, u, func(column int) bool { return changed[column] })
	}
	return outcome
}

// noteUnlogged notes it if the log lacks the new value of a published column. changed reports whether u may have changed
// a column that it has.
func (e *Editor) noteUnlogged(l *layout, u Update, changed func(column int) bool) {
	if slices.ContainsFunc(u.Patched, func(i int) bool { return l.published[i] }) {
		e.changes.Patched = u.Table
	}
	for _, g := range u.Generated {
		if l.published[g.Column] && u.After[g.Column].State == source.Absent && slices.ContainsFunc(g.From, changed) {
			e.changes.Generated = u.Table
		}
	}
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

// track adds those of the pending rows to the history that it lacks. No update has changed them yet.
func (e *Editor) track(pending []source.Row) {
	e.rows.removeBefore(pending[0].Index)
	var l *layout
	for i := int(e.rows.end() - pending[0].Index); i < len(pending); i++ {
		if l == nil || l.table != pending[i].Table {
			l = e.layoutOf(pending[i].Table)
		}
		e.rows.add(l, pending[i].Values)
	}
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
