package tally

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/outboxd/outboxd/source"
)

// An Erasure has rows of one table that outboxd was about to delete on request. A census deducts those that the table
// lacks. The JSON form is stored.
//
// Say that the rows 1 to 100 were read, and that an erasure of 40, 41 and 42 was interrupted after the first two. The
// span then expects 98 rows. If it has 97, something else has deleted one.
type Erasure struct {
	At time.Time `json:"at"`
	// Rows has the differences between the sorted keys, as varints. Unless the keys are the ids, each is followed by the
	// hash of the id.
	Rows       []byte `json:"rows"`
	IntegerIDs bool   `json:"integer_ids,omitempty"`

	// These describe the table's other rows at that time, if it had few. Sole means that it had none, and Others is the
	// latest of their creation times, or zero.
	Sole   bool      `json:"sole,omitempty"`
	Others time.Time `json:"others,omitzero"`
}

// NewErasure returns the erasure of some rows of one table. It omits those that a tally cannot count.
func NewErasure(erased []*source.Row, columns ColumnsFunc, at time.Time) Erasure {
	e := Erasure{At: at}
	known := layouts{columns: columns}
	var rows []row
	for _, listed := range erased {
		l := known.of(listed.Table)
		e.IntegerIDs = l.integerIDs
		if r, ok := l.rowOf(l.idOf(listed), l.createdOf(listed)); ok {
			r.key = cmp.Or(r.key, l.sequenceOf(listed))
			rows = append(rows, r)
		}
	}
	slices.SortFunc(rows, func(a, b row) int { return cmp.Compare(a.key, b.key) })

	var previous int64
	for _, r := range rows {
		e.Rows, previous = binary.AppendVarint(e.Rows, r.key-previous), r.key
		if !e.IntegerIDs {
			e.Rows = binary.BigEndian.AppendUint64(e.Rows, r.hash)
		}
	}
	return e
}

// decode returns the rows up to any damage. The others then count as deleted by the application, which is the safe side.
func (e *Erasure) decode() (rows []row) {
	var key int64
	for rest := e.Rows; len(rest) > 0; {
		step, n := binary.Varint(rest)
		if n <= 0 || (!e.IntegerIDs && len(rest) < n+8) {
			break
		}
		key, rest = key+step, rest[n:]
		r := integerRow(key, 0)
		if !e.IntegerIDs {
			r.hash, rest = binary.BigEndian.Uint64(rest), rest[8:]
		}
		rows = append(rows, r)
	}
	return rows
}

// erasures is what a census knows about the erased rows of one table.
type erasures struct {
	last Erasure
	// absent has, by identity, those that lie in a span and have not been added.
	absent map[uint64]row
	// anyPresent means that one of them has been added, because its erasure did not finish or its number was used again.
	anyPresent bool
}

// AddErasure states that rows of a table were erased. Call it before adding tables or rows, the oldest erasure first.
func (c *Census) AddErasure(name string, e Erasure) {
	c.erasures[name] = append(c.erasures[name], e)
	for _, r := range e.decode() {
		c.erasedIDs[r.hash] = true
	}
}

// WasErased reports whether an erased row of any table had an id.
func (c *Census) WasErased(id []byte) bool {
	n, isInteger := parseInteger(id)
	return c.erasedIDs[hashBytes(0, id)] || (isInteger && c.erasedIDs[integerRow(n, 0).hash])
}

// identity returns what a row shares only with one that takes its place in the tally: its number, or else the hash of its id.
func (t *tableCensus) identity(r row) uint64 {
	if t.integerIDs {
		return uint64(r.key)
	}
	return r.hash
}

// expectErased makes the groups expect the absence of an erasure's rows.
func (t *tableCensus) expectErased(e Erasure) {
	if e.IntegerIDs != t.layout.integerIDs {
		return
	}
	t.erased.last = e
	for _, r := range e.decode() {
		if !t.hasKeys() {
			r.key = 0
		}
		i, inside := t.search(r.key)
		if _, repeated := t.erased.absent[t.identity(r)]; repeated || !inside {
			continue
		}
		t.erased.absent[t.identity(r)] = r
		t.groups[i].erased.include(r, 0)
		t.whole.erased.include(r, 0)
	}
}

// notePresent undoes expectErased for a row that the table has.
func (t *tableCensus) notePresent(present row) {
	r, isExpected := t.erased.absent[t.identity(present)]
	if !isExpected {
		return
	}
	delete(t.erased.absent, t.identity(r))
	t.erased.anyPresent = true
	i, _ := t.search(r.key)
	for _, erased := range []*span{&t.groups[i].erased, &t.whole.erased} {
		erased.count--
		erased.sum -= r.hash
	}
}

// between counts the absent rows with keys from low to high.
func (e *erasures) between(low, high int64) (rows int64) {
	for _, r := range e.absent {
		if low <= r.key && r.key <= high {
			rows++
		}
	}
	return rows
}

// newestIsErased reports whether the table lacks the row with the highest key because that was erased.
func (t *tableCensus) newestIsErased() bool {
	return len(t.erased.absent) > 0 && t.hasKeys() && t.erased.between(t.highestKey(), t.highestKey()) > 0
}

// carryErased counts the erased rows of a table in the new tally too. An erasure outlasts a recovery, and would otherwise
// be deducted from spans that never had its rows, where it would hide as many other deletions.
//
// That holds after a restore too, because the counter of the ids must then be raised above the published ones. A sequence
// column's counter need not be, so the numbers that it is about to give out again are left out.
func (b *Rebuilder) carryErased(t *tableCensus) {
	if len(t.erased.absent) == 0 {
		return
	}
	rebuilt := b.tally.writable(t.layout)
	numbersRepeat := t.keysAreSequence && t.idsMayBeReused()
	for _, identity := range slices.Sorted(maps.Keys(t.erased.absent)) {
		r, sequence := t.erased.absent[identity], int64(0)
		if numbersRepeat && r.key > t.highestID {
			continue
		}
		if !t.layout.hasKeys() {
			r.key, sequence = 0, r.key
		}
		rebuilt.addToBoth(t.layout, r, sequence, b.now, rebuildSpans)
	}
}
