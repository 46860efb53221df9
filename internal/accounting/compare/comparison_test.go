package compare

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"runtime"
	"strconv"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence"
)

var noon = time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)

// event and record are shorthand for the entries of one topic and one aggregate, "k".
type event struct {
	id    string
	value string
	at    time.Duration // after noon; 0: unknown
	exact bool
	tx    string
}

type record struct {
	offset   int64
	id       string
	value    string
	position string
	at       time.Duration // after noon; 0: a day
}

func TestComparison(t *testing.T) {
	t.Parallel()
	const readAt = 100 * time.Hour // after noon
	e := func(id string) event { return event{id: id, value: "v" + id} }
	r := func(offset int64, id string) record { return record{offset: offset, id: id, value: "v" + id} }
	early := func(offset int64, id string) record {
		return record{offset: offset, id: id, value: "v" + id, at: time.Hour}
	}
	at := func(id string, after time.Duration) event { return event{id: id, value: "v" + id, at: after} }
	commit := func(id string, after time.Duration) event {
		return event{id: id, value: "v" + id, at: after, exact: true}
	}
	positioned := func(offset int64, id, position string) record {
		return record{offset: offset, id: id, value: "v" + id, position: position}
	}
	for _, tc := range []struct {
		name    string
		events  []event
		records []record
		extent  Extent
		lagging bool // the connector has passed no row
		parked  bool
		whole   bool
		want    map[Kind]int64
	}{
		{name: "clean", events: []event{e("1"), e("2")}, records: []record{r(0, "1"), r(1, "2")}},
		{name: "missing", events: []event{e("1"), e("2"), e("3")}, records: []record{r(0, "1"), r(1, "3")}, want: map[Kind]int64{Missing: 1}},
		{name: "missing at the end, caught up", events: []event{e("1"), e("2")}, records: []record{r(0, "1")}, want: map[Kind]int64{Missing: 1}},
		{name: "pending at the end", events: []event{e("1"), e("2")}, records: []record{r(0, "1")}, lagging: true, want: map[Kind]int64{Pending: 1}},
		{name: "no time or numeric id, caught up", events: []event{e("a"), e("b")}, records: []record{r(0, "a")}, want: map[Kind]int64{Missing: 1}},
		{name: "altered", events: []event{e("1")}, records: []record{{id: "1", value: "other"}}, want: map[Kind]int64{Altered: 1}},
		{name: "two duplicates", events: []event{e("1"), e("2")}, records: []record{r(0, "1"), r(1, "2"), r(2, "1"), r(3, "2")}, want: map[Kind]int64{Duplicate: 2}},
		{name: "earlier event is the last record", events: []event{{id: "1", value: "v1", tx: "7"}, {id: "2", value: "v2", tx: "7"}},
			records: []record{r(0, "1"), r(1, "2"), r(2, "1")}, want: map[Kind]int64{Duplicate: 1, OutOfOrder: 1}},
		{name: "out of order by position", events: []event{e("1"), e("2")}, records: []record{positioned(0, "2", "0/20#0"), positioned(1, "1", "0/10#3")}, want: map[Kind]int64{OutOfOrder: 1}},
		{name: "in order by position, not by id", events: []event{e("1"), e("2")}, records: []record{positioned(0, "2", "0/FF#0"), positioned(1, "1", "1/0#0")}},
		{name: "out of order by row of one transaction", events: []event{e("1"), e("2")}, records: []record{positioned(0, "2", "u:9#1"), positioned(1, "1", "u:9#0")}, want: map[Kind]int64{OutOfOrder: 1}},
		{name: "across binary logs", events: []event{e("1"), e("2")}, records: []record{positioned(0, "1", "bin.000009:900#0"), positioned(1, "2", "bin.000010:4#0")}},
		{name: "out of order by commit time", events: []event{commit("a", time.Minute), commit("b", 2*time.Minute)}, records: []record{r(0, "b"), r(1, "a")}, want: map[Kind]int64{OutOfOrder: 1}},
		{name: "updated before its timestamp was replaced", events: []event{commit("1", 2*time.Minute), commit("2", time.Minute)},
			records: []record{early(0, "1"), early(1, "2")}},
		{name: "concurrent commits", events: []event{commit("a", time.Minute), commit("b", time.Minute+time.Millisecond)}, records: []record{r(0, "b"), r(1, "a")}, want: map[Kind]int64{Suspect: 1}},
		{name: "ids of overlapping transactions", events: []event{e("1"), e("2")}, records: []record{r(0, "2"), r(1, "1")}, want: map[Kind]int64{Suspect: 1}},
		{name: "ids of one transaction", events: []event{{id: "1", value: "v1", tx: "7"}, {id: "2", value: "v2", tx: "7"}}, records: []record{r(0, "2"), r(1, "1")}, want: map[Kind]int64{OutOfOrder: 1}},
		{name: "marked by one transaction", events: []event{{id: "1", value: "v1", tx: "7"}, {id: "2", value: "v2", tx: "7"}},
			records: []record{early(0, "2"), r(1, "1")}, want: map[Kind]int64{Suspect: 1}},
		{name: "created and committed an hour apart", events: []event{at("1", time.Minute), at("2", time.Hour)},
			records: []record{early(0, "2"), {offset: 1, id: "1", value: "v1", at: time.Minute}}, want: map[Kind]int64{OutOfOrder: 1}},
		{name: "a long transaction commits last", events: []event{at("1", time.Minute), at("2", time.Hour)},
			records: []record{early(0, "2"), r(1, "1")}, want: map[Kind]int64{Suspect: 1}},
		{name: "empty partition", events: []event{e("1")}, extent: Extent{Start: 5}, want: map[Kind]int64{Expired: 1}},
		{name: "expired", events: []event{at("1", 3*time.Hour), at("2", 4*time.Hour)}, records: []record{r(5, "2")}, extent: Extent{Start: 5}, want: map[Kind]int64{Expired: 1}},
		{name: "expired, and the topic begins within its transaction", events: []event{commit("a", time.Hour+time.Microsecond), commit("b", time.Hour+time.Microsecond)}, records: []record{early(5, "b")}, extent: Extent{Start: 5}, want: map[Kind]int64{Expired: 1}},
		{name: "missing in a topic that begins later", events: []event{at("1", time.Hour), at("2", 72*time.Hour)}, records: []record{early(5, "1")}, extent: Extent{Start: 5}, want: map[Kind]int64{Missing: 1}},
		{name: "after an open transaction", events: []event{e("1"), e("2")}, records: []record{r(0, "1")}, extent: Extent{Open: true}, want: map[Kind]int64{Pending: 1}},
		{name: "parked", events: []event{e("1"), e("2")}, records: []record{r(0, "2")}, parked: true, want: map[Kind]int64{Parked: 1}},
		{name: "another connector has the same id", events: []event{e("1")}, records: []record{{id: "1", value: "other"}, r(1, "1")}, whole: true, want: map[Kind]int64{Extra: 1}},
		{name: "only another connector's record", events: []event{e("1")}, records: []record{{id: "1", value: "other"}}, lagging: true, want: map[Kind]int64{Pending: 1}},
		{name: "deleted row", events: []event{e("2")}, records: []record{r(0, "1"), r(1, "2")}, whole: true, want: map[Kind]int64{Extra: 1}},
		{name: "committed during the reading", events: []event{e("1")}, records: []record{r(0, "1"), {offset: 1, id: "2", at: readAt + time.Millisecond}}, whole: true},
		{name: "a record outside of the range", events: []event{e("2")}, records: []record{r(0, "1"), r(1, "2")}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			c, err := New(Options{Dir: t.TempDir(), ReportExtra: tc.whole, EventsReadAt: noon.Add(readAt)})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			for _, e := range tc.events {
				x := Event{Topic: "t", ID: []byte(e.id), Key: []byte("k"), Value: []byte(e.value), PartitionHash: 0, HasCommitTime: e.exact, Tx: e.tx}
				if e.at != 0 {
					x.At = noon.Add(e.at)
					x.Timestamp = x.At
				}
				must(t, c.AddEvent(&x))
			}
			tc.extent.Topic = "t"
			c.SetExtents([]Extent{tc.extent}, nil)
			for _, r := range tc.records {
				must(t, c.AddRecord(&Record{Topic: "t", Offset: r.offset, ID: []byte(r.id), Key: []byte("k"), Value: []byte(r.value), Position: r.position, At: noon.Add(cmp.Or(r.at, 24*time.Hour+time.Millisecond))}))
			}
			statuses := caughtUp
			if tc.lagging {
				statuses = fixedVerdict{Status: evidence.Pending}
			}
			if tc.parked {
				statuses = fixedVerdict{Status: evidence.Parked}
			}
			report, err := c.Compare(statuses)
			must(t, err)
			expectCounts(t, report, tc.want)
		})
	}
}

