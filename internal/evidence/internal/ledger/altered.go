package ledger

import (
	"time"

	"github.com/outboxd/outboxd/source"
)

// maxAltered limits the list of a table's altered rows, because an application may alter every row.
const maxAltered = 1000

// Alter records that rows of a table were updated. A nil id stands for any row, until BoundAltered is called.
//
// An altered row's insert was delivered, so it is no exclusion, and it does not concern a recovery. But Kafka lacks
// what the row holds now, so it must not be purged.
func (l *Ledger) Alter(table string, ids [][]byte) {
	altered := &l.EnsureTable(table).Altered
	for _, id := range ids {
		switch {
		case id == nil, altered.IDs.Size() >= source.MaxRowSetSize:
			*altered = unknownRows()
		case altered.Partial: // the bounds stay, so that one more update puts no other row in doubt
			altered.IDs.Add(id)
		default:
			altered.Add(id, time.Time{})
		}
	}
}

// BoundAltered replaces each list of altered rows that is too long or incomplete with a doubt about the rows that have
// been read, whose bounds read returns. It reports whether that has changed anything.
func (l *Ledger) BoundAltered(read func(table string) source.RowSet) (changed bool) {
	for name, t := range l.Tables {
		altered := &t.Altered
		if !altered.Unbounded() && altered.IDs.Size() <= maxAltered {
			continue
		}
		bounds := read(name)
		if !altered.Partial && altered.MaxID != nil { // the highest id that was altered
			bounds.MaxID = altered.MaxID
		}
		changed = changed || !bounds.Unbounded() || !altered.IDs.IsZero()
		*altered = bounds
	}
	return changed
}

// MergeAltered adds the altered rows of other.
func (l *Ledger) MergeAltered(other *Ledger) {
	for name, from := range other.Tables {
		t := l.EnsureTable(name)
		t.Altered = t.Altered.Union(from.Altered)
	}
}

// LookupAltered returns whether a row is, or may be, altered. created is as for Lookup.
func (l *Ledger) LookupAltered(table string, id []byte, created time.Time) source.Membership {
	if t := l.Tables[table]; t != nil {
		return t.Altered.Contains(id, created)
	}
	return source.NotMember
}

// BoundsOf returns a set that has only the bounds of another.
func BoundsOf(rows *source.RowSet) source.RowSet {
	return source.RowSet{Partial: true, MaxID: rows.MaxID, MaxCreated: rows.MaxCreated}
}

// widenAltered gives up the lists of altered rows, and reports whether there were any.
func (l *Ledger) widenAltered() (widened bool) {
	for _, t := range l.Tables {
		if !t.Altered.IDs.IsZero() {
			t.Altered = unknownRows()
			widened = true
		}
	}
	return widened
}
