package tally

import (
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source/database"
)

// Ten weeks of 10 million rows are counted a thousand at a time, with one id in 1,000 unused. The connector restarts every
// day, and purging reports its progress only some time after that.
//
//test:tier norace
func TestNoSpanOfAWeekIsMuchWiderThanTheOthers(t *testing.T) {
	t.Parallel()
	const week, weeks, run = 10_000_000, 10, 1000
	c := NewCounter(Tally{}, timed)
	var widest int64
	for id := int64(0); id < weeks*week; id += run {
		counted := c.writable(c.layouts.of(numbered))
		commit := noon.UnixMicro() + id*60_000
		counted.spans = append(counted.spans, span{low: id + 1, high: id + run - 1, count: run - 1, sum: mix(uint64(id)), lastCommit: commit, exact: true})
		counted.lastCommit = commit
		counted.reduce(c.spanLimit())

		switch sinceRestart := id % (week / 7 / run * run); {
		case sinceRestart == 0:
			c = NewCounter(Of(checkpoint.Checkpoint{Tally: c.Encode("")}), timed)
		case id > week && sinceRestart > 100*run && id%(10*run) == 0:
			c.MergePurged(numbered, nil, &database.Candidate{ID: strconv.AppendInt(nil, id-week, 10)})
			span, _ := c.WidestSpan("outbox", week)
			widest = max(widest, span)
		}
	}
	expect.AtMost(t, "rows in the widest span", widest, week/45)
	expect.AtMost(t, "bytes", len(c.Encode("")), 5000)
	expect.Equal(t, "rows", c.Bounds("outbox").Count, weeks*week/run*(run-1))
	expect.AtLeast(t, "where the newest 20,000 rows begin", NewCensus(c.Tally, timed).RecentFrom(numbered, 20_000), weeks*week-21_000)
	expect.AtMost(t, "where the newest 20,000 rows begin", NewCensus(c.Tally, timed).RecentFrom(numbered, 20_000), weeks*week-10_000)
}

func TestSmallTableHasASmallTally(t *testing.T) {
	t.Parallel()
	tally := count(Tally{}, timed, series(named, 1, 30_000, 1))
	expect.AtMost(t, "bytes", len(tally.Encode("")), 1200)
}

// A comparison of all rows meets them in the order of their hashes.
//
//test:tier norace
func TestRebuiltSpansAreNarrow(t *testing.T) {
	t.Parallel()
	const rows = 1_000_000
	census := NewCensus(Tally{}, timed)
	census.Include(numbered)
	b := census.Rebuild()
	for _, n := range rand.New(rand.NewPCG(1, 2)).Perm(rows) {
		b.Add("outbox", strconv.AppendInt(nil, int64(2*n), 10), Traits{})
	}
	rebuilt := b.Tally()
	widest, uneven := rebuilt.WidestSpan("outbox", rows)
	expect.AtMost(t, "rows in the widest span", widest, rows/25)
	expect.Equal(t, "uneven", uneven, false)
}

func TestKeptRowsAreNotMergedWithPurgedOnes(t *testing.T) {
	t.Parallel()
	c := NewCounter(Tally{}, timed)
	counted := c.writable(c.layouts.of(numbered))
	for id := int64(0); id < 5_000_000; id += 100_000 {
		counted.spans = append(counted.spans, span{low: id + 1, high: id + 99_999, count: 99_000})
	}
	row := func(id string) *database.Candidate {
		return &database.Candidate{ID: []byte(id), Created: noon.Add(time.Hour)}
	}
	c.MergePurged(numbered, row("250000"), row("1050000"))
	spans := c.tables[0].spans
	expect.Equal(t, "the merged span", spans[3], span{low: 300_001, high: 999_999, count: 7 * 99_000})
	expect.Equal(t, "spans", len(spans), 44)
}
