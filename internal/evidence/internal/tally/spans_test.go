package tally

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// spansOf describes the first table's spans by their numbers of rows, as in "3 exact, 2".
func spansOf(t Tally) string {
	var spans []string
	for _, s := range t.tables[0].spans {
		spans = append(spans, words(fmt.Sprint(s.count), when(s.exact, "exact")))
	}
	return strings.Join(spans, ", ")
}

func rebuilt(rows batch) Tally {
	c := listing{rows: rows}.census(Tally{})
	b := c.Rebuild()
	for i, row := range rows {
		b.Add("outbox", row.Values[0].Data, c.traits[i])
	}
	return b.Tally()
}

func TestSpanIsExactOnlyIfEveryIDWasRead(t *testing.T) {
	t.Parallel()
	holes := func(rows string) Tally { return count(merged(read(ids("2 4")), 0, 1), timed, ids(rows)) }
	apart := func(d time.Duration) Tally { return read(batch{newRow(named, 1, 0, "p"), newRow(named, 2, d, "p")}) }
	for _, tc := range []struct {
		name  string
		tally Tally
		want  string
	}{
		{"a late commit fills a hole", read(ids("1 3 2")), "3 exact"},
		{"it precedes the first row", read(ids("2 1")), "2 exact"},
		{"rows are read again", read(committed(time.Millisecond, ids("1-3 2"))), "3 exact"},
		{"rows border on a span with holes", holes("1 5"), "1 exact, 2, 1 exact"},
		{"a younger row with an old commit time has an id", read(ids("1-2"), committed(0, other(2, time.Hour))), "1 exact"},
		{"a row falls into it", holes("3"), "3"},
		{"two times are under a millisecond apart", apart(999 * time.Microsecond), "2"},
		{"they are a millisecond apart", apart(time.Millisecond), "1, 1"},
		{"a recovery adds rows in any order", rebuilt(join(ids("1-4999/2"), ids("2-5000/2"))), "5000 exact"},
		{"it adds a text id", rebuilt(rowsOf(named, "1")), "1"},
	} {
		expect.Equal(t, "spans if "+tc.name, spansOf(tc.tally), tc.want)
	}
}

func TestTableKeepsThirtyTwoNarrowSpans(t *testing.T) {
	t.Parallel()
	for _, rows := range []string{"1-63/2", "1-65/2", "1-999/2"} {
		expect.Equal(t, "spans of the rows "+rows, len(read(ids(rows)).tables[0].spans), 32)
	}
}

func TestWidestSpanHasHoles(t *testing.T) {
	t.Parallel()
	tally := merged(read(ids("1 3-100 102 104-105 107-200")), 2, 3)
	for rows, want := range map[int64]int64{96: 2, 200: 3} {
		widest, uneven := tally.WidestSpan("outbox", rows)
		expect.Equal(t, fmt.Sprint("the widest span of ", rows, " rows"), widest, want)
		expect.Equal(t, "uneven", uneven, false)
	}
	wide := merged(read(ids("1 3-100")), 0, 1)
	_, uneven := wide.WidestSpan("outbox", 99)
	expect.Equal(t, "one span with all rows is uneven", uneven, true)
}

func TestColumnsMayComeInAnyOrder(t *testing.T) {
	t.Parallel()
	rotate := func(by int, rows batch) (rotated batch) {
		table := &source.Table{Name: "outbox", Columns: slices.Concat(rows[0].Table.Columns[by:], rows[0].Table.Columns[:by])}
		for _, row := range rows {
			rotated = append(rotated, source.Row{Table: table, Tx: row.Tx, Values: slices.Concat(row.Values[by:], row.Values[:by])})
		}
		return rotated
	}
	for _, tc := range []struct {
		name      string
		by        int
		columns   ColumnsFunc
		then, now batch
		want      Finding
	}{
		{"the time", 1, timed, rowsOf(named, "1"), rowsOf(named, "2"), NeverRead},
		{"the payload", 2, timed, ids("1"), other(1, time.Second), MaybeReused},
		{"the sequence", 1, bySequence, sequencedRows(1, 1), sequencedRows(2, 2), NeverRead},
	} {
		c := listing{columns: tc.columns, rows: rotate(tc.by, tc.now)}.census(count(Tally{}, tc.columns, rotate(tc.by, tc.then)))
		expect.Equal(t, "finding if "+tc.name+" comes first", findingNames[c.Find("outbox", tc.now[0].Values[0].Data, c.traits[0])], findingNames[tc.want])
		expect.Equal(t, "the table lacks keys", c.LacksKeys("outbox"), false)
	}
}

