package ledger

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/outboxd/outboxd/source"
)

// alteredReason marks the Unverified exclusion in which the altered rows are stored. Earlier releases refuse a ledger
// with an unknown field, and they keep the rows of such an exclusion too.
const alteredReason = "a published column was updated" // stored and compared, so it must not change

const (
	// maxAltered limits the list of a table's altered rows, because an application may alter every row.
	maxAltered = 1000
	// maxZoneOffset is how far a creation time without a zone can be ahead of UTC.
	maxZoneOffset = 14 * time.Hour
)

// Alter records that rows of a table are altered. A nil id stands for any of the rows that exist now.
//
// An altered row's insert was delivered, so it is no exclusion, and it does not concern a recovery. But Kafka lacks
// what the row holds now, so it must not be purged.
func (l *Ledger) Alter(table string, ids [][]byte) {
	altered := &l.EnsureTable(table).Altered
	latestCreation := time.Now().UTC().Add(maxZoneOffset + time.Hour).Truncate(time.Hour)
	for _, id := range ids {
		altered.Add(id, latestCreation)
		altered.Partial = altered.Partial || id == nil
	}
	limitAltered(altered)
}

// MergeAltered adds the altered rows of other.
func (l *Ledger) MergeAltered(other *Ledger) {
	for name, from := range other.Tables {
		t := l.EnsureTable(name)
		t.Altered = t.Altered.Union(from.Altered)
		limitAltered(&t.Altered)
	}
}

// LookupAltered returns whether a row is, or may be, altered. created is as for Lookup.
func (l *Ledger) LookupAltered(table string, id []byte, created time.Time) source.Membership {
	if t := l.Tables[table]; t != nil {
		return t.Altered.Contains(id, created)
	}
	return source.NotMember
}

func limitAltered(rows *source.RowSet) {
	if rows.Partial || rows.IDs.Size() > maxAltered {
		*rows = boundsOf(rows)
	}
}

func boundsOf(rows *source.RowSet) source.RowSet {
	return source.RowSet{Partial: true, MaxID: rows.MaxID, MaxCreated: rows.MaxCreated}
}

// widenAltered reduces the lists of altered rows to their bounds, and reports whether there were any.
func (l *Ledger) widenAltered() (widened bool) {
	for _, t := range l.Tables {
		if !t.Altered.IDs.IsZero() {
			t.Altered = boundsOf(&t.Altered)
			widened = true
		}
	}
	return widened
}

// MarshalJSON stores the altered rows as an exclusion.
func (t *Table) MarshalJSON() ([]byte, error) {
	type plain Table // without this method
	stored := plain(*t)
	if !t.Altered.Empty() {
		altered := Exclusion{Kind: Unverified, Reason: alteredReason, Rows: t.Altered}
		stored.Exclusions = append(slices.Clip(t.Exclusions), altered)
	}
	return json.Marshal(&stored)
}

// extractAltered reverses MarshalJSON.
func (t *Table) extractAltered() {
	holdsAltered := func(e Exclusion) bool { return e.Kind == Unverified && e.Reason == alteredReason }
	for _, e := range t.Exclusions {
		if holdsAltered(e) {
			t.Altered = t.Altered.Union(e.Rows)
		}
	}
	t.Exclusions = slices.DeleteFunc(t.Exclusions, holdsAltered)
}
