package tally

import (
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
)

func TestFindingInASpanWithHoles(t *testing.T) {
	t.Parallel()
	holes := func(later batch) Tally { return merged(read(ids("1 3 5"), later), 0, 2) }
	testCensus(t, "findings", listedCensus.findings, []censusCase{
		{"it has the rows that were read", holes(nil), listing{rows: ids("1 3 5")}, "1-5 read"},
		{"another span lacks a row", holes(ids("7-8")), listing{rows: ids("1 3 5 2 8")}, "1-5 read, 2 never-read, 8 read"},
		{"a search among sixteen rows finds the surplus", merged(read(ids("1 3-16")), 0, 1), listing{rows: ids("1-16")}, "1 read, 2 never-read, 3-16 read"},
		{"seventeen are too many", merged(read(ids("1 3-17")), 0, 1), listing{rows: ids("1-17")}, "1-17 surplus"},
		{"an unread row has replaced a deleted one", holes(nil), listing{rows: ids("1 2 5")}, "1-5 surplus"},
		{"a doubtful row may explain that", holes(nil), listing{rows: ids("1 2 5"), standings: standing(Doubtful, "2")}, "1-5 inconclusive"},
		{"a row is not counted", holes(nil), listing{rows: ids("1-3 5"), standings: standing(Uncounted, "2")}, "1 read, 2 inconclusive, 3-5 read"},
		{"a row is younger than all that were read", holes(nil), listing{rows: join(other(2, time.Hour), ids("5"))}, "2 never-read, 5 inconclusive"},
		{"such a row has come after a TRUNCATE", holes(nil), listing{rows: other(2, time.Hour)}, "2 reused"},
		{"a row was deleted within the hour", holes(ids("3604")), listing{rows: ids("3 5 3604")}, "3-5 inconclusive, 3604 read"},
		{"an update has given a row a later commit time", holes(nil), listing{rows: committed(time.Hour, ids("3 5")), commitTimes: true}, "3-5 inconclusive"},
		{"the span has had no commit for an hour", holes(ids("3605")), listing{rows: ids("3 5 3605")}, "3-5 settled, 3605 read"},
		{"a row is two hours older than the newest", merged(read(ids("1 3-4 7203")), 0, 2), listing{rows: ids("3-4 7203")}, "3 aged, 4-7203 inconclusive"},
		{"the tally began after such a row", merged(readLate(ids("1 3-4 7203")), 0, 2), listing{rows: ids("3-4 7203")}, "3-4 earlier, 7203 inconclusive"},
		{
			"the rows have no times", merged(count(Tally{}, untimed, ids("1 3-4 7203")), 0, 2),
			listing{columns: untimed, rows: ids("3-4 7203"), commitTimes: true}, "3-7203 inconclusive",
		},
	})
}

func TestFindingInATableWithoutKeys(t *testing.T) {
	t.Parallel()
	keyless := func(start Tally, rows string) Tally { return count(start, untimed, rowsOf(named, rows)) }
	listed := func(rows string, commitTimes bool) listing {
		return listing{columns: untimed, rows: rowsOf(named, rows), commitTimes: commitTimes}
	}
	testCensus(t, "findings", listedCensus.findings, []censusCase{
		{"a surplus was committed after the last read row", keyless(Tally{}, "1-20"), listed("21 0-20", true), "21 never-read, 0-20 surplus"},
		{"commit times are unknown", keyless(Tally{}, "1-20"), listed("21 1-20", false), "21-20 surplus"},
		{"a row was committed an hour before the last", keyless(Tally{}, "1-3 3602"), listed("2-3 3602", true), "2 aged, 3-3602 inconclusive"},
		{"nothing shows its age", keyless(Tally{}, "1-3 3602"), listed("2-3 3602", false), "2-3602 inconclusive"},
		{"the tally began late", keyless(Tally{Partial: true}, "1-3 3602"), listed("2 3603", true), "2-3603 inconclusive"},
	})
}

func TestRowWithoutACommitTimeIsOldIfALaterReadRowHasOne(t *testing.T) {
	t.Parallel()
	rows := rowsOf(named, "1-3")
	c := NewCensus(count(Tally{}, untimed, rows), untimed)
	traits := c.Add(&rows[1], Ordinary, false)
	c.Add(&rows[2], Ordinary, true)
	expect.Equal(t, "finding", c.Find("outbox", []byte("2"), traits), Aged)
}

