package amend

import (
	"hash/maphash"
	"slices"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

const (
	// keptRows is how many rows' memory a history keeps for the next transaction.
	keptRows = 1000
	// maxIndexes limits the indexes of a table. One without ids needs another for each combination of NULLs.
	maxIndexes = 8
)

// history has the current state of a transaction's pending rows, and finds the one that an update concerns.
type history struct {
	first   uint32 // the Row.Index of entries[0]
	entries []entry
	hashes  slab[uint64]
	indexes map[string][]*index // by table
	used    []*index            // those that are not empty

	// Scratch space for find.
	key    []string
	wanted []wantedValue
}

// entry is a row as its table has it now.
type entry struct {
	layout  *layout
	hashes  []uint64 // by column
	payload payloadState
}

// wantedValue is a column of Update.Before that identifies the row.
type wantedValue struct {
	column int
	hash   uint64
}

// index lists the rows of one table that have, or had, the same values in some columns. It is built when an update
// needs it. Nothing is removed from it, so each row that it lists must still be compared.
type index struct {
	key    []string          // the columns
	latest map[uint64]uint32 // by the hash of a key, one more than the number of its last link
	links  []link
	end    uint32 // it has the rows before this one

	former uint64 // the key of the row that is being changed
}

// link is an element of a list of rows.
type link struct {
	row      uint32
	previous uint32 // as in index.latest, or 0
}

// payloadState tells an erasure from a payload that was never set.
type payloadState uint8

const (
	unset payloadState = iota
	filled
	erased
)

func (s payloadState) after(payload source.Value) payloadState {
	switch {
	case payload.State == source.Absent:
		return s
	case !database.IsEmptyPayload(payload):
		return filled
	case s == unset:
		return unset
	}
	return erased
}

var seed = maphash.MakeSeed()

func hash(v source.Value) uint64 {
	if v.State != source.Present {
		return uint64(v.State)
	}
	return maphash.Bytes(seed, v.Data)
}

func combine(key, value uint64) uint64 { return key*0x100000001b3 + value }

// end returns the Row.Index after the last entry.
func (h *history) end() uint32 { return h.first + uint32(len(h.entries)) }

func (h *history) at(row uint32) *entry { return &h.entries[row-h.first] }

func (h *history) add(l *layout, values []source.Value) {
	e := entry{layout: l, hashes: h.hashes.take(len(values))}
	for i, v := range values {
		e.hashes[i] = hash(v)
	}
	if l.payload >= 0 {
		e.payload = unset.after(values[l.payload])
	}
	h.entries = append(h.entries, e)
}

// find returns the last row that before identifies. An earlier one with the same values was deleted, or is a twin in a
// table without a primary key.
//
// If there is none, it returns one that differs only where before is NULL. Postgres labels an old row by the replica
// identity of a partitioned table, and fills it by that of the partition, so a whole row may be a key among NULLs.
func (h *history) find(l *layout, before []source.Value) (row uint32, found bool) {
	var key uint64
	h.key, h.wanted = h.key[:0], h.wanted[:0]
	for i, v := range before {
		if !l.identifies(i, before) {
			continue
		}
		sum := hash(v)
		h.wanted = append(h.wanted, wantedValue{i, sum})
		if v.State == source.Present && (i == l.id || !l.hasID(before)) {
			key = combine(key, sum)
			h.key = append(h.key, l.table.Columns[i].Name)
		}
	}
	if len(h.key) == 0 {
		return 0, false
	}

	x := h.indexOf(l.name, h.key)
	for n := x.latest[key]; n > 0; n = x.links[n-1].previous {
		candidate := x.links[n-1].row
		if candidate < h.first {
			continue
		}
		d := h.at(candidate).compare(l, h.wanted)
		if d == same {
			return candidate, true
		}
		if d == unknown && !found {
			row, found = candidate, true
		}
	}
	return row, found
}

// compare compares e with values of the version l of its table.
func (e *entry) compare(l *layout, wanted []wantedValue) (d difference) {
	for _, w := range wanted {
		column := e.layout.columnOf(l, w.column)
		switch {
		case column < 0, e.hashes[column] == uint64(source.Absent): // it was added later, or not logged with the insert
		case e.hashes[column] == w.hash:
		case w.hash == uint64(source.Null):
			d = unknown
		default:
			return different
		}
	}
	return d
}

// keyOf returns the hash of e's key.
func (x *index) keyOf(e *entry) (key uint64) {
	for _, name := range x.key {
		if column := e.layout.table.Column(name); column >= 0 {
			key = combine(key, e.hashes[column])
		}
	}
	return key
}

func (x *index) add(key uint64, row uint32) {
	x.links = append(x.links, link{row: row, previous: x.latest[key]})
	x.latest[key] = uint32(len(x.links))
}

// beforeChange and afterChange enclose a change of a row's hashes, and enter the row under its new keys.
func (h *history) beforeChange(row uint32) {
	e := h.at(row)
	for _, x := range h.indexes[e.layout.name] {
		x.former = x.keyOf(e)
	}
}

func (h *history) afterChange(row uint32) {
	e := h.at(row)
	for _, x := range h.indexes[e.layout.name] {
		if key := x.keyOf(e); key != x.former && row < x.end {
			x.add(key, row)
		}
	}
}

// indexOf returns a table's index by the named columns, with every row in it.
func (h *history) indexOf(table string, key []string) *index {
	indexes := h.indexes[table]
	i := slices.IndexFunc(indexes, func(x *index) bool { return slices.Equal(x.key, key) })
	if i < 0 {
		if h.indexes == nil {
			h.indexes = map[string][]*index{}
		}
		if len(indexes) == maxIndexes {
			h.clearIndexes()
			indexes = nil
		}
		i = len(indexes)
		indexes = append(indexes, &index{key: slices.Clone(key), latest: map[uint64]uint32{}})
		h.indexes[table] = indexes
	}

	x := indexes[i]
	if x.end == 0 {
		h.used = append(h.used, x)
	}
	for row := max(x.end, h.first); row < h.end(); row++ {
		if e := h.at(row); e.layout.name == table {
			x.add(x.keyOf(e), row)
		}
	}
	x.end = h.end()
	return x
}

func (x *index) clear() {
	if len(x.links) > keptRows {
		x.latest, x.links = map[uint64]uint32{}, nil
	}
	clear(x.latest)
	x.links = x.links[:0]
	x.end = 0
}

func (h *history) clearIndexes() {
	for _, x := range h.used {
		x.clear()
	}
	h.used = h.used[:0]
}

// removeBefore removes the rows before first. It clears the indexes once most of the rows in them are gone.
func (h *history) removeBefore(first uint32) {
	if first <= h.first {
		return
	}
	n := min(int(first-h.first), len(h.entries))
	clear(h.entries[:n])
	h.entries = h.entries[n:]
	h.first = first

	links := 0
	for _, x := range h.used {
		links += len(x.links)
	}
	if links > 2*len(h.entries) {
		h.clearIndexes()
	}
}

// truncate removes the rows from end on.
func (h *history) truncate(end uint32) {
	h.first = min(h.first, end)
	if kept := int(end - h.first); kept < len(h.entries) {
		h.entries = slices.Delete(h.entries, kept, len(h.entries))
	}
	h.clearIndexes()
}

func (h *history) reset() {
	if cap(h.entries) > keptRows || h.first > 0 {
		h.entries = nil
	}
	h.truncate(0)
}
