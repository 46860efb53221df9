package tally

import "github.com/outboxd/outboxd/source"

// A Witness is a row that the connector has read and remembers, to notice later that ids have been used again.
//
// The tally recognizes the rows that were read by their integer ids. That fails once a table is emptied and its ids
// start over, because a new row would pass for an old one that was delivered.
//
// Rows 1 to 100 are read, and row 100 is kept as the witness. The table is truncated and receives 120 new rows. The
// ids 1 to 100 look as if they had been read, but row 100 now has other contents, which shows that they were not.
//
// The zero value is no row.
type Witness struct {
	ID      int64
	Content uint64 // a hash of the columns in Columns.Content, which are not expected to change; not 0
	Created int64  // the creation time as parseCreated returns it; 0 if unknown
}

// isSet reports whether w stands for a row.
func (w Witness) isSet() bool { return w.Content != 0 }

// has reports whether w stands for the row with this id.
func (w Witness) has(id int64) bool { return w.isSet() && w.ID == id }

// contentBytes is how much of each value a Witness covers.
const contentBytes = 512

// witnessOf returns r as a Witness. id is the row's integer id, or else the value of its auto-increment column.
func (l *layout) witnessOf(r *source.Row, id int64) Witness {
	var content uint64
	for _, i := range l.content {
		data := r.Values[i].Data
		content = hashBytes(content+uint64(len(data)), data[:min(len(data), contentBytes)])
	}
	// The lowest bit is set because a Content of 0 means no witness.
	return Witness{ID: id, Content: content | 1, Created: l.createdOf(r)}
}

// WitnessOf returns a row as a Witness, or the zero value if its id is not an integer.
func WitnessOf(r *source.Row, columns ColumnsFunc) Witness {
	l := newLayout(r.Table, columns(r.Table))
	if id, ok := parseInteger(l.idOf(r)); ok && l.integerIDs {
		return l.witnessOf(r, id)
	}
	return Witness{}
}

// presence says what a table has under the id of a witness.
type presence int

const (
	absent   presence = iota // no row
	present                  // the witness itself
	replaced                 // another row
)

// presenceIn compares a witness with now, the row that has its id today.
func (w Witness) presenceIn(now Witness) presence {
	// Two rows may well be created in the same second, but hardly in the same fraction of one. Such a precise time
	// identifies the row by itself, even if the application has changed its contents after all.
	hasSamePreciseTime := w.Created%microsPerSecond != 0 && now.Created == w.Created
	// Otherwise the contents decide. But a table that is filled again may get the same contents, at a later time.
	createdLater := w.Created != 0 && now.Created > w.Created
	if hasSamePreciseTime || (now.Content == w.Content && !createdLater) {
		return present
	}
	return replaced
}

// IDsHaveGoneOn reports whether a table lacks its witness, but has a higher id than any that was read. Had the ids started
// over, they would have passed the witness's on their way.
func (c *Census) IDsHaveGoneOn(name string) bool {
	t := c.tables[name]
	return t != nil && t.table != nil && t.witnessPresence == absent && t.highestID > c.tally.HighestID(name)
}
