package compare

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/sortkey"
)

// gapRow is a row of the aggregate "k", ranked by its numeric id unless tied is set. Its value defaults to its id.
type gapRow struct {
	id, value, table, key string
	created               time.Duration // after noon
	inLog, tied           bool
	rank                  int64 // if it is not the id
	tombstone             bool
}

func (r gapRow) event() *Event {
	rank, _ := strconv.ParseInt(r.id, 10, 64)
	rank = cmp.Or(r.rank, rank)
	at := noon.Add(r.created)
	e := &Event{Topic: "t", ID: []byte(r.id), Key: []byte("k" + r.key), Value: []byte(r.id + r.value), At: at, Timestamp: at,
		Origin: evidence.Row{Table: "outbox" + r.table, ID: []byte(r.id), Created: at, Rank: rank, InLog: r.inLog}}
	if r.tied {
		e.Origin.Rank = 0
	}
	if r.tombstone {
		e.Value = nil
	}
	return e
}

func TestFindGap(t *testing.T) {
	t.Parallel()
	compacted := Extent{End: 9, Cleanup: Compacting}
	publishedUntilThen := func(evidence.Row) (bool, time.Time) { return true, gapRow{id: "b"}.event().At }
	for _, tc := range []struct {
		name                        string
		rows, records               []gapRow
		replays                     []gapRow
		extent                      Extent
		options                     GapOptions
		want                        map[string]Kind
		overtaken, ambiguous, extra int64
	}{
		{name: "gap", rows: []gapRow{{id: "1"}, {id: "2"}}, records: []gapRow{{id: "1"}, {id: "1"}}, want: map[string]Kind{"1": delivered, "2": Missing}},
		{name: "a resend was cut short", rows: []gapRow{{id: "1"}, {id: "2"}, {id: "3", inLog: true}, {id: "4", key: "other"}, {id: "5", inLog: true}}, records: []gapRow{{id: "1"}, {id: "2"}, {id: "3"}, {id: "4", key: "other"}, {id: "1"}}, want: map[string]Kind{"1": delivered, "2": Missing, "3 in log": Missing, "4": delivered, "5 in log": Missing}},
		{name: "two resends were cut short", rows: []gapRow{{id: "1"}, {id: "2"}, {id: "3"}}, records: []gapRow{{id: "1"}, {id: "2"}, {id: "3"}, {id: "1"}, {id: "2"}, {id: "3"}, {id: "2"}}, extent: compacted, want: map[string]Kind{"1": delivered, "2": delivered, "3": Missing}},
		{name: "a resend was finished", rows: []gapRow{{id: "1"}, {id: "2"}}, records: []gapRow{{id: "1"}, {id: "2"}, {id: "1"}, {id: "2"}}, want: map[string]Kind{"1": delivered, "2": delivered}},
		{name: "a new event follows a resend", rows: []gapRow{{id: "1"}, {id: "2"}, {id: "3"}}, records: []gapRow{{id: "1"}, {id: "2"}, {id: "1"}, {id: "3"}}, want: map[string]Kind{"1": delivered, "2": delivered, "3": delivered}},
		{name: "a shared id is not a resend", rows: []gapRow{{id: "1"}, {id: "2"}, {id: "1", value: "b", table: "2"}}, records: []gapRow{{id: "1"}, {id: "2"}, {id: "1", value: "b"}}, want: map[string]Kind{"1": delivered, "2": delivered, "1 of outbox2": delivered}},
		{name: "overtaken", rows: []gapRow{{id: "1"}, {id: "2"}}, records: []gapRow{{id: "2"}}, want: map[string]Kind{"1": Missing, "2": delivered}, overtaken: 1},
		{name: "overtaken by a deleted row", rows: []gapRow{{id: "1"}}, records: []gapRow{{id: "2"}}, want: map[string]Kind{"1": Missing}, overtaken: 1, extra: 1},
		{name: "the log follows the table", rows: []gapRow{{id: "1"}, {id: "1", inLog: true}, {id: "2"}}, records: []gapRow{{id: "2"}}, want: map[string]Kind{"1 in log": Missing, "2": delivered}},
		{name: "table preferred", rows: []gapRow{{id: "1"}, {id: "1", inLog: true}}, options: GapOptions{PreferTable: true}, want: map[string]Kind{"1": Missing}},
		{name: "updated after delivery", rows: []gapRow{{id: "1", value: "new"}}, records: []gapRow{{id: "1"}}, want: map[string]Kind{"1": Altered}},
		{name: "overtaken by an expired row", rows: []gapRow{{id: "1", created: time.Hour}, {id: "2", created: -time.Hour}}, extent: Extent{Start: 5, End: 5}, want: map[string]Kind{"1": Missing, "2": Undecided}, overtaken: 1},
		{name: "updated after it was logged", rows: []gapRow{{id: "1", value: "new"}, {id: "1", inLog: true}}, records: []gapRow{{id: "1"}}, want: map[string]Kind{"1 in log": delivered}},
		{name: "two tables share an id", rows: []gapRow{{id: "1"}, {id: "1", value: "b", table: "2"}}, records: []gapRow{{id: "1"}}, want: map[string]Kind{"1": delivered, "1 of outbox2": Missing}},
		{name: "tied", rows: []gapRow{{id: "a", tied: true}, {id: "b", tied: true}}, options: GapOptions{RanksCanRepeat: true}, want: map[string]Kind{"a": Missing, "b": Missing}, ambiguous: 1},
		{name: "tied with a delivered row", rows: []gapRow{{id: "a", tied: true}, {id: "b", tied: true}}, records: []gapRow{{id: "a"}}, options: GapOptions{RanksCanRepeat: true}, want: map[string]Kind{"a": delivered, "b": Missing}},
		{name: "tied with a row delivered after the gap", rows: []gapRow{{id: "a", tied: true}, {id: "b", tied: true}}, records: []gapRow{{id: "a"}}, options: GapOptions{Overrun: true}, want: map[string]Kind{"a": delivered, "b": Missing}, overtaken: 1},
		{name: "overtaken by a purged row", rows: []gapRow{{id: "a"}}, records: []gapRow{{id: "b", created: time.Hour}}, options: GapOptions{Overrun: true}, want: map[string]Kind{"a": Missing}, overtaken: 1, extra: 1},
		{name: "overtaken within the second of a move", rows: []gapRow{{id: "a"}}, records: []gapRow{{id: "b"}}, options: GapOptions{WasPublished: publishedUntilThen}, want: map[string]Kind{"a": Missing}, overtaken: 1, extra: 1},
		{name: "only a replay remains", rows: []gapRow{{id: "1"}}, replays: []gapRow{{id: "1"}, {id: "7"}}, want: map[string]Kind{"1": delivered}},
		{name: "compacted", rows: []gapRow{{id: "1"}, {id: "2"}, {id: "3"}}, records: []gapRow{{id: "2"}}, extent: compacted, want: map[string]Kind{"1": Compacted, "2": delivered, "3": Undecided}},
		{name: "a low id in the log is not compacted", rows: []gapRow{{id: "1", inLog: true}, {id: "2"}}, records: []gapRow{{id: "2"}}, extent: compacted, want: map[string]Kind{"1 in log": Undecided, "2": delivered}},
		{name: "key ends in a tombstone", rows: []gapRow{{id: "1"}, {id: "2", tombstone: true}}, extent: compacted, want: map[string]Kind{"1": Undecided, "2": Undecided}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			c := newGapComparison(t, tc.extent, tc.rows, tc.records, tc.replays)
			got := recordingSelector{}
			tc.options.Selector = got
			tc.options.RankExtra = true
			tc.options.SortKey = func(string) sortkey.Key { return sortkey.Key{Basis: sortkey.Counter} }
			gap, err := c.FindGap(tc.options)
			must(t, err)
			if !maps.Equal(got, tc.want) {
				t.Errorf("rows = %v, want %v", got, tc.want)
			}
			expect.Equal(t, "overtaken rows", gap.Overtaken.Count, tc.overtaken)
			expect.Equal(t, "ambiguous rows", gap.Ambiguous.Count, tc.ambiguous)
			expect.Equal(t, "extra records", gap.Extra.Count, tc.extra)
		})
	}
}

