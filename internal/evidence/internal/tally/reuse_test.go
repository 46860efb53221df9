package tally

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
)

// afterDDL returns copies of rows that are the first since DDL on their table. setTo is as in source.Tx.CounterResets.
func afterDDL(setTo int64, rows batch) (changed batch) {
	for _, row := range rows {
		row.Tx = &source.Tx{CommitAt: row.Tx.CommitAt, CounterResets: map[source.TableName]int64{row.Table.TableName: setTo}}
		changed = append(changed, row)
	}
	return changed
}

// together returns rows as those of the first one's transaction.
func together(rows ...batch) batch {
	all := join(rows...)
	for i := range all {
		all[i].Tx = all[0].Tx
	}
	return all
}

func suspectsOf(t Tally, columns ColumnsFunc, rows batch) string {
	names := map[Overlap]string{InHole: "in a hole", Among: "among", Rewound: "rewound", Taken: "taken"}
	var found []string
	for _, use := range NewCounter(t, columns).Suspects(&t, rows) {
		found = append(found, fmt.Sprint(use.ID, " ", names[use.Overlap]))
	}
	return strings.Join(found, ", ")
}

func TestSuspectIsANewEventWithALowID(t *testing.T) {
	t.Parallel()
	const later = time.Hour
	gappy := merged(read(ids("3-5 7-10 12-15 21-30")), 0, 2)
	dumped := count(gappy, timed, committed(later, ids("3-5 7-9")))
	withFuture := count(gappy, timed, committed(31*time.Second, other(31, 9*later)), ids("32"))
	for _, tc := range []struct {
		name  string
		tally Tally
		rows  batch
		want  string
	}{
		{"ids go on", gappy, ids("31-40 50"), ""},
		{"an exact span has the id", gappy, other(25, later), "25 taken"},
		{"a merged span begins with it", gappy, other(3, later), "3 taken"},
		{"a merged span may have it", gappy, other(8, later), "8 among"},
		{"it is below all spans", gappy, other(1, time.Minute), ""},
		{"earlier ids were read before the tally began", readLate(ids("3-5")), other(1, time.Minute), "1 among"},
		{"a recovery may have forgotten them", gappy, other(1, 2*later), "1 among"},
		{"the same batch has had it", gappy, join(ids("31-32"), other(31, later)), "31 taken"},
		{"a late commit or a pool fills a hole", gappy, other(17, later), ""},
		{"a late commit is older", gappy, committed(later, ids("6")), ""},
		{"rows are read again", gappy, ids("21-30"), ""},
		{"rows are copied back", gappy, committed(later, ids("21-29")), ""},
		{"a transaction moves its own row", gappy, together(other(31, time.Minute), other(31, later)), ""},
		{"a transaction begins in a hole", gappy, together(other(20, later), other(21, later)), "21 taken"},
		{"an earlier row is dated in the future", withFuture, other(25, later), "25 taken"},
		{"old rows follow that one", withFuture, committed(later, ids("25")), ""},
		{"a new row follows those that were copied back", count(gappy, timed, committed(later, ids("21-22"))), other(23, 2*later), "23 taken"},
		{"it follows a dump with gaps", dumped, other(10, 2*later), "10 rewound"},
		{"DDL has set the counter", gappy, afterDDL(1, other(8, later)), "8 taken"},
		{"other DDL may have", gappy, afterDDL(0, other(17, later)), "17 in a hole"},
		{"old rows follow DDL", gappy, afterDDL(1, committed(later, ids("3-4"))), ""},
	} {
		expect.Equal(t, "suspects if "+tc.name, suspectsOf(tc.tally, timed, tc.rows), tc.want)
	}
}

func TestUndatedRowIsSuspectOnlyAfterDDL(t *testing.T) {
	t.Parallel()
	undated := func(*source.Table) Columns { return Columns{ID: "id"} }
	tally, again := count(Tally{}, undated, ids("1-9")), committed(time.Hour, ids("1-4"))
	expect.Equal(t, "suspects without DDL", suspectsOf(tally, undated, again), "")
	expect.Equal(t, "suspects after a dump of three rows", suspectsOf(tally, undated, afterDDL(4, again)), "4 taken")
}

func TestLaterPieceOfATransactionIsComparedWithTheRowsBeforeIt(t *testing.T) {
	t.Parallel()
	before, rows := read(ids("1-3 5-9")), together(other(4, time.Hour), other(5, time.Hour))
	c := NewCounter(before, timed)
	c.Add(rows[:1])
	var found []int64
	for _, use := range c.Suspects(&before, rows[1:]) {
		found = append(found, use.ID)
	}
	expect.Equal(t, "suspects", fmt.Sprint(found), "[5]")
}

func TestTallyKeepsTheIDsThatARestoreHasUndone(t *testing.T) {
	t.Parallel()
	survivors := read(ids("1-3"))
	survivors.KeepPublished("outbox", 60)
	stored := count(survivors, timed)
	expect.Equal(t, "suspects", suspectsOf(stored, timed, other(4, time.Hour)), "4 rewound")
	expect.Equal(t, "suspects once the counter is raised", suspectsOf(stored, timed, other(61, time.Hour)), "")
}
