package amend

import (
	"hash/maphash"
	"slices"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

const (
	// maxWords limits a history to 16 MiB, which is about 170,000 rows of seven columns.
	maxWords   = 2 << 20
	entryWords = 5 // the size of an entry without its hashes
	// keptRows is how many rows' memory a history keeps for the next transaction.
	keptRows = 1000
)

// history has the current state of a transaction's rows, and finds a row by its key.
type history struct {
	first   uint32 // the Row.Index of entries[0]; the rows before it are forgotten
	entries []entry
	hashes  slab[uint64]
	indexes map[string]*index // by table
	used    []*index          // those that are not empty
}

// entry is a row as its table has it now.
type entry struct {
	layout  *layout
	hashes  []uint64 // by column
	twin    uint32   // one more than the Row.Index of the previous row with the same key, or 0
	payload payloadState
}

// index finds the rows of one table. It is built when an update needs it.
type index struct {
	key    []string          // the columns
	latest map[uint64]uint32 // by the hash of a key, one more than the Row.Index of its last row
	end    uint32            // it has the rows before this one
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

// take finds the last row that before identifies, and removes it from its index. The caller puts it back once it has
// updated it, since that may change its key. An earlier row with the same key was deleted, or is a twin in a table
// without a primary key.
func (h *history) take(l *layout, before []source.Value) (row uint32, found bool) {
	var key uint64
	names := l.keyNames[:0]
	for i, v := range before {
		if l.identifies(i, before) {
			key = combine(key, hash(v))
			names = append(names, l.table.Columns[i].Name)
		}
	}
	l.keyNames = names
	if len(names) == 0 {
		return 0, false
	}

	x := h.indexOf(l, names)
	next := x.latest[key]
	if next == 0 {
		return 0, false
	}
	if twin := h.at(next - 1).twin; twin > 0 {
		x.latest[key] = twin
	} else {
		delete(x.latest, key)
	}
	return next - 1, true
}

// put enters a row in the index that take has used.
func (h *history) put(l *layout, row uint32) {
	x, e := h.indexes[l.name], h.at(row)
	var key uint64
	for _, name := range x.key {
		column := e.layout.table.Column(name)
		if column < 0 { // it was added after the insert
			return
		}
		key = combine(key, e.hashes[column])
	}
	e.twin = x.latest[key]
	x.latest[key] = row + 1
}

// indexOf returns a table's index by the named columns, with every row in it.
func (h *history) indexOf(l *layout, key []string) *index {
	x := h.indexes[l.name]
	if x == nil {
		if h.indexes == nil {
			h.indexes = map[string]*index{}
		}
		x = &index{latest: map[uint64]uint32{}}
		h.indexes[l.name] = x
	}
	if x.end == 0 {
		h.used = append(h.used, x)
	}
	if !slices.Equal(x.key, key) {
		x.clear()
		x.key = slices.Clone(key)
	}
	for row := max(x.end, h.first); row < h.end(); row++ {
		if h.at(row).layout.name == l.name {
			h.put(l, row)
		}
	}
	x.end = h.end()
	return x
}

func (x *index) clear() {
	if len(x.latest) > keptRows {
		x.latest = map[uint64]uint32{}
	}
	clear(x.latest)
	x.end = 0
}

func (h *history) clearIndexes() {
	for _, x := range h.used {
		x.clear()
	}
	h.used = h.used[:0]
}

// limit forgets the older half of the rows before left, if the history has grown too large.
func (h *history) limit(left uint32) {
	if len(h.entries)*(entryWords+len(h.at(left-1).hashes)) <= maxWords {
		return
	}
	n := (left - h.first) / 2
	h.entries = slices.Delete(h.entries, 0, int(n))
	h.first += n
	h.clearIndexes()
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
	if cap(h.entries) > keptRows {
		h.entries = nil
	}
	h.truncate(0)
}
