package tally

import (
	"fmt"
	"math"
	"strconv"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// unixTable has a number for a creation time.
func unixTable(id source.Kind) *source.Table {
	t := newTable(id)
	t.Columns[1].Kind = source.Number
	return t
}

func TestUnixTimeOfAnyUnitIsACreationTime(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name       string
		id         source.Kind
		value      int64
		comparable bool
		created    int64 // of a candidate from noon
	}{
		{"seconds", source.Text, noon.Unix(), true, noon.Unix()},
		{"milliseconds", source.Text, noon.UnixMilli(), true, noon.UnixMilli()},
		{"microseconds", source.Text, noon.UnixMicro(), true, noon.UnixMicro()},
		{"nanoseconds are too precise for a key", source.Text, noon.UnixNano(), false, 0},
		{"an integer id does without them", source.Number, noon.UnixNano(), true, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			table := unixTable(tc.id)
			tally := read(with(1, strconv.FormatInt(tc.value, 10)+".5", rowsOf(table, "1")))
			_, traits, ok := NewCensus(tally, timed).CandidateTraits(table, &database.Candidate{Created: noon})
			expect.Equal(t, "a candidate can be compared", ok, tc.comparable)
			expect.Equal(t, "its creation time", traits.Created, tc.created)
			expect.Equal(t, "the bound of the rows", tally.Bounds("outbox").MaxCreated, noon)
		})
	}
}

func TestCandidateHasNoKeyWhileTheUnitIsUnknown(t *testing.T) {
	t.Parallel()
	_, _, ok := NewCensus(Tally{}, timed).CandidateTraits(unixTable(source.Text), &database.Candidate{Created: noon})
	expect.Equal(t, "it can be compared", ok, false)
}

func TestBoundsOfTheRowsThatWereRead(t *testing.T) {
	t.Parallel()
	ahead := func(d time.Duration) Tally {
		return read(with(1, time.Now().UTC().Add(d).Format(time.DateTime), rowsOf(named, "1")))
	}
	for _, tc := range []struct {
		name  string
		tally Tally
		want  string
	}{
		{"no row", read(), "empty"},
		{"only rows before the tally", readLate(), ""},
		{"integer ids", read(ids("5 2")), "id=5 time"},
		{"lower ids after a restart", count(restarted(read(ids("5"))), timed, ids("2")), "id=5 time"},
		{"text ids", read(rowsOf(named, "5")), "time"},
		{"a value that is no time", read(with(1, "infinity", rowsOf(named, "5"))), ""},
		{"another such value", read(with(1, "12026-01-02 12:00:00", rowsOf(named, "5"))), ""},
		{"a time that a zone explains", ahead(15*time.Hour - time.Minute), "time"},
		{"a time that is ahead in every zone", ahead(15*time.Hour + time.Minute), ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			rows, highest := tc.tally.Bounds("outbox"), tc.tally.HighestID("outbox")
			got := words(when(rows.Empty(), "empty"), when(highest != 0, fmt.Sprint("id=", highest)), when(!rows.MaxCreated.IsZero(), "time"))
			expect.Equal(t, "bounds", got, tc.want)
			expect.Equal(t, "the highest id is the bound", rows.MaxID != nil && *rows.MaxID == highest, highest != 0)
		})
	}
}

func censusOf(t Tally, table *source.Table) *Census {
	c := NewCensus(t, timed)
	c.Include(table)
	return c
}

func TestRunsHoldTheKeysAndFillUp(t *testing.T) {
	t.Parallel()
	c := censusOf(read(ids("1-2 4-5 7-8 10-11")), numbered)
	for _, tc := range []struct {
		keys []int64
		fill int64
		want string
	}{
		{[]int64{4, 5}, 3, "[{4 5}] true"},
		{[]int64{4, 5}, 4, "[{4 8}] true"},
		{[]int64{4}, 5, "[{4 8}] true"},
		{[]int64{7, 1}, 6, "[{1 2} {7 11}] true"},
		{[]int64{1, 3}, 6, "[] false"},
	} {
		expect.Equal(t, fmt.Sprintf("runs of %v with up to %d rows", tc.keys, tc.fill), fmt.Sprint(c.RunsOf("outbox", tc.keys, tc.fill)), tc.want)
	}
}

