package tally

import (
	"math"
	"slices"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

const (
	// These limit a table's spans, and totalSpans those of all tables, because the tally is part of every save. They are
	// judgements. Beyond them spans are merged, and a census then tells less exactly which rows were read.
	narrowSpans = 32
	wideSpans   = 96
	totalSpans  = 512
	// wideRows is the number of rows above which a span is wide.
	wideRows = 16_000
)

// A budget says how many spans of each kind a table may have.
//
// The narrow spans have the newest rows, among which a late commit is likely to fall. The wide ones have the others,
// in about equal parts. Purging works through each of them in turn, and a recovery must then compare its rows with
// Kafka, so none should be much wider than the others.
type budget struct {
	narrow int
	wide   int // if it is 0, every span counts as narrow
}

// rebuildSpans is the budget for rows that come in any order. They make many spans that later rows join up, and the
// usual budget would merge those too early.
var rebuildSpans = budget{narrow: 1024}

// spanLimit returns each table's share of totalSpans.
func (t *Tally) spanLimit() budget {
	share := max(2, totalSpans/max(1, len(t.tables)))
	if share < 2*narrowSpans { // a few wide spans would only take detail from the narrow ones
		return budget{narrow: min(share, narrowSpans)}
	}
	return budget{narrow: narrowSpans, wide: min(share-narrowSpans, wideSpans)}
}

func (b budget) isWide(s *span) bool { return b.wide > 0 && s.count > wideRows }

// reduce merges neighbors until the table is within its budget.
func (t *table) reduce(limit budget) {
	if len(t.spans) <= limit.narrow && (limit.wide == 0 || len(t.spans) <= limit.wide) {
		return
	}
	t.reduceNarrow(limit)
	t.reduceWide(limit)
}

// reduceNarrow merges the pairs that are narrowest for their distance from the highest key.
//
// If the highest key is 1000, a pair that covers 1 to 100 (width 99 at distance 901) is merged before one that covers
// 980 to 990 (width 10 at distance 11).
func (t *table) reduceNarrow(limit budget) {
	narrow := func(i int) int {
		if limit.isWide(&t.spans[i]) {
			return 0
		}
		return 1
	}
	excess, first := -limit.narrow, 0 // no pair before first has a narrow span
	for i := len(t.spans) - 1; i >= 0; i-- {
		if narrow(i) > 0 {
			excess++
			first = max(0, i-1)
		}
	}
	if excess <= 0 {
		return
	}

	top := float64(t.highestKey())
	ratioOf := func(i int) float64 {
		if narrow(i)+narrow(i+1) == 0 {
			return math.Inf(1)
		}
		high := float64(t.spans[i+1].high)
		return (high - float64(t.spans[i].low)) / (top - high + 1)
	}
	ratios := make([]float64, 0, 2*narrowSpans+wideSpans) // by pair, from first on; the capacity spares an allocation
	for i := first; i+1 < len(t.spans); i++ {
		ratios = append(ratios, ratioOf(i))
	}
	for excess > 0 {
		best, least := 0, ratios[0]
		for j, ratio := range ratios {
			if ratio < least {
				best, least = j, ratio
			}
		}
		i := first + best
		excess -= narrow(i) + narrow(i+1)
		t.merge(i, i+1)
		excess += narrow(i)

		ratios = slices.Delete(ratios, best, best+1)
		for j := max(0, best-1); j <= best && j < len(ratios); j++ {
			ratios[j] = ratioOf(first + j)
		}
	}
}

// reduceWide merges the consecutive wide spans that have the fewest rows, together with any narrow ones between them.
func (t *table) reduceWide(limit budget) {
	for limit.wide > 0 && len(t.spans) > limit.wide {
		var wide, from, to int
		previous, fewest := -1, int64(math.MaxInt64)
		for i := range t.spans {
			if !limit.isWide(&t.spans[i]) {
				continue
			}
			if wide++; previous >= 0 && t.spans[previous].count+t.spans[i].count < fewest {
				from, to, fewest = previous, i, t.spans[previous].count+t.spans[i].count
			}
			previous = i
		}
		if wide <= limit.wide {
			return
		}
		t.merge(from, to)
	}
}

// MergePurged merges the wide spans that purging has passed, which leaves the budget to the rows that exist. Those are
// the spans between two of a table's rows. If after is nil, they begin with the first span.
func (c *Counter) MergePurged(table *source.Table, after, before *database.Candidate) {
	census := NewCensus(c.Tally, c.layouts.columns)
	high, ok := census.CandidateKey(table, before)
	low := int64(math.MinInt64)
	if ok && after != nil {
		low, ok = census.CandidateKey(table, after)
	}
	index := c.indexOf(table.String())
	if !ok || index < 0 {
		return
	}

	spans := c.tables[index].spans
	first := slices.IndexFunc(spans, func(s span) bool { return s.low > low })
	last := len(spans) - 1
	for last >= 0 && (spans[last].high >= high || spans[last].count <= wideRows) {
		last--
	}
	if first >= 0 && first < last && len(spans) > narrowSpans {
		merged := c.tables[index].clone()
		merged.merge(first, last)
		c.tables[index] = merged
	}
}

// WidestSpan returns the most rows that a table may have in one span with holes, given about how many it has in all. uneven
// means that this is far more than today's budget allows.
func (t *Tally) WidestSpan(name string, rows int64) (widest int64, uneven bool) {
	read := t.tableNamed(name)
	if read == nil {
		return 0, false
	}
	remaining := rows
	for i, s := range slices.Backward(read.numbered().spans) {
		if i == 0 { // its rows may all be purged, and must not count because the estimate is too high
			remaining -= rows / 3
		}
		if !s.exact {
			widest = max(widest, min(s.count, remaining))
		}
		remaining -= s.count
	}
	return widest, widest > 4*rows/wideSpans
}

// compact finishes a table whose rows were added in any order.
func (t *table) compact(limit budget) {
	for i := range t.spans {
		s := &t.spans[i]
		s.exact = t.integerIDs && s.count == s.high-s.low+1 // it has as many rows as ids
	}
	for i := len(t.spans) - 2; i >= 0; i-- { // backwards, because a join removes span i+1
		t.joinIfAdjacent(i)
	}
	t.reduce(limit)
}
