package recovery

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/internal/delivery/ledger"
	"github.com/outboxd/outboxd/source"
)

func TestSelectorDecidesAndRecords(t *testing.T) {
	t.Parallel()
	saved := time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)
	before, id := saved.Add(-time.Hour), []byte("5")
	listed := func(kind ledger.Kind, accepted bool) []ledger.Exclusion {
		e := ledger.Exclusion{Kind: kind, Accepted: accepted}
		e.Rows.Add(id, before)
		return []ledger.Exclusion{e}
	}
	bounded := []ledger.Exclusion{{Kind: ledger.LeftOut, Rows: source.RowSet{Partial: true, MaxID: new(int64(9))}}}
	for _, tc := range []struct {
		name                   string
		exclusions             []ledger.Exclusion
		rules                  Rules
		kind                   compare.Kind // default: Missing
		legacy, complete       bool
		inLog, recent, lastRow bool
		west, predatesTopic    bool
		want                   Counts
		wantLedger             ledger.Kind // of the row after the recovery
	}{
		{name: "old row of the gap", want: Counts{FromTable: 1}},
		{name: "in the log", inLog: true, rules: Rules{Since: saved}, want: Counts{FromLog: 1}},
		{name: "parked", rules: Rules{AllMissing: true, Parked: idsOf("5")}, want: Counts{Parked: 1}},
		{name: "skipped", exclusions: listed(ledger.Skipped, false), rules: Rules{AllMissing: true}, inLog: true, want: Counts{Skipped: 1}, wantLedger: ledger.Skipped},
		{name: "dropped without a ledger", legacy: true, rules: Rules{Since: before, Lettered: idsOf("5")}, want: Counts{Skipped: 1}, wantLedger: ledger.Skipped},
		{name: "left out", exclusions: listed(ledger.LeftOut, false), rules: Rules{Since: before}, want: Counts{LeftOut: 1}, wantLedger: ledger.LeftOut},
		{name: "listed as left out, but in the log", exclusions: listed(ledger.LeftOut, false), inLog: true, want: Counts{FromLog: 1}, wantLedger: ledger.LeftOut},
		{name: "left out, on request", exclusions: listed(ledger.LeftOut, false), rules: Rules{AllMissing: true}, want: Counts{FromTable: 1}},
		{name: "maybe left out", exclusions: bounded, want: Counts{Unrecorded: 1}, wantLedger: ledger.LeftOut},
		{name: "within the bounds, but after the checkpoint", exclusions: bounded, recent: true, want: Counts{FromTable: 1}, wantLedger: ledger.LeftOut},
		{name: "compacted", kind: compare.Compacted, rules: Rules{AllMissing: true}, want: Counts{Compacted: 1}, wantLedger: ledger.Unverified},
		{name: "compacted before a valid position", kind: compare.Compacted, complete: true, want: Counts{Compacted: 1}},
		{name: "missing, and after since in its time zone", west: true, rules: Rules{Since: saved}, want: Counts{FromTable: 1}},
		{name: "delivered to another cluster", predatesTopic: true, rules: Rules{Since: saved}, want: Counts{Abandoned: 1}, wantLedger: ledger.Unverified},
		{name: "expired", kind: compare.Expired, want: Counts{Expired: 1}, wantLedger: ledger.Unverified},
		{name: "expired, since", kind: compare.Expired, rules: Rules{Since: before}, want: Counts{FromTable: 1}},
		{name: "missing, before since", rules: Rules{Since: saved}, want: Counts{Abandoned: 1}, wantLedger: ledger.Gap},
		{name: "accepted earlier", exclusions: listed(ledger.Gap, true), want: Counts{LeftOut: 1}, wantLedger: ledger.Gap},
		{name: "accepted earlier, since", exclusions: listed(ledger.Gap, true), rules: Rules{Since: before}, want: Counts{FromTable: 1}},
		{name: "no ledger, before a delivered row", legacy: true, want: Counts{Unrecorded: 1}, wantLedger: ledger.Unverified},
		{name: "no ledger, after the delivered rows", legacy: true, lastRow: true, want: Counts{FromTable: 1}},
		{name: "no ledger, with a snapshot filter", legacy: true, lastRow: true, rules: Rules{Filtered: true}, want: Counts{Unrecorded: 1}, wantLedger: ledger.Unverified},
		{name: "no ledger, after the checkpoint", legacy: true, recent: true, want: Counts{FromTable: 1}},
		{name: "valid position", complete: true, kind: compare.Expired, want: Counts{Delivered: 1}},
		{name: "valid position, recorded gap", complete: true, exclusions: listed(ledger.Gap, false), want: Counts{FromTable: 1}},
		{name: "valid position, on request", complete: true, rules: Rules{Since: before}, want: Counts{FromTable: 1}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			row := compare.Absence{Kind: compare.Missing, Origin: compare.Origin{Table: "outbox", ID: id, Created: before, Rank: 5, InLog: tc.inLog}}
			if tc.kind != "" {
				row.Kind = tc.kind
			}
			if tc.recent {
				row.Created = saved.Add(time.Second)
			}
			if row.Earliest, row.Latest, row.PredatesTopic = row.Created, row.Created, tc.predatesTopic; tc.west {
				row.Latest = row.Created.Add(5 * time.Hour)
			}
			if tc.lastRow {
				row.Rank = 7
			}
			l := &ledger.Ledger{Tables: map[string]*ledger.Table{"outbox": {Recorded: !tc.legacy, Exclusions: tc.exclusions}}}
			tc.rules.Ledger, tc.rules.Intent = l, Intent{SavedAt: saved, Complete: tc.complete}
			s := NewSelector(tc.rules, newPlan(t))
			must(t, s.Delivered(compare.Origin{Table: "outbox", ID: []byte("6"), Rank: 6}))
			publish, err := s.Absent(row)
			must(t, err)

			got := s.Counts
			got.Delivered, got.Oldest, got.Newest = got.Delivered-1, time.Time{}, time.Time{}
			if got != tc.want || publish != (got.FromTable+got.FromLog == 1) {
				t.Errorf("counts = %+v, publish = %t; want %+v", got, publish, tc.want)
			}
			s.Record("")
			CloseGaps(l, []string{"outbox"})
			if m := l.Lookup("outbox", id, row.Created); m.Kind != tc.wantLedger || HasGaps(l, []string{"outbox"}) {
				t.Errorf("afterwards the ledger has %+v, want %q: %s", m, tc.wantLedger, l.Encode())
			}
		})
	}
}

func idsOf(id string) RowIDs {
	ids := RowIDs{}
	ids.Add("outbox", []byte(id))
	return ids
}