func TestSequenceIsUsedOnlyIfItIsANumberAndNothingElseIsAKey(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		columns Columns
		kind    source.Kind
		want    int64
	}{
		"it is the only key":  {Columns{ID: "id", Sequence: "payload"}, source.Number, 7},
		"it is text":          {Columns{ID: "id", Sequence: "payload"}, source.Text, 0},
		"the time is the key": {Columns{ID: "id", Created: "created", Sequence: "payload"}, source.Number, 0},
	} {
		table := newTable(source.Text)
		table.Columns[2].Kind = tc.kind
		row := newRow(table, 1, 0, "7")
		expect.Equal(t, "the number if "+name, NewCensus(Tally{}, func(*source.Table) Columns { return tc.columns }).Traits(&row).Sequence, tc.want)
	}
}

func TestTallyStartsOverWithAnotherIntegerColumn(t *testing.T) {
	t.Parallel()
	table := newTable(source.Number)
	table.Columns[2].Kind = source.Number
	byPayload := func(*source.Table) Columns { return Columns{ID: "payload"} }
	tally := count(read(rowsOf(table, "1-3")), byPayload, with(2, "9", rowsOf(table, "4")))
	expect.Equal(t, "spans", spansOf(tally), "1 exact")
}

func TestSequenceBeginsAgainWithAnotherColumn(t *testing.T) {
	t.Parallel()
	renamed := &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id"}, {Name: "n", Kind: source.Number}}}
	byN := func(*source.Table) Columns { return Columns{ID: "id", Sequence: "n"} }
	rows := sequencedRows(1, 23)
	first := count(Tally{}, bySequence, rows[:20])
	for i := range rows {
		rows[i].Table = renamed
	}
	got := listing{columns: byN, rows: rows}.census(count(first, byN, rows[20:21], rows[22:])).findings()
	expect.Equal(t, "findings", got, "id-1-id-21 read, id-22 never-read, id-23 read")
}

func TestCopyKeepsItsSequence(t *testing.T) {
	t.Parallel()
	c := NewCounter(Tally{}, bySequence)
	c.Add(sequencedRows(2, 30))
	before := c.Copy()
	c.Add(sequencedRows(1, 1))
	expect.Equal(t, "findings", listing{columns: bySequence, rows: sequencedRows(1, 30)}.census(before).findings(), "id-1 never-read, id-2-id-30 read")
}

func TestOnlyAnEmptyPartialTallyNeedsABaseline(t *testing.T) {
	t.Parallel()
	counter := NewBaselineCounter(timed)
	counter.Add(&ids("1")[0])
	counted := Tally{Partial: true, Baseline: counter.Baseline()}
	forgotten := counted
	forgotten.Forget(func(string) bool { return true })
	for name, tc := range map[string]struct {
		tally Tally
		want  bool
	}{
		"it is empty": {readLate(), true}, "it is complete": {read(), false}, "it has a row": {readLate(ids("1")), false},
		"it has a baseline": {counted, false}, "the baseline's table is gone": {forgotten, true},
	} {
		expect.Equal(t, "a baseline is needed if "+name, tc.tally.NeedsBaseline(), tc.want)
	}
}