func TestFindingInATallyThatBeganLate(t *testing.T) {
	t.Parallel()
	testCensus(t, "findings", listedCensus.findings, []censusCase{
		{"it is under an hour old", readLate(ids("10 3609")), listing{rows: ids("9-11 3609-3610")}, "9 inconclusive, 10 read, 11 inconclusive, 3609 read, 3610 inconclusive"},
		{"it is an hour old", readLate(ids("10 3610")), listing{rows: ids("9-11 3610")}, "9 earlier, 10 read, 11 never-read, 3610 read"},
		{"the floor has risen in that hour", readLate(ids("10 20 3610")), listing{rows: ids("19 21 3610")}, "19 inconclusive, 21 never-read, 3610 read"},
		{"a lower id does not lower it", readLate(ids("20"), committed(time.Minute, ids("10")), ids("4000")), listing{rows: ids("19 4000")}, "19 earlier, 4000 read"},
		{"a low id has committed late", readLate(ids("10 3610"), committed(time.Hour, ids("8"))), listing{rows: ids("9 3610")}, "9 inconclusive, 3610 read"},
		{"a surplus may precede it", merged(readLate(ids("1-20 3700 3702")), 0, 2), listing{rows: ids("1-20 3700-3702")}, "1-20 earlier, 3700-3702 inconclusive"},
	})
}

func TestFindingAfterARestart(t *testing.T) {
	t.Parallel()
	once := count(restarted(read(ids("1-5"))), timed, other(2, 6*time.Second))
	sameSecond := func(at time.Duration) Tally {
		return count(Tally{}, untimed, committed(at, ids("1-2")), committed(at, ids("2")))
	}
	testCensus(t, "findings", listedCensus.findings, []censusCase{
		{"an id was read before it", once, listing{rows: join(other(2, 6*time.Second), ids("5-6"))}, "2 read, 5 maybe-reused, 6 never-read"},
		{"its row is younger than all that were read", once, listing{rows: other(5, time.Hour)}, "5 reused"},
		{"a second restart has had fewer ids", restarted(once), listing{rows: ids("5-6")}, "5 maybe-reused, 6 never-read"},
		{"spans of times do not restart", restarted(read(rowsOf(named, "1-2"))), listing{rows: rowsOf(named, "1-2")}, "1-2 read"},
		{"an id is read again with a later creation time", read(ids("1-2"), committed(0, other(2, time.Hour))), listing{rows: ids("1")}, "1 maybe-reused"},
		{"an id is read again in the same whole second", sameSecond(time.Second), listing{columns: untimed, rows: ids("1-2")}, "1 maybe-reused, 2 read"},
		{"the same transaction is read again", sameSecond(time.Millisecond), listing{columns: untimed, rows: ids("1-2")}, "1-2 read"},
	})
}

func TestWitnessShowsWhetherIDsWereUsedAgain(t *testing.T) {
	t.Parallel()
	const precise = 2*time.Second + time.Microsecond
	long := strings.Repeat("x", 511)
	witness := func(at time.Duration, payload string) batch {
		return join(ids("1"), batch{newRow(numbered, 2, at, payload)})
	}
	for _, tc := range []struct {
		name      string
		then, now batch
		want      bool
	}{
		{"it is unchanged", witness(2*time.Second, "p"), witness(2*time.Second, "p"), false},
		{"it has other contents", witness(2*time.Second, "p"), witness(2*time.Second, "q"), true},
		{"a precise time still identifies it", witness(precise, "p"), witness(precise, "q"), false},
		{"it has another precise time too", witness(precise, "p"), witness(time.Second, "q"), true},
		{"it was created later", witness(2*time.Second, "p"), witness(precise, "p"), true},
		{"it was backdated", witness(2*time.Second, "p"), witness(0, "p"), false},
		{"its time was unknown", with(1, "", ids("1-2")), ids("1-2"), false},
		{"the last covered byte differs", witness(0, long+"a"), witness(0, long+"b"), true},
		{"only a later byte does", witness(0, long+"xa"), witness(0, long+"xb"), false},
		{"only the length does", witness(0, long+"xa"), witness(0, long+"x"), true},
		{"it is gone before an older row", ids("1-2"), ids("1"), true},
		{"it is gone with all older rows", ids("1-2"), ids("3"), false},
		{"a lower id was read after it", ids("2 1"), ids("2"), false},
		{"the ids are not integers", rowsOf(named, "1-2"), rowsOf(named, "1"), false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			expect.Equal(t, "ids may be reused", listing{rows: tc.now}.census(read(tc.then)).IDsMayBeReused("outbox"), tc.want)
		})
	}
}