func TestRunHasOnlyTheKeysOfItsSpans(t *testing.T) {
	t.Parallel()
	c := listing{rows: ids("1-12")}.census(read(ids("1-2 4-5 7-8 10-11")))
	got := c.describe(func(id []byte, traits Traits) string {
		return words(when(c.IsInRuns("outbox", id, traits, []Run{{Low: 4, High: 8}}), "in"), when(!c.IsUpToLastSpan("outbox", id, traits), "later"))
	})
	expect.Equal(t, "rows", got, "4-5 in, 7-8 in, 12 later")
}

func TestRunsEndBeforeASurplus(t *testing.T) {
	t.Parallel()
	tally, runs := merged(read(ids("1 3 5-6 8 10")), 2, 3), []Run{{1, 1}, {3, 8}, {10, 10}}
	for rows, want := range map[string]string{"5-6 8": "[{1 1} {3 8} {10 10}]", "5-8": "[{1 1} {3 4}]"} {
		expect.Equal(t, "runs with the rows "+rows, fmt.Sprint(listing{rows: ids(rows)}.census(tally).BeforeSurplus("outbox", runs)), want)
	}
}

func TestValuesAtTheEndsOfARun(t *testing.T) {
	t.Parallel()
	texts := func(created string) batch { return with(1, created, rowsOf(named, "1")) }
	for _, tc := range []struct {
		name string
		rows batch
		want string
	}{
		{"ids", ids("0 3"), "id 0 3"},
		{"times", join(texts("2026-01-02 12:00:00.25"), texts("2026-01-31 12:00:00")), "created 2026-01-02 12:00:00.25 2026-01-31 12:00:00"},
		{"Unix times", with(1, "1767355200", rowsOf(unixTable(source.Text), "1")), "created 1767355200 1767355200"},
		{"a row without a time", join(texts(""), texts("2026-01-02 12:00:00")), ""},
		{"a first day that does not exist", join(texts("2026-02-31 12:00:00"), texts("2026-04-01 12:00:00")), ""},
		{"a last one", join(texts("2026-01-02 12:00:00"), texts("2026-02-31 12:00:00")), ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := listing{rows: tc.rows}.census(read(tc.rows))
			first, _ := c.Key("outbox", tc.rows[0].Values[0].Data, c.traits[0])
			runs, _ := c.RunsOf("outbox", []int64{first}, math.MaxInt64)
			column, low, high, ok := c.ValuesOf("outbox", runs[0])
			expect.Equal(t, "values", when(ok, words(column, low, high)), tc.want)
		})
	}
}

func TestCandidateIsDoubtedOnlyForASurplus(t *testing.T) {
	t.Parallel()
	answer := func(c listedCensus) string {
		return c.describe(func(id []byte, traits Traits) string {
			found := c.FindCandidate("outbox", id, traits)
			return when(found != Inconclusive, findingNames[found])
		})
	}
	holes := func(t Tally) Tally { return merged(t, 0, 1) }
	testCensus(t, "findings", answer, []censusCase{
		{"its id may be another row's", read(ids("1-3")), listing{rows: ids("1-3")}, ""},
		{"all text ids match", read(rowsOf(named, "1-3")), listing{rows: rowsOf(named, "1-3")}, "1-3 read"},
		{"its span has a surplus", holes(read(ids("1 3"))), listing{rows: ids("0-3")}, "2 never-read"},
		{"rows were deleted from it", holes(read(ids("1 3-4"))), listing{rows: ids("2-3")}, ""},
		{"the surplus may precede a restart", holes(count(restarted(read(ids("2"))), timed, ids("1 3"))), listing{rows: ids("1-3")}, ""},
	})
}

func TestRecentRowsBeginWithinAnExactSpan(t *testing.T) {
	t.Parallel()
	c := censusOf(merged(read(ids("1 3 5-7 9-10")), 0, 1), numbered)
	for rows, want := range map[int64]int64{1: 10, 2: 8, 4: 6, 6: 4, 7: math.MinInt64} {
		expect.Equal(t, fmt.Sprint("where the last ", rows, " rows begin"), c.RecentFrom(numbered, rows), want)
	}
}

