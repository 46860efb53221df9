package ledger

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/source"
)

const (
	// MaxBytes limits the encoded ledger. It is exceeded only if hundreds of tables each have exclusions.
	MaxBytes = 256 << 10
	// maxExclusions limits a table's exclusions. Those that differ in meaning or precision cannot be merged, so the
	// limit must leave room for one of each; see mergeOldest.
	maxExclusions = 32
)

// Parse decodes checkpoint.Checkpoint.Ledger, which may be empty. An unknown field is an error, because it could be
// an exclusion.
func Parse(text string) (*Ledger, error) {
	l := &Ledger{}
	if text == "" {
		return l, nil
	}
	d := json.NewDecoder(strings.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(l); err != nil {
		return nil, fmt.Errorf("parse the checkpoint's ledger: %w", err)
	}
	maps.DeleteFunc(l.Tables, func(_ string, t *Table) bool { return t == nil })
	l.unpack()
	return l, nil
}

// EncodeFor returns the JSON for checkpoint.Checkpoint.Ledger. store may be nil.
//
// A checkpoint has limited room, so a ledger that exceeds MaxBytes, or the limit of a store that is a
// checkpoint.Store.LedgerLimit, first gives up precision, in two ways:
//
//   - Widening replaces a list of ids, such as 3, 7 and 90, with its bound: every id up to 90.
//   - Merging joins two exclusions that mean the same into one.
//
// Either may exclude further rows, which is safe. No row ever leaves an exclusion.
func (l *Ledger) EncodeFor(store checkpoint.Store) string {
	if store != nil {
		return l.shrinkAndEncode(min(MaxBytes, cmp.Or(store.LedgerLimit(), MaxBytes)))
	}
	return l.shrinkAndEncode(MaxBytes)
}

// shrinkAndEncode returns the encoded ledger, which it first reduces to limit bytes if that is possible.
func (l *Ledger) shrinkAndEncode(limit int) string {
	if len(l.Tables) == 0 {
		return ""
	}
	for _, t := range l.Tables {
		t.normalizeTimes()
		for len(t.Exclusions) > maxExclusions {
			if !t.mergeOldest() {
				break
			}
		}
	}

	text := JSON(l.stored())
	for len(text) > limit {
		reduced := l.widenAltered()
		if !reduced {
			reduced = l.shrinkPeriods()
		}
		if !reduced {
			reduced = l.widen(len(text) - limit)
		}
		if !reduced {
			reduced = l.mergeAll()
		}
		if !reduced {
			break
		}
		text = JSON(l.stored())
	}
	return text
}

// IsStorable reports whether a time is within the years 0 to 9999. A database allows others, but json.Marshal does not.
func IsStorable(t time.Time) bool { return 0 <= t.Year() && t.Year() <= 9999 }

// normalizeTimes converts the time bounds to UTC, and removes those that cannot be stored. That is safe, because a set
// without its bound only excludes more rows.
func (t *Table) normalizeTimes() {
	normalize := func(rows *source.RowSet) {
		rows.MaxCreated = rows.MaxCreated.UTC()
		if !IsStorable(rows.MaxCreated) {
			rows.MaxCreated = time.Time{}
		}
	}
	normalize(&t.Altered)
	for i := range t.Exclusions {
		normalize(&t.Exclusions[i].Rows)
	}
	for i := range t.Periods {
		normalize(&t.Periods[i].Rows)
	}
}

// JSON encodes strings, numbers and times, which cannot fail if the times are storable; see IsStorable.
func JSON(v any) string {
	text, _ := json.Marshal(v)
	return string(text)
}

// widen reduces the largest sets to their bounds until about excess bytes are saved. It reports whether it changed any.
func (l *Ledger) widen(excess int) bool {
	type candidate struct {
		rows   *source.RowSet
		bytes  int // that widening saves
		weight int // the heaviest set is widened first
	}
	var candidates []candidate
	for _, name := range slices.Sorted(maps.Keys(l.Tables)) {
		for i := range l.Tables[name].Exclusions {
			rows := &l.Tables[name].Exclusions[i].Rows
			if rows.IDs.IsZero() && rows.Except.IsZero() {
				continue
			}
			size := len(JSON(source.RowSet{IDs: rows.IDs, Except: rows.Except}))
			c := candidate{rows: rows, bytes: size, weight: size}
			// Prefer a set that has a highest id or creation time. Without either, the widened set would be the whole
			// table, future rows included, until it is sealed.
			if HasBound(rows) {
				c.weight *= 4
			}
			candidates = append(candidates, c)
		}
	}

	slices.SortStableFunc(candidates, func(a, b candidate) int { return b.weight - a.weight })
	for _, c := range candidates {
		*c.rows = BoundsOf(c.rows)
		excess -= c.bytes
		if excess <= 0 {
			break
		}
	}
	return len(candidates) > 0
}

// mergeAll merges whatever can be merged, and reports whether there was anything.
func (l *Ledger) mergeAll() (merged bool) {
	for _, t := range l.Tables {
		for t.mergeOldest() {
			merged = true
		}
	}
	return merged
}

// meansSameAs reports whether two exclusions give their rows the same status. Ledger.Unpublished also tells apart the
// rows that bypassed the log and those of child tables, so a merge must not mix these with others.
func (e Exclusion) meansSameAs(other Exclusion) bool {
	if e.Kind != other.Kind || e.Accepted != other.Accepted {
		return false
	}
	return e.isConfirmedBypass() == other.isConfirmedBypass() && e.isChild() == other.isChild()
}

// mergeOldest merges the oldest two exclusions that mean the same and are equally precise: both list all of their rows,
// or neither does. It reports whether it found such a pair.
func (t *Table) mergeOldest() bool {
	for j := range t.Exclusions {
		later := &t.Exclusions[j]
		for i, e := range t.Exclusions[:j] {
			if e.meansSameAs(*later) && e.Rows.Partial == later.Rows.Partial {
				later.Rows = later.Rows.Union(e.Rows)
				later.Reason = cmp.Or(later.Reason, e.Reason)
				t.Exclusions = slices.Delete(t.Exclusions, i, i+1)
				return true
			}
		}
	}
	return false
}
