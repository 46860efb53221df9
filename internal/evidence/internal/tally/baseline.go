package tally

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/outboxd/outboxd/source"
)

// A Baseline counts the rows that were already in the tables when a partial tally began. It does not show that they
// were read, so it is kept apart from the tally's own counts, and only [Tally.WithBaseline] adds the two.
//
// Say that a table has the rows 1 to 1000 when the tally begins, and 1001 to 1100 are read. Then a schema change
// replaces the table with a copy. By the tally alone, any of the first 1000 rows might have come with the copy and
// bypassed the log. The baseline shows that they were there before.
//
// Its commit times are relative; see makeTimesRelative. A Baseline is immutable, and the zero value has no tables.
type Baseline struct{ tables []*table }

// baselinePrefix marks the names of a baseline's tables, which are stored in the same list as the tally's tables.
const baselinePrefix = "\x00baseline\x00"

// BaselineCounter makes a Baseline. It is not safe for concurrent use.
type BaselineCounter struct {
	tally   Tally
	layouts layouts
	now     time.Time
}

// NewBaselineCounter returns a counter without rows.
func NewBaselineCounter(columns ColumnsFunc) *BaselineCounter {
	return &BaselineCounter{layouts: layouts{columns: columns}, now: time.Now()}
}

// Add counts a row of a table. Rows may come in any order, but each only once.
func (c *BaselineCounter) Add(listed *source.Row) {
	columns := c.layouts.of(listed.Table)
	r, hasUsableID := columns.rowOf(columns.idOf(listed), columns.createdOf(listed))
	if !hasUsableID {
		return
	}
	// A row that is listed from its table usually has only its creation time for a commit time. That may be missing or
	// in the future, but the row has certainly committed by now.
	commit := listed.Tx.CommitAt
	if commit.IsZero() || commit.After(c.now) {
		commit = c.now
	}
	t := c.tally.writable(columns)
	t.add(r, commit.UnixMicro(), rebuildSpans)

	if t.takesAsWitness(r.key, false) {
		t.witness = columns.witnessOf(listed, r.key)
	}
}

// Baseline returns the result. Nothing may be added afterwards.
func (c *BaselineCounter) Baseline() Baseline {
	for _, t := range c.tally.tables {
		t.compact(budget{narrow: c.tally.spanLimit().narrow})
		t.makeTimesRelative()
	}
	return Baseline{c.tally.tables}
}

// makeTimesRelative replaces each commit time with its distance from the newest: 09:00 and 09:05 become -5 minutes and
// 0. The times of a baseline usually come from a column whose zone is only assumed, so they may all be off by hours.
func (t *table) makeTimesRelative() {
	for i := range t.spans {
		t.spans[i].lastCommit -= t.lastCommit
	}
	t.lastCommit = 0
}

// NeedsBaseline reports whether t is partial, has counted nothing yet, and has no baseline.
func (t *Tally) NeedsBaseline() bool {
	return t.Partial && len(t.tables) == 0 && len(t.Baseline.tables) == 0
}

// WithBaseline returns the tally as it would be if the connector had read the baseline's rows too. It ignores the
// baseline of a table whose keys no longer mean the same rows.
func (t *Tally) WithBaseline() Tally {
	joined := t.Copy()
	for _, base := range t.Baseline.tables {
		i := joined.indexOf(base.name)
		if i < 0 {
			joined.tables = append(joined.tables, base)
		} else if both, ok := joined.tables[i].withBaseline(base); ok {
			joined.tables[i] = both
		}
	}
	return joined
}

// withBaseline returns a table that counts the rows of base and then those of t. It reports false if the ids or their
// columns have changed in between.
func (t *table) withBaseline(base *table) (*table, bool) {
	if t.keying != base.keying || t.restarted || base.restarted {
		return nil, false
	}

	both := &table{
		name:          t.name,
		keying:        t.keying,
		lastCommit:    t.lastCommit,
		newestCreated: max(t.newestCreated, base.newestCreated),
		witness:       t.witness,
	}
	if base.witness.ID > t.witness.ID {
		both.witness = base.witness
	}
	both.spans = slices.Concat(base.spans, t.spans)
	// Make the baseline's times absolute, by placing its newest row at t.firstCommit, the first commit that t has
	// counted.
	for i := range base.spans {
		both.spans[i].lastCommit += t.firstCommit
	}

	if idsAreUnique := both.mergeOverlaps(); !idsAreUnique {
		return nil, false
	}
	both.compact(budget{narrow: math.MaxInt}) // no limit on the spans
	return both, true
}

// mergeOverlaps sorts the spans and merges those that overlap. It gives up and returns false if the counts show that
// ids were used again, as when 10 rows from 1 to 10 and 3 rows from 4 to 6 make 13 rows with 10 ids.
func (t *table) mergeOverlaps() (idsAreUnique bool) {
	slices.SortFunc(t.spans, func(a, b span) int { return cmp.Compare(a.low, b.low) })
	for i := 0; i+1 < len(t.spans); {
		if t.spans[i].high < t.spans[i+1].low {
			i++
			continue
		}
		t.merge(i, i+1) // i stays, because the merged span may overlap the next one too
		merged := t.spans[i]
		moreRowsThanIDs := t.integerIDs && merged.count > merged.high-merged.low+1
		if moreRowsThanIDs {
			return false
		}
	}
	return true
}
