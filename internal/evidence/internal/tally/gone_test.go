package tally

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
)

func words(all ...string) string { return strings.Join(strings.Fields(strings.Join(all, " ")), " ") }

func TestSummarySaysWhichRowsAreGone(t *testing.T) {
	t.Parallel()
	answer := func(c listedCensus) string {
		s := c.Summary("outbox")
		return words(when(s.Intact, "intact"), when(s.Kept, "kept"), when(s.Gone.All > 0, fmt.Sprint("gone=", s.Gone.All)), when(s.LacksNewestRow(), "newest-gone"))
	}
	texts := func(rows string) batch { return rowsOf(named, rows) }
	keyless := count(Tally{}, untimed, texts("1-3"))
	binary := newTable(source.Bytes)
	testCensus(t, "summary", answer, []censusCase{
		{"no row is gone", read(ids("1-3")), listing{rows: ids("4 1-3")}, "intact kept"},
		{"the table was not listed", read(ids("1-3")), listing{}, "newest-gone"},
		{"nothing was read", read(), listing{columns: untimed, rows: texts("1")}, "intact"},
		{"every row that was read since an upgrade is there", readLate(ids("1")), listing{rows: ids("1")}, "intact kept"},
		{"nothing was counted since an upgrade", readLate(), listing{rows: ids("1")}, ""},
		{"the ids have changed", read(ids("1")), listing{rows: texts("1")}, ""},
		{"rows of two spans are gone", read(ids("1-3 5-7")), listing{rows: ids("3 6-7")}, "kept gone=3"},
		{"a surplus does not make up for another span", merged(read(ids("1 3 5-6")), 0, 1), listing{rows: ids("1-3 6")}, "kept gone=1"},
		{"the newest row is gone", read(ids("1-3")), listing{rows: ids("1-2")}, "kept gone=1 newest-gone"},
		{"a lower id is the newest row", read(ids("2"), other(1, time.Minute)), listing{rows: other(1, time.Minute)}, "kept gone=1"},
		{"another row has the newest id", read(ids("1-2")), listing{rows: join(ids("1"), other(2, time.Second))}, "newest-gone"},
		{"only a withheld row is left", read(ids("1-2")), listing{rows: ids("2"), standings: standing(Withheld, "2")}, "gone=1"},

		{"a skipped row is gone", read(ids("1-3")), listing{rows: ids("1 3"), skipped: ids("2")}, "intact kept"},
		{"another row is gone instead", read(ids("1-3")), listing{rows: ids("2-3"), skipped: ids("2"), standings: standing(Withheld, "2")}, "kept gone=1"},
		{"both are gone", read(ids("1-3")), listing{rows: ids("3"), skipped: ids("2")}, "kept gone=1"},
		{"the skipped row was never counted", merged(read(ids("1 3-4")), 0, 1), listing{rows: ids("1 4"), skipped: ids("2")}, "kept gone=1"},
		{"it is in another span", read(ids("1-2 4-6")), listing{rows: ids("6"), skipped: ids("4")}, "kept gone=3"},
		{"the newest row was skipped", read(ids("1-3")), listing{rows: ids("1-2"), skipped: ids("3")}, "intact kept"},
		{"the oldest row was purged too", read(ids("1-3")), listing{rows: ids("2"), skipped: ids("3")}, "kept gone=1"},
		{"the skipped row had a span of its own", read(ids("1-2 4")), listing{rows: ids("2"), skipped: ids("4")}, "kept gone=1"},
		{"the row before it is gone too", read(ids("1-3")), listing{rows: ids("1"), skipped: ids("3")}, "kept gone=1 newest-gone"},
		{"a later span is gone too", read(ids("1-2 4")), listing{rows: ids("1"), skipped: ids("2")}, "kept gone=1 newest-gone"},

		{"a skipped text id is gone", read(texts("1-3")), listing{rows: texts("1 3"), skipped: texts("2")}, "intact kept"},
		{"it was skipped twice", read(texts("1-4")), listing{rows: texts("4"), skipped: texts("2 2")}, "kept gone=2"},
		{"it is still there", read(texts("1-4")), listing{rows: texts("3-4"), skipped: texts("3"), standings: standing(Withheld, "3")}, "kept gone=2"},
		{"an earlier skip is gone, and a later one was never counted", read(texts("1-3")), listing{rows: texts("1 3"), skipped: texts("2 9")}, "intact kept"},
		{"many are gone", read(texts("1-20")), listing{rows: texts("1 20"), skipped: texts("2-19")}, "intact kept"},
		{"the newest text id was skipped", read(texts("1-3")), listing{rows: texts("2"), skipped: texts("3")}, "kept gone=1"},
		{"only older ones were", read(texts("1-4")), listing{rows: texts("2"), skipped: texts("1")}, "kept gone=2 newest-gone"},
		{"a binary id is named in hex", read(rowsOf(binary, "1-2")), listing{rows: rowsOf(binary, "2"), skipped: with(0, "0x31", ids("1"))}, "intact kept"},
		{"a text id is not", read(texts("1-2")), listing{rows: texts("2"), skipped: with(0, "0x31", ids("1"))}, "kept gone=1"},

		{"erased rows are gone", read(ids("1-100")), listing{rows: ids("1-99/2 100"), erased: ids("2-98/2")}, "intact kept"},
		{"the erasure was interrupted", read(ids("1-100")), listing{rows: ids("1-9 30-100"), erased: ids("10-50")}, "intact kept"},
		{"its remaining rows excuse no others", read(ids("1-100")), listing{rows: ids("10-100"), erased: ids("10-50")}, "kept gone=9"},
		{"the newest rows were erased", read(ids("1-100")), listing{rows: ids("41-56"), erased: ids("57-100")}, "kept gone=40"},
		{"the row before them is gone too", read(ids("1-100")), listing{rows: ids("1-55"), erased: ids("57-100")}, "kept gone=1 newest-gone"},
		{"they were the only rows left", read(ids("1-100")), listing{rows: ids("101"), erased: ids("57-100"), erasure: Erasure{Sole: true}}, "gone=56"},
		{"erased text ids are gone", read(texts("1-100")), listing{rows: texts("3-99/2"), erased: texts("2-100/2")}, "kept gone=1"},
		{"a table without keys lacks only erased rows", keyless, listing{columns: untimed, rows: texts("1 4"), erased: texts("2-3")}, "intact kept"},
		{"all its rows were erased", keyless, listing{columns: untimed, rows: texts("4"), erased: texts("1-3")}, "intact"},
		{"it lacks another one too", keyless, listing{columns: untimed, rows: texts("1 4"), erased: texts("2")}, ""},

		{"a table without keys begins with the read rows", keyless, listing{columns: untimed, rows: texts("1-4")}, "intact kept"},
		{"it has as many other rows", keyless, listing{columns: untimed, rows: texts("4-6")}, ""},
		{"those were committed later", keyless, listing{columns: untimed, rows: texts("4-6"), commitTimes: true}, "newest-gone"},
		{"one was not", keyless, listing{columns: untimed, rows: texts("3-4"), commitTimes: true}, "kept"},
	})
}

