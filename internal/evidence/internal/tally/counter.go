package tally

import (
	"cmp"

	"github.com/outboxd/outboxd/source"
)

// Counter adds the rows of a stream to a tally. After the rows with the ids 1, 2, 3 and 5, their table has the spans
// 1-3 and 5-5, and row 5 is its witness.
//
// A Counter is not safe for concurrent use.
type Counter struct {
	Tally
	// HoldWitness keeps each table's witness, although rows with higher ids are read. It is set after a part of the log
	// was passed over. The table may have been emptied in that part, and only a witness from before can show that.
	HoldWitness bool

	layouts layouts
	batch   batchIDs // scratch space of idsAreUnused
}

// NewCounter returns a Counter that continues from a copy of t.
func NewCounter(t Tally, columns ColumnsFunc) *Counter {
	return &Counter{Tally: t.Copy(), layouts: layouts{columns: columns}}
}

// Add counts rows of any tables. It does not allocate for each row.
func (c *Counter) Add(rows []source.Row) {
	for len(rows) > 0 {
		n := 1
		for n < len(rows) && rows[n].Table == rows[0].Table {
			n++
		}
		c.addOfOneTable(rows[:n])
		rows = rows[n:]
	}
}

// addOfOneTable counts rows, and makes the one with the highest number their table's witness. A row's number is the
// value of its sequence column if the table has a second tally, and otherwise its id. t.numbered() is that tally, or t.
//
// Of the rows 1 to 1000, each becomes the witness in turn. Hashing the content of each would be wasted, so the witness
// has only its number until the last row is counted.
func (c *Counter) addOfOneTable(rows []source.Row) {
	const notHashedYet = 1 // any Content but 0, which means that there is no witness
	l := c.layouts.of(rows[0].Table)
	t := c.writable(l)
	limit := c.spanLimit()

	var witnessRow *source.Row
	for i := range rows {
		r, hasID := l.rowOf(l.idOf(&rows[i]), l.createdOf(&rows[i]))
		if !hasID { // a census cannot count such a row either
			continue
		}
		sequence := l.sequenceOf(&rows[i]) // 0 if there is none
		t.addToBoth(l, r, sequence, rows[i].Tx.CommitAt.UnixMicro(), limit)

		if number := cmp.Or(sequence, r.key); t.numbered().takesAsWitness(number, c.HoldWitness) {
			t.numbered().witness = Witness{ID: number, Content: notHashedYet}
			witnessRow = &rows[i]
		}
	}

	numbered := t.numbered()
	if witnessRow != nil && numbered.integerIDs { // false if a later row had no number, which discards the second tally
		numbered.witness = l.witnessOf(witnessRow, numbered.witness.ID)
	}
	numbered.reduce(limit) // t needs no reducing if it is not numbered, because it then has only one span
}

// takesAsWitness reports whether the row with this number becomes the witness. hold is Counter.HoldWitness.
func (t *table) takesAsWitness(number int64, hold bool) bool {
	supersedes := number >= t.witness.ID && !hold
	return t.integerIDs && (supersedes || !t.witness.isSet())
}