func TestTallyOutlastsOnlyAChangeThatKeepsItsKeys(t *testing.T) {
	t.Parallel()
	byPayload := func(*source.Table) Columns { return Columns{ID: "payload"} }
	copied := &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id", Kind: source.Number}, {Name: "made", Kind: source.Time}, {Name: "payload"}}}
	byMade := func(*source.Table) Columns { return Columns{ID: "id", Created: "made", Content: []string{"payload"}} }
	texts := func(rows string) batch { return rowsOf(named, rows) }
	testCensus(t, "findings", listedCensus.findings, []censusCase{
		{"the ids have become text", read(ids("1-2")), listing{rows: texts("1-3")}, "1-3 inconclusive"},
		{"a row was read since", read(ids("1-2"), texts("3")), listing{rows: texts("1-4")}, "1-2 inconclusive, 3 read, 4 inconclusive"},
		{"the ids have become integers", read(texts("1-2"), ids("3")), listing{rows: ids("1-3")}, "1-2 inconclusive, 3 read"},
		{"the table has no id column", read(ids("1")), listing{columns: func(*source.Table) Columns { return Columns{} }, rows: ids("1")}, "1 inconclusive"},
		{"the ids come from another column", count(Tally{}, untimed, texts("1")), listing{columns: byPayload, rows: texts("1")}, "1 inconclusive"},
		{"integer ids have lost their times", read(ids("1-2")), listing{columns: untimed, rows: ids("1-3")}, "1-2 read, 3 never-read"},
		{"text ids have lost them", read(texts("1-2")), listing{columns: untimed, rows: texts("1-3")}, "1-3 inconclusive"},
		{"text ids have gained them", count(Tally{}, untimed, texts("1-2")), listing{rows: texts("1-3")}, "1-2 read, 3 never-read"},
		{
			"another column has later times", read(ids("1-2")),
			listing{columns: byMade, rows: join(with(1, "2030-01-01 00:00:00", rowsOf(copied, "1")), rowsOf(copied, "2"))}, "1-2 read",
		},
		{
			"a row was read with another column's earlier time", count(read(ids("1 9")), byMade, rowsOf(copied, "2")),
			listing{columns: byMade, rows: join(batch{newRow(copied, 1, 3*time.Second, "p")}, rowsOf(copied, "2"), with(1, "2026-01-02 12:00:00", rowsOf(copied, "9")))},
			"1 reused, 2-9 read",
		},
	})
}

func TestOnlyAnIntegerOf63BitsIsAKey(t *testing.T) {
	t.Parallel()
	for id, want := range map[string]Finding{
		"0": NeverRead, "-9": Read, "9": NeverRead, "9223372036854775807": NeverRead,
		"9223372036854775808": Inconclusive, "": Inconclusive, "-": Inconclusive, "1.5": Inconclusive, "1:": Inconclusive,
	} {
		rows := with(0, id, ids("1"))
		c := listing{rows: rows}.census(read(with(0, "-9", ids("1")), with(0, "x", ids("1"))))
		expect.Equal(t, "finding for the id "+id, findingNames[c.Find("outbox", []byte(id), c.traits[0])], findingNames[want])
	}
}

