package tally

import (
	"maps"
	"slices"
	"time"
)

// Rebuilder makes the tally for a recovery's new position, which the old tally does not describe, from rows that were
// added to a Census. If a recovery has accounted for the rows 1 to 100, the new tally says that those were read. It is
// not safe for concurrent use.
type Rebuilder struct {
	census *Census
	tally  Tally
	now    int64 // serves as the commit time of every row
}

// Rebuild returns a Rebuilder without rows.
func (c *Census) Rebuild() *Rebuilder {
	// All rows get the same commit time, as if one transaction had written them. MariaDB's commit times are whole
	// seconds, so table.mayBeNew assumes that such a time may stand for several transactions. An odd number of
	// microseconds avoids that.
	now := time.Now().UnixMicro() | 1
	return &Rebuilder{census: c, tally: Tally{LeftOut: c.tally.LeftOut}, now: now}
}

// Add counts a row of the named table as read. Rows may come in any order, but each only once.
func (b *Rebuilder) Add(name string, id []byte, traits Traits) {
	t := b.census.tables[name]
	if t == nil || t.layout.id < 0 { // the census has not seen the table, or the table has no id column
		return
	}
	if r, ok := t.layout.rowOf(id, traits.Created); ok {
		b.tally.writable(t.layout).addToBoth(t.layout, r, traits.Sequence, b.now, rebuildSpans)
	}
}

// Tally returns the result. Nothing may be added afterwards.
func (b *Rebuilder) Tally() Tally {
	for _, name := range slices.Sorted(maps.Keys(b.census.tables)) {
		b.carryErased(b.census.tables[name])
	}
	for _, t := range b.tally.tables {
		b.chooseWitness(t)
		if t.bySequence != nil { // a second tally of the same rows, by their auto-increment column
			t.bySequence.compact(b.tally.spanLimit())
		}
		t.compact(b.tally.spanLimit())
	}
	return b.tally
}

// chooseWitness makes the row with the highest integer id or auto-increment number the witness of t.
func (b *Rebuilder) chooseWitness(t *table) {
	numbered := t.numbered()
	census := b.census.tables[t.name]
	if census.highest.Table != nil && numbered.integerIDs {
		numbered.witness = census.layout.witnessOf(&census.highest, census.highestID)
	}
}