// One of two relays started later and is lagging. Within their common range, each lacks one event.
func TestComparesTwoRelays(t *testing.T) {
	t.Parallel()
	c, err := New(Options{Dir: t.TempDir(), ReportExtra: true, OtherRelay: true})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	record := func(id string, offset int64) *Record {
		return &Record{Topic: "t", Offset: offset, ID: []byte(id), Key: []byte("k"), Value: []byte(id), At: noon}
	}
	for i, id := range []string{"before", "1", "2", "lost", "4", "after"} {
		must(t, c.AddRecordAsEvent(record(id, int64(i))))
	}
	c.SetExtents([]Extent{{Topic: "t"}}, nil)
	for i, id := range []string{"1", "more", "2", "4"} {
		must(t, c.AddRecord(record(id, int64(i))))
	}
	report, err := c.Compare(caughtUp)
	must(t, err)
	want := map[Kind]int64{Expired: 1, Pending: 1, Missing: 1, Extra: 1}
	expectCounts(t, report, want)
	expect.Equal(t, "matched events", report.Matched, 3)
}

// Retention deletes the records 1 to 3 of one relay after the first has been read.
func TestRecordsThatExpireDuringTheReadAreNoDifference(t *testing.T) {
	t.Parallel()
	for _, side := range []int{eventSide, recordSide} {
		c, err := New(Options{Dir: t.TempDir(), ReportExtra: true, OtherRelay: true})
		must(t, err)
		defer c.Close()
		c.SetExtents([]Extent{{Topic: "t"}}, nil)
		whole, shortened, expire := c.AddRecordAsEvent, c.AddRecord, c.ExpireRecords
		if side == eventSide {
			whole, shortened, expire = c.AddRecord, c.AddRecordAsEvent, c.ExpireEvents
		}
		for offset, id := range []string{"1", "2", "3", "4", "5"} {
			r := &Record{Topic: "t", Offset: int64(offset), ID: []byte(id), Key: []byte("k"), Value: []byte(id), At: noon}
			must(t, whole(r))
			switch id {
			case "2":
				expire("t", 0, 3)
			case "1", "4", "5":
				must(t, shortened(r))
			}
		}
		report, err := c.Compare(caughtUp)
		must(t, err)
		expectCounts(t, report, map[Kind]int64{Expired: 2})
	}
}