func TestWhichGroupsAreAccountedFor(t *testing.T) {
	t.Parallel()
	answer := func(c listedCensus) string {
		return c.describe(func(id []byte, traits Traits) string {
			if c.Accounted("outbox", c.Group("outbox", id, traits)) {
				return ""
			}
			return "doubt" + when(c.HasNeverReadRow("outbox", id, traits), " certain")
		})
	}
	holes := func(t Tally) Tally { return merged(t, 0, 1) }
	texts := read(rowsOf(named, "1-2"))
	testCensus(t, "groups", answer, []censusCase{
		{"an exact span lacks a row", read(ids("1-3")), listing{rows: ids("2-3")}, ""},
		{"it has an id twice", read(ids("1-3")), listing{rows: ids("1 1-3")}, "1-3 doubt certain"},
		{"a row is in no span", read(ids("1 3")), listing{rows: ids("1-3")}, "2 doubt certain"},
		{"a span with holes matches", holes(read(ids("1 3"))), listing{rows: ids("1 3")}, ""},
		{"it has a surplus", holes(read(ids("1 3"))), listing{rows: ids("1-3")}, "1-3 doubt certain"},
		{"it has as many rows, but others", holes(read(ids("1 3"))), listing{rows: ids("2-3")}, "2-3 doubt"},
		{"the surplus may be a doubtful row", holes(read(ids("1 3"))), listing{rows: ids("1-3"), standings: standing(Doubtful, "2")}, "1-3 doubt"},
		{"it may precede the tally", holes(readLate(ids("1 3700"))), listing{rows: ids("1-2 3700")}, "1-3700 doubt"},
		{"it may precede a restart", holes(count(restarted(read(ids("1"))), timed, ids("1 3"))), listing{rows: ids("1-3")}, "1-3 doubt"},
		{"a settled span lacks a row", holes(read(ids("1 3 3603"))), listing{rows: ids("3 3603")}, ""},
		{"an update has moved a row to another span", texts, listing{rows: with(1, "2026-01-02 12:00:01", rowsOf(named, "1-2"))}, "1-2 doubt"},
		{"a row precedes a settled tally", readLate(ids("2 3602")), listing{rows: ids("1-2 3602")}, ""},
		{"it is younger than all that were read", readLate(ids("2 3602")), listing{rows: join(other(1, 2*time.Hour), ids("3602"))}, "1 doubt"},
		{"its id was read before a restart too", count(restarted(readLate(ids("2"))), timed, ids("3602")), listing{rows: ids("1 3602")}, "1 doubt"},
		{"a row has no usable id", read(ids("0-1")), listing{rows: join(with(0, "x", ids("1")), ids("1"))}, "x doubt"},
	})
}

func TestFindingHoldsUnlessItsSpanHasGainedRows(t *testing.T) {
	t.Parallel()
	first := read(ids("1 3 7"))
	for _, tc := range []struct {
		name  string
		later Tally
		want  bool // for row 2
	}{
		{"the row is still in no span", read(ids("1 3 7-8")), true},
		{"it was read", read(ids("1 3 7 2")), false},
		{"its neighbors were merged", merged(read(ids("1 3 7-8")), 0, 1), true},
		{"the merged span has gained a row", merged(read(ids("1 3-4 7")), 0, 1), false},
		{"the tally was withdrawn", Tally{Partial: true}, false},
		{"it has restarted", restarted(first), false},
		{"it has other ids", read(rowsOf(named, "1")), false},
		{"it has other times", count(first, untimed, ids("8")), false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := listing{rows: ids("2")}.census(first)
			expect.Equal(t, "the finding holds", c.Unchanged(&tc.later, "outbox", []byte("2"), c.traits[0]), tc.want)
		})
	}
}