// After a table swap the log has holes, so its rows are published from the table, in the order of the sort key.
func TestLogRefutesTheSortKey(t *testing.T) {
	t.Parallel()
	logged := func(id, key string, rank int64) []gapRow {
		return []gapRow{{id: id, key: key}, {id: id, key: key, inLog: true, rank: rank}}
	}
	for _, tc := range []struct {
		name    string
		rows    []gapRow
		refuted bool
	}{
		{"the same order", slices.Concat(logged("22", "a", 1), []gapRow{{id: "50", key: "a"}}, logged("102", "a", 2)), false},
		{"another order", slices.Concat(logged("102", "a", 1), logged("22", "a", 2)), true},
		{"another order around a hole", slices.Concat(logged("102", "a", 1), []gapRow{{id: "50", key: "a"}}, logged("22", "a", 2)), true},
		{"another order of two aggregates", slices.Concat(logged("102", "a", 1), logged("22", "b", 2)), false},
	} {
		for _, basis := range []sortkey.Basis{sortkey.Counter, sortkey.AssignedID, sortkey.Custom} {
			key := sortkey.Key{Basis: basis}
			c := newGapComparison(t, Extent{}, tc.rows, nil, nil)
			gap, err := c.FindGap(GapOptions{Selector: recordingSelector{}, PreferTable: true, SortKey: func(string) sortkey.Key { return key }})
			must(t, err)
			trust, _ := key.Trust(false, sortkey.Observed{Dispute: gap.Needed[Sorting{Table: "outbox"}], Agreeing: 1000})
			if (trust == sortkey.Refuted) != tc.refuted {
				t.Errorf("%s, basis %v: trust = %v, want refuted = %t", tc.name, basis, trust, tc.refuted)
			}
		}
	}
}