func TestRowsAreGoneAmongTheNewestHundred(t *testing.T) {
	t.Parallel()
	answer := func(c listedCensus) string { return when(c.Summary("outbox").Gone.NewestKept, "kept") }
	testCensus(t, "the newest rows", answer, []censusCase{
		{"an older span is gone", read(ids("1 3-102")), listing{rows: ids("3-102")}, "kept"},
		{"that span has the hundredth", read(ids("1 3-101")), listing{rows: ids("3-101")}, ""},
		{"they begin within a span", read(ids("1-10 12-106")), listing{rows: ids("6-10 12-106")}, "kept"},
		{"their first is gone", read(ids("1-10 12-106")), listing{rows: ids("5 7-10 12-106")}, ""},
		{"it was skipped", read(ids("1-10 12-106")), listing{rows: ids("7-10 12-106"), skipped: ids("6")}, "kept"},
		{"one of a later span is gone", read(ids("1-10 12-106")), listing{rows: ids("1-10 13-106")}, ""},
		{"an older row of a span with holes is gone", merged(read(ids("1 3 5-104")), 0, 1), listing{rows: ids("3 5-104")}, "kept"},
		{"a span with holes counts as a whole", merged(read(ids("1 3-200")), 0, 1), listing{rows: ids("3-200")}, ""},
	})
}