func TestBaselineTakesAnImpossibleCommitTimeForNow(t *testing.T) {
	t.Parallel()
	for name, at := range map[string]time.Time{"none": {}, "one in the future": time.Now().Add(9 * time.Hour)} {
		rows := ids("2-200/2")
		counter := NewBaselineCounter(timed)
		for i := range rows {
			rows[i].Tx.CommitAt = time.Now()
			if at.IsZero() == (i < 50) {
				rows[i].Tx.CommitAt = at
			}
			counter.Add(&rows[i])
		}
		tally := Tally{Partial: true, Baseline: counter.Baseline()}
		expect.Equal(t, "findings with "+name, listing{rows: ids("4 200")}.census(tally.WithBaseline()).findings(), "4 inconclusive, 200 read")
	}
}

func TestIDsHaveGoneOnOnlyBeyondTheHighestThatWasRead(t *testing.T) {
	t.Parallel()
	c := NewCounter(Tally{}, timed)
	c.Add(ids("1-2"))
	c.HoldWitness = true
	c.Add(ids("3"))
	for rows, want := range map[string]bool{"1 3": false, "1 4": true, "2 4": false} {
		expect.Equal(t, "the ids have gone on with the rows "+rows, listing{rows: ids(rows)}.census(c.Tally).IDsHaveGoneOn("outbox"), want)
	}
}

func TestOnlyAnOrdinaryRowBeforeTheWitnessSuggestsATruncate(t *testing.T) {
	t.Parallel()
	c := NewCounter(Tally{}, timed)
	c.Add(ids("1-2"))
	c.HoldWitness = true
	c.Add(ids("3"))
	testCensus(t, "ids", func(c listedCensus) string { return when(c.IDsMayBeReused("outbox"), "reused") }, []censusCase{
		{"an older row is left", c.Tally, listing{rows: ids("1")}, "reused"},
		{"it is withheld", c.Tally, listing{rows: ids("1"), standings: standing(Withheld, "1")}, ""},
		{"only a later row is left", c.Tally, listing{rows: ids("3")}, ""},
		{"the tally has restarted", restarted(c.Tally), listing{rows: ids("1")}, ""},
	})
}

func TestCandidatesSuggestNoTruncate(t *testing.T) {
	t.Parallel()
	c := NewCensus(read(ids("1-2")), timed)
	c.AddCandidate(numbered, &database.Candidate{ID: []byte("1")}, Ordinary)
	expect.Equal(t, "ids may be reused", c.IDsMayBeReused("outbox"), false)
}

func TestCandidatesTimeMayHaveAnyZone(t *testing.T) {
	t.Parallel()
	_, traits, _ := NewCensus(Tally{}, timed).CandidateTraits(named, &database.Candidate{Created: noon.In(time.FixedZone("", 13*3600))})
	expect.Equal(t, "its key", traits.Created, NewCensus(Tally{}, timed).Traits(&rowsOf(named, "0")[0]).Created)
}

func TestRowsAreLackedAfterATimeOnlyByASpanWithoutASurplus(t *testing.T) {
	t.Parallel()
	holes := merged(read(ids("1 3")), 0, 1)
	for rows, want := range map[string]bool{"1 3": false, "3": true, "2-3": true, "1-3": false} {
		expect.Equal(t, "later rows are gone from "+rows, listing{rows: ids(rows)}.census(holes).LacksRowsAfter("outbox", noon), want)
	}
}

func TestMalformedTallyProvesNothing(t *testing.T) {
	t.Parallel()
	withChecksum := func(data ...[]byte) string {
		all := slices.Concat(data...)
		return prefix + base64.RawStdEncoding.EncodeToString(binary.BigEndian.AppendUint32(all, checksum(all, "")))
	}
	number := func(n int64) []byte { return binary.AppendVarint(nil, n) }
	empty := []byte{0, 0, 0}
	expect.Equal(t, "an empty tally is partial", Of(checkpoint.Checkpoint{Tally: withChecksum(empty)}).Partial, false)
	for name, text := range map[string]string{
		"no prefix":              strings.TrimPrefix(withChecksum(empty), prefix),
		"no checksum":            prefix + "AA",
		"too few numbers":        withChecksum(empty[:2]),
		"too many":               withChecksum(empty, number(1), number(1), number(1)),
		"a name that is cut":     withChecksum(empty[:2], number(1), number(9), empty, empty[:1]),
		"a negative name length": withChecksum(empty[:2], number(1), number(-1), empty, empty[:1]),
	} {
		expect.Equal(t, "a tally with "+name+" is partial", Of(checkpoint.Checkpoint{Tally: text}).Partial, true)
	}
}