func TestSelectionOfKeys(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name        string
		table       *source.Table
		first, last int64
		want        database.Selection
	}{
		{"ids", numbered, 0, 5, database.Selection{Column: "id", Ranges: []database.KeyRange{{First: 0, Last: 5}}}},
		{"Unix times", unixTable(source.Text), 1, 5, database.Selection{Column: "created", Ranges: []database.KeyRange{{First: 1, Last: 5}}}},
		{"rows without a time", named, 0, 5, database.Selection{}},
		{
			"times", named, createdOfTime(noon), createdOfTime(noon) + 5,
			database.Selection{Column: "created", Times: true, Ranges: []database.KeyRange{{First: noon.UnixMicro(), Last: noon.UnixMicro() + 5}}},
		},
		{
			"all later times", named, createdOfTime(noon), math.MaxInt64,
			database.Selection{Column: "created", Times: true, Ranges: []database.KeyRange{{First: noon.UnixMicro(), Last: math.MaxInt64}}},
		},
	} {
		var keys database.KeyRangeSet
		keys.AddRange(tc.first, tc.last)
		expect.Equal(t, "selection of "+tc.name, fmt.Sprint(censusOf(Tally{}, tc.table).Selection("outbox", &keys)), fmt.Sprint(tc.want))
	}
}

// A snapshot of the rows 11 to 20 and 31 to 40 was read between two other rows.
func TestShareOfRowsAmongThoseOfTheirCommitTime(t *testing.T) {
	t.Parallel()
	c := censusOf(read(ids("1"), committed(time.Minute, ids("11-20 31-40")), ids("100")), numbered)
	second, minute := noon.Add(time.Second).Local(), noon.Add(time.Minute).Local()
	for _, tc := range []struct {
		name      string
		low, high int64
		want      Share
	}{
		{"the first row", 1, 1, Share{Until: second, To: 1}},
		{"the snapshot's beginning", 11, 15, Share{Since: second, Until: minute, To: 0.25}},
		{"its end", 36, 40, Share{Since: second, Until: minute, From: 0.75, To: 1}},
		{"a row that was not read", 200, 200, Share{Since: minute, Until: noon.Add(100 * time.Second).Local(), From: 1, To: 1}},
	} {
		share, _ := c.ShareOf("outbox", tc.low, tc.high)
		expect.Equal(t, "share of "+tc.name, share, tc.want)
	}
}

func TestShareIsUnknownWithoutSpansOfKeys(t *testing.T) {
	t.Parallel()
	for name, tally := range map[string]Tally{"no row": read(), "no keys": count(Tally{}, untimed, rowsOf(named, "1")), "other ids": read(ids("1"))} {
		_, ok := censusOf(tally, named).ShareOf("outbox", 0, 0)
		expect.Equal(t, "the share is known with "+name, ok, false)
	}
}

func TestDetachedWitnessOutlastsItsListing(t *testing.T) {
	t.Parallel()
	c := listing{rows: ids("1")}.census(read())
	c.Detach(numbered)
	c.rows[0].Values[2].Data[0] = 'x'
	b := c.Rebuild()
	b.Add("outbox", []byte("1"), c.traits[0])
	expect.Equal(t, "findings", listing{rows: ids("1")}.census(b.Tally()).findings(), "1 read")
}

func TestSkimmedAndRebuiltRowsKeepTheirSequence(t *testing.T) {
	t.Parallel()
	rows := sequencedRows(1, 20)
	c := NewCensus(count(Tally{}, bySequence, rows), bySequence)
	b := c.Rebuild()
	s := NewSkim(b, sequenced)
	for i := 1; i < 19; i++ {
		spot := s.Locate(&rows[i])
		s.Count(&spot, time.Time{}, Ordinary)
		s.TakeAsRead(&spot)
	}
	s.Finish()
	b.Add("outbox", rows[19].Values[0].Data, c.Add(&rows[19], Ordinary, false))
	got := listing{columns: bySequence, rows: sequencedRows(1, 21)}.census(count(b.Tally(), bySequence)).findings()
	expect.Equal(t, "findings", got, "id-1 never-read, id-2-id-20 read, id-21 never-read")
}

func TestManyTablesShareTheSizeOfATally(t *testing.T) {
	t.Parallel()
	c := NewCounter(Tally{}, timed)
	for _, rows := range []string{"1", "3-99/2"} {
		for n := range 128 {
			table := newTable(source.Number)
			table.Name = strconv.Itoa(n)
			c.Add(rowsOf(table, rows))
		}
	}
	expect.AtMost(t, "bytes", len(c.Encode("")), 25_000)
}
