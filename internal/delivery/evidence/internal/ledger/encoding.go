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
	// maxExclusions limits a table's exclusions. It must not be below the number of classes that mergeOldest distinguishes.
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
	return l, nil
}

// Encode returns the text for checkpoint.Checkpoint.Ledger. To stay within MaxBytes it may first merge exclusions and
// reduce them to their bounds. Every row that was excluded stays excluded.
func (l *Ledger) Encode() string { return l.fit(MaxBytes) }

// EncodeFor is Encode, but also respects the limit of a store that is a checkpoint.LedgerLimiter.
func (l *Ledger) EncodeFor(store checkpoint.Store) string {
	if s, ok := store.(checkpoint.LedgerLimiter); ok {
		return l.fit(min(MaxBytes, cmp.Or(s.LedgerLimit(), MaxBytes)))
	}
	return l.Encode()
}

// fit returns the encoded ledger, which it first reduces to limit bytes if that is possible.
func (l *Ledger) fit(limit int) string {
	if len(l.Tables) == 0 {
		return ""
	}
	for _, t := range l.Tables {
		for i := range t.Exclusions {
			// JSON cannot represent every time that a database can. Without the bound the set is only larger.
			created := &t.Exclusions[i].Rows.MaxCreated
			*created = created.UTC()
			if created.Year() < 0 || created.Year() > 9999 {
				*created = time.Time{}
			}
		}
		for len(t.Exclusions) > maxExclusions && t.mergeOldest() {
		}
	}
	text := marshal(l)
	for len(text) > limit && (l.widen(len(text)-limit) || l.mergeAll()) {
		text = marshal(l)
	}
	return string(text)
}

func marshal(v any) []byte {
	text, _ := json.Marshal(v) // cannot fail for strings, numbers and times within range
	return text
}

// widen reduces the largest sets to their bounds until about excess bytes are saved. It reports whether it changed any.
func (l *Ledger) widen(excess int) bool {
	type candidate struct {
		rows          *source.RowSet
		bytes, weight int
	}
	var candidates []candidate
	for _, name := range slices.Sorted(maps.Keys(l.Tables)) {
		for i := range l.Tables[name].Exclusions {
			rows := &l.Tables[name].Exclusions[i].Rows
			if rows.IDs.IsZero() && rows.Except.IsZero() {
				continue
			}
			size := len(marshal(source.RowSet{IDs: rows.IDs, Except: rows.Except}))
			c := candidate{rows, size, size}
			if hasBound(rows) { // a set without one would apply to future rows too, until it is sealed
				c.weight *= 4
			}
			candidates = append(candidates, c)
		}
	}
	slices.SortStableFunc(candidates, func(a, b candidate) int { return b.weight - a.weight })
	for _, c := range candidates {
		*c.rows = source.RowSet{Partial: true, MaxID: c.rows.MaxID, MaxCreated: c.rows.MaxCreated}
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

// mergeOldest merges the oldest two exclusions that mean the same and are equally precise. It reports whether it found any.
func (t *Table) mergeOldest() bool {
	for j := range t.Exclusions {
		later := &t.Exclusions[j]
		for i, e := range t.Exclusions[:j] {
			sameCause := e.isUnlogged() == later.isUnlogged() && e.isChild() == later.isChild()
			sameMeaning := e.Kind == later.Kind && e.Accepted == later.Accepted && sameCause
			if sameMeaning && e.Rows.Partial == later.Rows.Partial {
				later.Rows, later.Reason = later.Rows.Union(e.Rows), cmp.Or(later.Reason, e.Reason)
				t.Exclusions = slices.Delete(t.Exclusions, i, i+1)
				return true
			}
		}
	}
	return false
}
