package main

import (
	"slices"
	"strings"
	"testing"
)

// Order a has events 1, 2 and 5, and order b has 3 and 6. Event 4 was rolled back.
var (
	committed = []row{
		{1, "a", "OrderPlaced", "{}"}, {2, "a", "OrderPaid", "{}"}, {3, "b", "OrderPlaced", "{}"},
		{5, "a", "OrderShipped", "{}"}, {6, "b", "OrderCancelled", "{}"},
	}
	rolledBack = []int64{4}
)

func recordsOf(ids ...int64) []record {
	var records []record
	for _, id := range ids {
		i := slices.IndexFunc(committed, func(r row) bool { return r.ID == id })
		if i < 0 {
			records = append(records, record{ID: id, Key: "a"})
			continue
		}
		r := committed[i]
		records = append(records, record{ID: id, Key: r.AggregateID, EventType: r.EventType, Value: r.Payload})
	}
	return records
}

func TestCompareCountsEveryDiscrepancy(t *testing.T) {
	t.Parallel()
	other := func(change func(r *record)) []record {
		records := recordsOf(1, 2, 3, 5, 6)
		change(&records[3])
		return records
	}
	tests := []struct {
		name      string
		records   []record
		confirmed []int64
		killedAt  int
		want      report // the constant counts are filled in below
		ok        bool
	}{
		{name: "each event once", records: recordsOf(1, 2, 3, 5, 6), want: report{delivered: 5}, ok: true},
		{name: "orders interleaved differently", records: recordsOf(3, 1, 2, 6, 5), want: report{delivered: 5}, ok: true},
		{name: "replay of unconfirmed events", records: recordsOf(1, 2, 3, 2, 3, 5, 6), confirmed: []int64{1}, killedAt: 3,
			want: report{delivered: 5, duplicates: 2, unconfirmed: 2}, ok: true},
		{name: "replay of a confirmed event", records: recordsOf(1, 2, 3, 1, 2, 5, 6), confirmed: []int64{1}, killedAt: 3,
			want: report{delivered: 5, duplicates: 2, unconfirmed: 2, unexplained: 1}},
		{name: "duplicate without a kill", records: recordsOf(1, 2, 2, 3, 5, 6), killedAt: 6,
			want: report{delivered: 5, duplicates: 1, unconfirmed: 5, unexplained: 1}},
		{name: "third copy", records: recordsOf(1, 1, 1, 2, 3, 5, 6), killedAt: 1,
			want: report{delivered: 5, duplicates: 2, unconfirmed: 1, unexplained: 1}},
		{name: "missing in the middle", records: recordsOf(1, 3, 5, 6), want: report{delivered: 4, missing: 1, outOfOrder: 1}},
		{name: "missing at the end", records: recordsOf(1, 2, 3, 6), want: report{delivered: 4, missing: 1, outOfOrder: 1}},
		{name: "whole order missing", records: recordsOf(1, 2, 5), want: report{delivered: 3, missing: 2}},
		{name: "swapped", records: recordsOf(1, 5, 2, 3, 6), want: report{delivered: 5, outOfOrder: 2}},
		{name: "replay that does not reach the end", records: recordsOf(1, 2, 5, 3, 6, 2), killedAt: 5,
			want: report{delivered: 5, duplicates: 1, unconfirmed: 5, outOfOrder: 1}},
		{name: "rolled back event", records: recordsOf(1, 2, 3, 4, 5, 6), want: report{delivered: 5, phantoms: 1}},
		{name: "record without an id", records: recordsOf(0, 1, 2, 3, 5, 6), want: report{delivered: 5, phantoms: 1}},
		{name: "wrong payload", records: other(func(r *record) { r.Value = "{ }" }), want: report{delivered: 5, altered: 1}},
		{name: "wrong type", records: other(func(r *record) { r.EventType = "" }), want: report{delivered: 5, altered: 1}},
		{name: "wrong key", records: other(func(r *record) { r.Key = "b" }), want: report{delivered: 5, altered: 1, outOfOrder: 2}},
		{name: "wrong partition", records: other(func(r *record) { r.Partition = 1 }), want: report{delivered: 5, outOfOrder: 1}},
		{name: "no records", want: report{missing: 5}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			confirmed := map[int64]bool{}
			for _, id := range tt.confirmed {
				confirmed[id] = true
			}
			tt.want.orders, tt.want.committed, tt.want.rolledBack = 2, 5, 1
			got := compare(expectation{committed, rolledBack, confirmed, tt.killedAt}, tt.records)
			if got != tt.want || got.ok() != tt.ok {
				t.Errorf("compare = %+v, ok %v\nwant      %+v, ok %v", got, got.ok(), tt.want, tt.ok)
			}
		})
	}
}

// A run in which nothing was committed or rolled back proves nothing.
func TestReportRequiresCommitsAndRollbacks(t *testing.T) {
	t.Parallel()
	if compare(expectation{rolledBack: rolledBack}, nil).ok() {
		t.Error("a run without events passed")
	}
	if compare(expectation{committed: committed}, recordsOf(1, 2, 3, 5, 6)).ok() {
		t.Error("a run without rollbacks passed")
	}
}

func TestSabotageIsDetected(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"drop", "swap", "alter", "repeat", "invent"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			want := expectation{committed: committed, rolledBack: rolledBack, confirmed: map[int64]bool{1: true}}
			records, err := sabotage(kind, recordsOf(1, 2, 3, 5, 6), want)
			if err != nil {
				t.Fatal(err)
			}
			if v := compare(want, records); v.ok() {
				t.Errorf("sabotage was not detected: %+v", v)
			}
		})
	}
	if _, err := sabotage("other", recordsOf(1), expectation{}); err == nil {
		t.Error("sabotage accepted an unknown kind")
	}
}

func TestReportHighlightsFailures(t *testing.T) {
	t.Parallel()
	var text strings.Builder
	report{committed: 5, delivered: 4, missing: 1, duplicates: 3, unexplained: 2, rolledBack: 1, phantoms: 1}.print(&text, palette(true))
	for _, want := range []string{"\x1b[31m  missing            1", "2 of them not explained by the kill", "1 records of events that were never committed"} {
		if !strings.Contains(text.String(), want) {
			t.Errorf("the summary lacks %q:\n%s", want, text.String())
		}
	}
}