func TestBaselineCountsOnlyWhileItsKeysMeanTheSameRows(t *testing.T) {
	t.Parallel()
	after := func(baseline batch, columns ColumnsFunc, rows batch) Tally {
		counter := NewBaselineCounter(timed)
		for i := range baseline {
			counter.Add(&baseline[i])
		}
		stored := count(Tally{Partial: true, Baseline: counter.Baseline()}, columns, rows)
		return stored.WithBaseline()
	}
	sparse := ids("2-200/2")
	testCensus(t, "findings", listedCensus.findings, []censusCase{
		{"nothing was read since", after(ids("2 1"), timed, nil), listing{rows: ids("1-3")}, "1-2 read, 3 never-read"},
		{"a late commit was", after(ids("1 3"), timed, ids("2")), listing{rows: ids("1-4")}, "1-3 read, 4 never-read"},
		{"its last row is the witness", after(ids("3 1"), timed, ids("2")), listing{rows: ids("1-2")}, "1-2 maybe-reused"},
		{"a later row is", after(ids("1"), timed, ids("2-3")), listing{rows: ids("1-2")}, "1-2 maybe-reused"},
		{"an id has a younger row", after(ids("1 3"), timed, ids("2")), listing{rows: join(other(1, time.Hour), ids("3"))}, "1 reused, 3 read"},
		{"a late commit lies in a span with holes", after(sparse, timed, ids("3")), listing{rows: join(ids("3"), sparse)}, "3-200 read"},
		{"one of its ids was read again", after(ids("1-3"), timed, ids("3")), listing{rows: ids("1-3")}, "1-2 inconclusive, 3 read"},
		{"the tally has restarted", after(ids("1"), timed, join(ids("2"), other(2, time.Minute))), listing{rows: ids("1")}, "1 maybe-reused"},
		{"the columns have changed", after(ids("1"), untimed, ids("2")), listing{columns: untimed, rows: ids("1-2")}, "1 inconclusive, 2 read"},
		{"the floor has replaced it", after(ids("1"), timed, ids("2 3602")), listing{rows: ids("1-2 3602")}, "1 earlier, 2-3602 read"},
		{
			"its newest row counts as committed just before the tally's first", after(sparse, timed, committed(9*time.Hour, ids("201"))),
			listing{rows: ids("4 201")}, "4 inconclusive, 201 read",
		},
		{
			"its old rows have settled", after(join(sparse, ids("3800")), timed, committed(-9*time.Hour, ids("3801"))),
			listing{rows: ids("4 3801")}, "4 settled, 3801 read",
		},
	})
}

func TestFindingByASequenceColumn(t *testing.T) {
	t.Parallel()
	listed := func(rows ...batch) listing { return listing{columns: bySequence, rows: join(rows...)} }
	numbers := func(first, last int) batch { return committed(time.Millisecond, sequencedRows(first, last)) }
	holey := join(numbers(1, 20), numbers(22, 22))
	begunLate := count(count(Tally{}, byID, numbers(1, 20)), bySequence, numbers(21, 21), numbers(23, 23))
	overtaken := count(count(Tally{}, byID, numbers(1, 20), numbers(22, 22)), bySequence, numbers(21, 21), numbers(23, 23))
	repeated := count(Tally{}, bySequence, holey, committed(time.Second, with(1, "1", numbers(30, 30))))
	testCensus(t, "findings", listedCensus.findings, []censusCase{
		{"it began after the first rows", begunLate, listed(numbers(1, 23)), "id-1-id-21 read, id-22 never-read, id-23 read"},
		{"one of those has a later number", overtaken, listed(numbers(22, 23)), "id-22 inconclusive, id-23 read"},
		{"a row had no number", count(Tally{}, bySequence, holey, with(1, "0", numbers(30, 30))), listed(numbers(21, 22)), "id-21-id-22 inconclusive"},
		{"a listed row has none", count(Tally{}, bySequence, holey), listed(with(1, "0", numbers(21, 21))), "id-21 inconclusive"},
		{"a number was read twice", count(repeated, bySequence, numbers(40, 40)), listed(numbers(41, 41)), "id-41 inconclusive"},
		{"the highest number is gone", count(Tally{}, bySequence, holey), listed(numbers(1, 2)), "id-1-id-2 maybe-reused"},
		{"the tally was restarted", restarted(count(Tally{}, bySequence, holey)), listed(numbers(1, 2)), "id-1-id-2 inconclusive"},
	})
}

func TestFindingBySequenceHoldsUntilItsNumberIsRead(t *testing.T) {
	t.Parallel()
	first := count(Tally{}, bySequence, sequencedRows(1, 1))
	c := listing{columns: bySequence, rows: sequencedRows(2, 2)}.census(first)
	for _, tc := range []struct {
		name  string
		later Tally
		want  bool
	}{
		{"another number was read", count(first, bySequence, sequencedRows(3, 3)), true},
		{"its number was", count(first, bySequence, sequencedRows(2, 2)), false},
		{"the numbers are no longer counted", count(first, byID, sequencedRows(3, 3)), false},
	} {
		expect.Equal(t, "the finding holds if "+tc.name, c.Unchanged(&tc.later, "outbox", []byte("id-2"), c.traits[0]), tc.want)
	}
}
