package tally

import (
	"slices"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// CandidateTraits returns the name of a candidate's table, and the candidate's creation time in the form that the tally
// uses. The other methods take both as arguments. It reports false if the row cannot be compared with the tally.
func (c *Census) CandidateTraits(table *source.Table, row *database.Candidate) (name string, traits Traits, ok bool) {
	l := c.layouts.of(table)
	t := c.ensureTable(l)
	switch {
	case t.table == nil: // the table has no id column, or was counted by other columns
		return l.name, Traits{}, false
	case row.Created.IsZero():
		return l.name, Traits{}, true
	case !l.createdIsNumber: // the column has a date and time type
		return l.name, Traits{Created: createdOfTime(row.Created)}, true
	}

	// The column holds a Unix time as a number, so the candidate's time must be converted back to that number. The unit
	// is inferred from the newest value that was read.
	unit := unitOf(t.newestCreated)
	unitUnknown := t.newestCreated == 0
	tooPrecise := unit == time.Nanosecond // a candidate's time has only microseconds
	if unitUnknown || tooPrecise {
		idIsKey := t.integerIDs // then the comparison can do without the time
		return l.name, Traits{}, idIsKey
	}
	return l.name, Traits{Created: row.Created.UnixNano() / int64(unit)}, true
}

// CandidateKey is Key for a candidate.
func (c *Census) CandidateKey(table *source.Table, row *database.Candidate) (key int64, ok bool) {
	name, traits, ok := c.CandidateTraits(table, row)
	if !ok {
		return 0, false
	}
	return c.Key(name, row.ID, traits)
}

// AddCandidate counts a candidate as one of the rows that its table has now.
func (c *Census) AddCandidate(table *source.Table, row *database.Candidate, standing Standing) {
	if name, traits, ok := c.CandidateTraits(table, row); ok {
		t := c.tables[name]
		if r, ok := t.rowOf(row.ID, traits); ok {
			c.count(t, r, traits, standing)
		}
		// Add would also compare the row's contents, to notice ids that were used again (see Witness). A candidate has
		// no contents, so assume that none were.
		t.witnessPresence = present
	}
}

// NeedsCount reports whether the rows of its span, or else of the table, must be added to the census to tell whether
// a row was read.
func (c *Census) NeedsCount(name string, id []byte, traits Traits) bool {
	t, r, ok := c.locate(name, id, traits)
	if !ok {
		return false
	}
	if i, inside := t.search(r.key); inside {
		return !t.spans[i].exact
	}
	// The key is in no span. An id does not change, so a count would add nothing. But a creation time may have been
	// updated since the row was read, and a count of the whole table can still show that it was read.
	return !t.integerIDs
}

// IsUpToLastSpan reports whether a row's key is at most the highest key that the tally has counted.
func (c *Census) IsUpToLastSpan(name string, id []byte, traits Traits) bool {
	t, r, ok := c.locate(name, id, traits)
	if !ok || len(t.spans) == 0 {
		return false
	}
	return r.key <= t.highestKey()
}

// A Run has the keys of adjacent spans, from Low to High.
type Run struct{ Low, High int64 }

// RunsOf returns, in order, the spans that hold some keys. It adds the spans that follow as long as all together have
// at most fill rows. ok is false if a key is in no span.
func (c *Census) RunsOf(name string, keys []int64, fill int64) (runs []Run, ok bool) {
	t := c.tables[name]
	chosen := make([]bool, len(t.spans))
	var rows int64
	next := 0
	for _, key := range keys {
		i, inside := t.search(key)
		if !inside {
			return nil, false
		}
		if !chosen[i] {
			chosen[i] = true
			rows += t.spans[i].count
			next = max(next, i+1)
		}
	}
	for ; next < len(t.spans) && rows+t.spans[next].count <= fill; next++ {
		chosen[next] = true
		rows += t.spans[next].count
	}

	for i, s := range t.spans {
		switch {
		case !chosen[i]:
		case i > 0 && chosen[i-1]:
			runs[len(runs)-1].High = s.high
		default:
			runs = append(runs, Run{Low: s.low, High: s.high})
		}
	}
	return runs, true
}

// IsInRuns reports whether a row's key is in one of the spans that make up runs.
func (c *Census) IsInRuns(name string, id []byte, traits Traits, runs []Run) bool {
	t, r, ok := c.locate(name, id, traits)
	if !ok {
		return false
	}
	_, inside := t.search(r.key)
	return inside && slices.ContainsFunc(runs, func(run Run) bool { return run.Low <= r.key && r.key <= run.High })
}

// ValuesOf returns the column that supplies a table's keys, and its values at the ends of a run. ok is false if the
// run is no range of that column, as when it includes the rows without a creation time, whose key is 0.
func (c *Census) ValuesOf(name string, run Run) (column, first, last string, ok bool) {
	t := c.tables[name]
	switch {
	case t.integerIDs:
		return t.idColumn, strconv.FormatInt(run.Low, 10), strconv.FormatInt(run.High, 10), true
	case run.Low <= 0:
		return "", "", "", false
	case t.layout.createdIsNumber:
		return t.createdColumn, strconv.FormatInt(run.Low, 10), strconv.FormatInt(run.High, 10), true
	}
	const layout = time.DateTime + ".999999"
	low, high := t.layout.timeOf(run.Low), t.layout.timeOf(run.High)
	areDates := createdOfTime(low) == run.Low && createdOfTime(high) == run.High // MySQL can store February 31
	return t.createdColumn, low.Format(layout), high.Format(layout), areDates
}

// HasSurplus reports whether some span of a table has rows that the tally does not explain.
func (c *Census) HasSurplus(name string) bool {
	t := c.tables[name]
	return slices.ContainsFunc(t.groups, func(g group) bool { return t.hasSurplus(&g) })
}

// BeforeSurplus returns the part of runs that precedes a table's first span with a surplus.
func (c *Census) BeforeSurplus(name string, runs []Run) (before []Run) {
	t := c.tables[name]
	for i := range t.groups {
		if !t.hasSurplus(&t.groups[i]) {
			continue
		}
		end := t.spans[i].low
		for _, run := range runs {
			if run.Low < end {
				before = append(before, Run{Low: run.Low, High: min(run.High, end-1)})
			}
		}
		return before
	}
	return runs
}

// hasSurplus is HasSurplus for one span.
func (t *tableCensus) hasSurplus(g *group) bool {
	if g.read.exact || g.matches() {
		return false
	}
	return t.explainMismatch(g) == Surplus
}

// FindCandidate looks for signs that a candidate was never read, as when it was inserted with logging turned off. Such
// a row must not be purged or marked. Only its id and creation time are known. Take the candidate 7, in the span of the
// ids 1 to 100:
//
//	read  in the table  conclusion
//	100   not counted   the span is exact: every id in it was read, so no count is needed (NeedsCount)
//	90    91            the span has a surplus: some row in it was not read, and that may be row 7
//	90    60            rows were deleted, so the counts prove nothing
//
// It returns what the census shows once the rows of the candidate's span, or all rows, have been added:
//
//   - Read: the keys are creation times, and the table has exactly the rows that were read.
//   - NeverRead: the candidate's span has a surplus, and the candidate is known to be part of it.
//   - Surplus: the span has a surplus, and it is unknown which rows make it up.
//   - Inconclusive: anything else.
//
// It can tell less than Find, which also uses the order in which the rows were added (Traits.Ordinal).
func (c *Census) FindCandidate(name string, id []byte, traits Traits) Finding {
	t, r, ok := c.locate(name, id, traits)
	if !ok {
		return Inconclusive
	}
	keysAreTimes := !t.integerIDs
	if keysAreTimes && t.whole.matches() {
		return Read
	}
	i, inside := t.search(r.key)
	if !inside || !t.hasSurplus(&t.groups[i]) {
		return Inconclusive
	}
	// A row that was read before the spans began is missing from their counts, and only looks like a surplus.
	if t.floorMayRise() || t.mayPredateRestart(r.key) {
		return Inconclusive
	}

	// A span also has the sum of the hashes of the rows that were read. If it is small, a search finds the rows that
	// add up to that sum.
	read, known := t.groups[i].findInSubset(r)
	switch {
	case !known:
		return Surplus
	case !read:
		return NeverRead
	}
	return Inconclusive
}
