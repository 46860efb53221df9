package amend

import (
	"slices"

	"github.com/outboxd/outboxd/source"
)

// undoList lets a rollback to a savepoint undo the updates of pending rows.
//
// The binlog does not show that a savepoint was released, so a version may be needed until the transaction ends. Few
// ever are, because the server logs a rollback only if it could not remove the updates from the binlog instead.
type undoList struct {
	rows     uint32 // the number before the last savepoint; the later ones need no version, because any rollback removes them
	versions []version
	bytes    int // the sum of their sizes

	dropped      int           // the number of earlier versions, which there was no room for
	droppedTable *source.Table // that of the last of them
}

// version is a row before an update.
type version struct {
	index   uint32
	table   *source.Table
	hashes  []uint64
	payload payloadState
	values  []source.Value
	size    int // includes the data that only this version still refers to
}

// save must be called before a row is updated.
func (u *undoList) save(past *entry, row *source.Row) {
	if row.Index >= u.rows {
		return
	}
	const versionSize, hashSize = 80, 8
	size := versionSize + len(row.Values)*(hashSize+valueSize)
	u.versions = append(u.versions, version{
		index: row.Index, table: row.Table, hashes: slices.Clone(past.hashes), payload: past.payload, values: slices.Clone(row.Values), size: size,
	})
	u.bytes += size
}

// retain counts a value that is about to be replaced in the row that save was last called for.
func (u *undoList) retain(row *source.Row, column int) {
	if row.Index < u.rows {
		size := len(row.Values[column].Data)
		u.versions[len(u.versions)-1].size += size
		u.bytes += size
	}
}

// Savepoint is the state of an Editor at a SAVEPOINT statement.
type Savepoint struct {
	rows     uint32
	versions int // including the dropped ones
	changes  Changes
}

// Savepoint returns the current state. rows is the Row.Index of the transaction's next row.
func (e *Editor) Savepoint(rows uint32) Savepoint {
	e.undo.rows = rows
	return Savepoint{rows: rows, versions: e.undo.dropped + len(e.undo.versions), changes: e.changes}
}

// LimitUndo drops the oldest versions of updated rows until the others fit into room, which is what the pending rows
// leave of the buffer. That matters only if a rollback needs one of them, which then counts as a late change.
func (e *Editor) LimitUndo(room int) {
	u := &e.undo
	for u.bytes > room && len(u.versions) > 0 {
		u.bytes -= u.versions[0].size
		u.droppedTable = u.versions[0].table
		u.versions[0] = version{}
		u.versions = u.versions[1:]
		u.dropped++
	}
}

// RollBack undoes the updates since s, and forgets the rows since s.
func (e *Editor) RollBack(pending []source.Row, s Savepoint) {
	u := &e.undo
	e.changes = s.changes
	kept := s.versions - u.dropped
	if kept < 0 && len(pending) > 0 && s.rows > 0 {
		e.changes.Late = u.droppedTable
	}
	e.left.outdated = e.left.outdated || kept < 0
	kept = max(kept, 0)

	for _, v := range slices.Backward(u.versions[kept:]) {
		u.bytes -= v.size
		if v.index < e.rows.first {
			e.left.outdated = true
			continue
		}
		past := e.rows.at(v.index)
		past.hashes, past.payload = v.hashes, v.payload
		copy(pending[v.index-pending[0].Index].Values, v.values)
	}
	u.versions = slices.Delete(u.versions, kept, len(u.versions))
	u.rows = s.rows
	e.rows.truncate(s.rows)
}