func TestYoungRowsThatAreGone(t *testing.T) {
	t.Parallel()
	answer := func(c listedCensus) string {
		gone := c.Summary("outbox").Gone
		return words(fmt.Sprint(gone.Young), when(gone.YoungExact, "exact"), when(c.DeletedEarly("outbox", true), "early"))
	}
	// With the last commit at second 200, the rows after second 100 are young.
	purged := func(rows string) listing { return listing{rows: ids(rows), cutoff: noon} }
	all, holes := read(ids("1-200")), merged(read(ids("1 3-10 12-15")), 0, 1)
	testCensus(t, "young rows that are gone", answer, []censusCase{
		{"a row is gone before the first young one", all, purged("99-100 102-200"), "0 exact"},
		{"one is gone after it", all, purged("101 103-200"), "1 exact early"},
		{"it is in a later span", read(ids("1-150 152-200")), purged("150 153-200"), "1 exact early"},
		{"an old row has a higher id", all, listing{rows: join(ids("101"), other(103, 0), ids("104-200")), cutoff: noon}, "0 exact"},
		{"the row before it is doubtful", all, listing{rows: ids("101 103-200"), cutoff: noon, standings: standing(Doubtful, "101")}, "0 exact"},
		{"the listing begins with a later row", all, purged("103-200 101"), "1 exact early"},
		{"rows are young for a minute", all, listing{rows: ids("190 200"), cutoff: noon.Add(80 * time.Second)}, "9 exact early"},
		{"they are young for less", all, listing{rows: ids("190 200"), cutoff: noon.Add(81 * time.Second)}, "0"},
		{"without a cutoff, every row is young", all, listing{rows: ids("2 4-200")}, "1 exact"},
		{"a span with holes has half of the young rows", holes, listing{rows: ids("7-10 12-15")}, "0 exact"},
		{"it has more than half", holes, listing{rows: ids("6-10 12-15")}, "0"},
		{"it lacks none", holes, listing{rows: ids("1 3-10 12-15")}, "0 exact"},
		{"Unix times make no row young", read(with(1, "1767355200", rowsOf(unixTable(source.Number), "1-200"))), listing{rows: with(1, "1767355200", rowsOf(unixTable(source.Number), "198 200")), cutoff: noon}, "0"},
		{"the newest row is gone", all, purged("1"), "0 early"},
		{"it was backdated to the cutoff", read(ids("1"), committed(time.Hour, other(2, 0))), purged("0"), "0"},
		{"the newest text id is gone", read(rowsOf(named, "1 200")), listing{rows: rowsOf(named, "1"), cutoff: noon}, "0 early"},
	})
}

func TestSummaryHasTheTimeOfTheOldestKeptRow(t *testing.T) {
	t.Parallel()
	rows := ids("3 2 4 5")
	rows[3].Tx = &source.Tx{}
	expect.Equal(t, "the oldest kept row", listing{rows: rows}.census(read(ids("1-5"))).Summary("outbox").OldestKept, noon.Add(2*time.Second))
}

func TestLeftOutRowsAreCountedUntilAPartIsUnknown(t *testing.T) {
	t.Parallel()
	var listed source.RowSet
	listed.Add([]byte("1"), time.Time{})
	counted, uncounted := source.RowSet{Partial: true, Count: 5}, source.RowSet{Partial: true}
	for _, tc := range []struct {
		name  string
		parts []source.RowSet
		want  string
	}{
		{"both are known", []source.RowSet{listed, counted, listed}, "7"},
		{"the first is unknown", []source.RowSet{uncounted, counted}, "too many to count"},
		{"the last is unknown", []source.RowSet{counted, uncounted}, "too many to count"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			rows := LeftOut{Witness: Witness{ID: 1, Content: 1}}
			for _, part := range tc.parts {
				rows.Add(part)
			}
			expect.Equal(t, "rows", rows.CountText(), tc.want)
			expect.Equal(t, "witness", rows.Witness, Witness{})
		})
	}
}