func newGapComparison(t *testing.T, extent Extent, rows, records, replays []gapRow) *Comparison {
	t.Helper()
	c, err := New(Options{Dir: t.TempDir(), ReportExtra: true})
	must(t, err)
	t.Cleanup(c.Close)
	for _, r := range rows {
		must(t, c.AddEvent(r.event()))
	}
	extent.Topic = "t"
	c.SetExtents([]Extent{extent}, nil)
	for i, r := range append(records, replays...) {
		e := r.event()
		must(t, c.AddRecord(&Record{Topic: "t", Offset: int64(i), ID: e.ID, Key: e.Key, Value: e.Value, At: e.At, Replay: i >= len(records)}))
	}
	return c
}

// recordingSelector publishes the rows that Kafka certainly lacks, and takes those that may have expired for delivered.
type recordingSelector map[string]Kind

func (s recordingSelector) note(o evidence.Row, kind Kind) {
	name := string(o.ID)
	if o.InLog {
		name += " in log"
	}
	if o.Table != "outbox" {
		name += " of " + o.Table
	}
	s[name] = kind
}

func (s recordingSelector) Delivered(o evidence.Row) error {
	s.note(o, delivered)
	return nil
}

func (recordingSelector) WasErased([]byte) bool { return false }

func (recordingSelector) Preview(a Absence) Prospect {
	if a.Record == evidence.MayBeGone && a.At.Before(noon) {
		return WasSent
	}
	return Unsent
}

func (s recordingSelector) Absent(a Absence) (Choice, error) {
	kind := map[evidence.Record]Kind{evidence.Absent: Missing, evidence.MayBeGone: Undecided, evidence.Superseded: Compacted, evidence.Differs: Altered}[a.Record]
	if a.Record == evidence.MayBeGone && a.At.After(noon) {
		kind = Missing
	}
	s.note(a.Row, kind)
	if kind == Missing {
		return Publish, nil
	}
	return Omit, nil
}

const delivered = Kind("delivered")

func TestFindGapRefusesPartlyDeliveredDuplicateIDs(t *testing.T) {
	t.Parallel()
	c := newGapComparison(t, Extent{}, []gapRow{{id: "1"}, {id: "1", value: "second"}}, []gapRow{{id: "1"}}, nil)
	gap, err := c.FindGap(GapOptions{Selector: recordingSelector{}, SortKey: func(string) sortkey.Key { return sortkey.Key{} }})
	must(t, err)
	err = gap.RepeatedID
	if !fault.Is(err, fault.CodeTableUnusable) {
		t.Errorf("error = %v, want %s", err, fault.CodeTableUnusable)
	}
}

func TestCompareIgnoresReplays(t *testing.T) {
	t.Parallel()
	rows := []gapRow{{id: "1"}, {id: "2"}, {id: "3"}, {id: "4"}, {id: "5"}}
	c := newGapComparison(t, Extent{}, rows, rows[:2], []gapRow{{id: "1"}, {id: "3"}, {id: "9"}})
	report, err := c.Compare(caughtUp)
	must(t, err)
	expect.Equal(t, "matched events", report.Matched, 3)
	expectCounts(t, report, map[Kind]int64{Missing: 2})
}

func TestLargeFilesAreJoinedInShards(t *testing.T) {
	t.Parallel()
	var rows []gapRow
	for i := range 3000 {
		rows = append(rows, gapRow{id: strconv.Itoa(i)})
	}
	c := newGapComparison(t, Extent{}, rows, rows[:2000], nil)
	c.joins.ShardSize = 300
	report, err := c.Compare(caughtUp)
	must(t, err)
	expect.Equal(t, "matched events", report.Matched, 2000)
	expectCounts(t, report, map[Kind]int64{Missing: 1000})
}

func TestRenumberedRowsAreNotTakenForOtherEvents(t *testing.T) {
	t.Parallel()
	// A gapRow's payload is its id and its value, so 12 with "" is the same event as 1 with "2".
	original, renumbered := gapRow{id: "1", value: "2", inLog: true}, gapRow{id: "12"}
	for name, tc := range map[string]struct {
		rows []gapRow
		want bool
	}{
		"the log has the old id":               {[]gapRow{original, {id: "11"}, renumbered}, true},
		"rows were logged after the listing":   {[]gapRow{original, renumbered, {id: "13"}, {id: "13", inLog: true}, {id: "14", inLog: true}}, true},
		"the table has both of the equal rows": {[]gapRow{original, {id: "1", value: "2"}, renumbered}, false},
		"the log has another, deleted row":     {[]gapRow{{id: "1", inLog: true}, renumbered}, false},
	} {
		c := newGapComparison(t, Extent{}, tc.rows, nil, nil)
		gap, err := c.FindGap(GapOptions{Selector: recordingSelector{}, SortKey: func(string) sortkey.Key { return sortkey.Key{Basis: sortkey.Counter} }})
		must(t, err)
		expect.Equal(t, "renumbered if "+name, gap.Renumbered["outbox"], tc.want)
	}
}