// A large comparison spills to disk, loses nothing and removes its files.
func TestLargeComparisonUsesBoundedMemory(t *testing.T) { // not parallel: it measures the heap
	const every, budget = 1000, 24 << 20
	n := 200_000
	if os.Getenv("OUTBOXD_TEST_LONG") != "" {
		n = 1_000_000
	}
	heap := func() uint64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	dir, before, peak, findings := t.TempDir(), heap(), uint64(0), 0
	c, err := New(Options{Dir: dir, OnFinding: func(Finding) error {
		if findings++; findings%100 == 0 {
			peak = max(peak, heap())
		}
		return nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	for i := range n {
		id, key := strconv.AppendInt(nil, int64(i), 10), fmt.Appendf(nil, "k%d", i%100)
		must(t, c.AddEvent(&Event{Topic: "t", ID: id, Key: key, Value: id, PartitionHash: -1, Tx: "7"}))
		r := Record{Topic: "t", Offset: int64(i), ID: id, Key: key, Value: id}
		switch i % every {
		case 7:
			continue
		case 8: // reported during the join
			r.Value = nil
		case 9: // reported during the order check
			r.Offset += every
		}
		must(t, c.AddRecord(&r))
	}
	report, err := c.Compare(caughtUp)
	must(t, err)
	each := int64(n / every)
	want := map[Kind]int64{Missing: each, Altered: each, OutOfOrder: each}
	expect.Equal(t, "matched events", report.Matched, int64(n)-each)
	expectCounts(t, report, want)
	expect.Equal(t, "aggregates ordered by id", report.Order[byID], 100)
	t.Logf("%d MiB peak heap", (peak-before)>>20)
	if peak > before+budget {
		t.Errorf("%d MiB of heap, want at most %d", (peak-before)>>20, budget>>20)
	}
	c.Close()
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("%d temporary files remain", len(left))
	}
}

// An aggregate that exceeds the in-memory sort limit is still checked.
func TestLargeAggregate(t *testing.T) {
	t.Parallel()
	c, err := New(Options{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	const n, early = 2005, 706
	c.orders.SortLimit = 100
	for i := range n {
		id, key := fmt.Appendf(nil, "%d", i), []byte("k")
		if i%10 == 3 {
			key = []byte("l")
		}
		offset := int64(i)
		if i == early { // published after all others
			offset = n
		}
		must(t, c.AddEvent(&Event{Topic: "t", ID: id, Key: key, Value: id, PartitionHash: -1, Tx: "7"}))
		must(t, c.AddRecord(&Record{Topic: "t", Offset: offset, ID: id, Key: key, Value: id}))
	}
	report, err := c.Compare(caughtUp)
	must(t, err)
	expect.Equal(t, "matched events", report.Matched, n)
	expectCounts(t, report, map[Kind]int64{OutOfOrder: 1})
	expect.Equal(t, "aggregates ordered by id", report.Order[byID], 2)
}

func TestID(t *testing.T) {
	t.Parallel()
	headers := map[string]string{"id": "7", "quoted": `"a\"b"`, "whole": `{"schema":{"type":"string"},"payload":"x"}`}
	header := func(name string) ([]byte, bool) {
		v, ok := headers[name]
		if !ok {
			return nil, false
		}
		return []byte(v), true
	}
	for _, tc := range []struct{ where, value, want string }{
		{"header:id", "", "7"},
		{"header:quoted", "", `a"b`},
		{"header:whole", "", "x"},
		{"header:none", "", ""},
		{"json:$.id", `{"id":12345678901234567890}`, "12345678901234567890"},
		{"json:$.after.id", `{"after":{"id":"q"}}`, "q"},
		{"json:$.id", `no JSON`, ""},
	} {
		id, err := ParseID(tc.where)
		if err != nil {
			t.Fatal(err)
		}
		if got := id.Extract(header, []byte(tc.value)); string(got) != tc.want {
			t.Errorf("%s of %s = %q, want %q", tc.where, tc.value, got, tc.want)
		}
	}
	for _, bad := range []string{"", "id", "header:", "json:$", "json:$.", "json:$.a[0]"} {
		if _, err := ParseID(bad); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
	got := ClearMember([]byte(`{"id":"1","occurredAt":"2026","payload":{"occurredAt":"x"}}`), "occurredAt")
	expect.Equal(t, "value with an empty member", string(got), `{"id":"1","occurredAt":"","payload":{"occurredAt":"x"}}`)
}

func expectCounts(t *testing.T, report Report, want map[Kind]int64) {
	t.Helper()
	if !maps.Equal(report.Counts, want) {
		t.Errorf("findings = %v, want %v", report.Counts, want)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fixedVerdict gives its verdict to every row without a record. If that is Missing, Kafka may explain the absence.
type fixedVerdict evidence.Verdict

var caughtUp = fixedVerdict{Status: evidence.Missing, Reason: evidence.ReasonNeverRead}

func (fixedVerdict) Found(evidence.Row)              {}
func (fixedVerdict) WasPassedOver(evidence.Row) bool { return false }

func (v fixedVerdict) Absent(_ evidence.Row, r evidence.Record) evidence.Verdict {
	switch {
	case v.Status != evidence.Missing, r == evidence.Absent:
		return evidence.Verdict(v)
	case r == evidence.Hidden:
		return evidence.Verdict{Status: evidence.Pending}
	}
	return evidence.Verdict{Status: evidence.Delivered}
}