func TestErasedNewestRowLeavesItsPlaceToTheNewestOther(t *testing.T) {
	t.Parallel()
	c := listing{rows: ids("101"), erased: ids("57-100"), erasure: Erasure{Others: noon}}.census(read(ids("1-100")))
	s := c.Summary("outbox")
	expect.Equal(t, "creation time of the newest deleted row", s.NewestCreated, noon)
	expect.Equal(t, "time at which it still existed", s.NewestDeleted, noon.Add(time.Hour))
}

func TestErasedNewestRowIsNoSignOfReusedIDs(t *testing.T) {
	t.Parallel()
	reused := func(rows string) bool {
		return listing{rows: ids(rows), erased: ids("57-100")}.census(read(ids("1-100"))).IDsMayBeReused("outbox")
	}
	expect.Equal(t, "the table ends before the erased rows", reused("1-56"), false)
	expect.Equal(t, "it ends earlier", reused("1-20"), true)
	expect.Equal(t, "it ends among them", reused("1-60"), true)
}

func TestErasureExcusesNoOtherRowAfterARecovery(t *testing.T) {
	t.Parallel()
	for name, table := range map[string]*source.Table{"integer ids": numbered, "text ids": named} {
		erased := rowsOf(table, "2-2000/2")
		before := listing{rows: rowsOf(table, "1-2001/2"), erased: erased}.census(read(rowsOf(table, "1-2001")))
		after := listing{rows: rowsOf(table, "1-999/2 1101-2001/2"), erased: erased}.census(before.recovered())
		expect.Equal(t, name+": rows that are gone", after.Summary("outbox").Gone.All, 50)
	}
}

// The rows up to 100 were read, and a restore has undone those from 91 on. The counter was then raised.
func TestErasureOutlastsARestore(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ erased, restored, withGone string }{
		"before the backup":           {"20-22 40", "1-19 23-39 41-90", "1-19 23-39 41-50 54-90"},
		"after the backup, and again": {"20 95-97", "1-19 21-90", "1-19 21-50 54-90"},
	} {
		t.Run(name, func(t *testing.T) {
			census := func(rows string, tally Tally) listedCensus {
				return listing{rows: ids(rows), erased: ids(tc.erased)}.census(tally)
			}
			oneSpan := func(tally Tally) Tally { return merged(tally, 0, len(tally.tables[0].spans)-1) }
			const later = " 101-200"

			restored := census(tc.restored, read(ids("1-100")))
			require.Equal(t, "the table has gone back", restored.IDsMayBeReused("outbox"), true)
			first := count(restored.recovered(), timed, ids(later))
			expect.Equal(t, "rows that are gone", census(tc.withGone+later, oneSpan(first)).Summary("outbox").Gone.All, 3)

			second := census(tc.restored+later, merged(first, 0, min(1, len(first.tables[0].spans)-1))).recovered()
			expect.Equal(t, "findings after another recovery", census(tc.restored+later, oneSpan(second)).findings(), "1-200 read")
		})
	}
}

// Nothing raises the counter of a column that is not the id. So the new rows get the numbers from 91 on again, some
// before the recovery and some after it.
func TestErasedNumbersAreGivenOutAgainAfterARestore(t *testing.T) {
	t.Parallel()
	newRows := func(first, last int) batch {
		rows := sequencedRows(first, last)
		for _, row := range rows {
			row.Values[0].Data = append(row.Values[0].Data, "-new"...)
		}
		return rows
	}
	census := func(tally Tally, rows ...batch) listedCensus {
		return listing{columns: bySequence, rows: join(rows...), erased: join(sequencedRows(20, 20), sequencedRows(93, 97))}.census(tally)
	}
	restored := census(count(Tally{}, bySequence, sequencedRows(1, 100)), sequencedRows(1, 19), sequencedRows(21, 90), newRows(91, 94))
	require.Equal(t, "the table has gone back", restored.IDsMayBeReused("outbox"), true)
	tally := count(restored.recovered(), bySequence, committed(time.Hour, newRows(95, 200)))

	later := census(tally, restored.rows, newRows(95, 201))
	expect.Equal(t, "findings", later.findings(), "id-1-id-200-new read, id-201-new never-read")
	expect.Equal(t, "rows that are gone", census(tally, restored.rows[3:], newRows(95, 200)).Summary("outbox").Gone.All, 3)
}