func TestPurgingMergesOnlyWideSpansBetweenItsRows(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name          string
		spans         int
		rows          int64 // of each span, which has the ids from 100,000 times its index plus 1
		after, before int
		fewer         int
	}{
		{"three lie between them", 33, wideRows + 1, 100_000, 400_000, 2},
		{"the first row is in the first of those", 33, wideRows + 1, 100_001, 400_000, 1},
		{"the second row is in the last", 33, wideRows + 1, 100_000, 399_999, 1},
		{"they are narrow", 33, wideRows, 100_000, 400_000, 0},
		{"the table has few spans", 32, wideRows + 1, 100_000, 400_000, 0},
		{"both rows follow all spans", 33, wideRows + 1, 9_000_000, 9_900_000, 0},
	} {
		c := NewCounter(read(ids("1")), timed)
		c.tables[0].spans = nil
		for i := range int64(tc.spans) {
			c.tables[0].spans = append(c.tables[0].spans, span{low: i*100_000 + 1, high: i*100_000 + 99_999, count: tc.rows})
		}
		c.MergePurged(numbered, &database.Candidate{ID: []byte(strconv.Itoa(tc.after))}, &database.Candidate{ID: []byte(strconv.Itoa(tc.before))})
		expect.Equal(t, "spans that are saved if "+tc.name, tc.spans-len(c.tables[0].spans), tc.fewer)
	}
}

func TestSkimmedRowsShowThatAYoungerOneReusesAnID(t *testing.T) {
	t.Parallel()
	rows := ids("1-3")
	b := NewCensus(read(rows), timed).Rebuild()
	s := NewSkim(b, numbered)
	for i := range rows {
		spot := s.Locate(&rows[i])
		s.Count(&spot, time.Time{}, Ordinary)
		s.TakeAsRead(&spot)
	}
	s.Finish()
	expect.Equal(t, "findings", listing{rows: other(2, time.Hour)}.census(b.Tally()).findings(), "2 reused")
}

func TestOnlyARowWithAnIntegerIDIsAWitness(t *testing.T) {
	t.Parallel()
	for name, rows := range map[string]batch{"a text column": rowsOf(named, "1"), "a fraction": with(0, "1.5", ids("1"))} {
		expect.Equal(t, "the witness of "+name, WitnessOf(&rows[0], timed), Witness{})
	}
}

func TestWideSpansWithTheFewestRowsAreMerged(t *testing.T) {
	t.Parallel()
	c := NewCounter(read(ids("1")), timed)
	c.tables[0].spans = nil
	for i := range int64(wideSpans + 1) {
		c.tables[0].spans = append(c.tables[0].spans, span{low: i*100_000 + 1, high: i*100_000 + 99_999, count: 20_000 + i})
	}
	c.Add(ids("5"))
	expect.Equal(t, "spans", len(c.tables[0].spans), wideSpans)
	expect.Equal(t, "rows of the first", c.tables[0].spans[0].count, 40_002)
}

func TestLaterRowWithItsIDReplacesTheWitness(t *testing.T) {
	t.Parallel()
	tally := count(merged(read(ids("1 3")), 0, 1), timed, other(3, time.Minute))
	expect.Equal(t, "ids may be reused", listing{rows: other(3, time.Minute)}.census(tally).IDsMayBeReused("outbox"), false)
}

func TestRowThatHasMovedToAnotherSpanIsNotGone(t *testing.T) {
	t.Parallel()
	c := listing{rows: with(1, "2026-01-02 12:00:01", rowsOf(named, "1-2"))}.census(read(rowsOf(named, "1-2")))
	expect.Equal(t, "later rows are gone", c.LacksLaterRows("outbox", []byte("1"), c.traits[0]), false)
}
