package recovery

import (
	"cmp"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/internal/delivery/ledger"
	"github.com/outboxd/outboxd/internal/delivery/proof"
	"github.com/outboxd/outboxd/internal/delivery/tally"
	"github.com/outboxd/outboxd/source"
)

var numbered = &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id", Kind: source.Number}}}

func numberedColumns(*source.Table) tally.Columns { return tally.Columns{ID: "id"} }

func numberedRow(id string) source.Row {
	return source.Row{Table: numbered, Tx: &source.Tx{}, Values: []source.Value{{Data: []byte(id), State: source.Present}}}
}

// Row 6 has a record, and row 5 has none.
func TestSelectorDecidesAndRecords(t *testing.T) {
	t.Parallel()
	created, id := time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC), []byte("5")
	earlier, later := Choices{Since: created}, Choices{Since: created.Add(time.Hour)}
	all := Choices{AllMissing: true}
	listed := func(kind ledger.Kind, accepted bool, maxCreated time.Time) []ledger.Exclusion {
		e := ledger.Exclusion{Kind: kind, Accepted: accepted}
		e.Rows.Add(id, maxCreated)
		return []ledger.Exclusion{e}
	}
	leftOut := listed(ledger.LeftOut, false, created)
	for _, tc := range []struct {
		name                  string
		exclusions            []ledger.Exclusion
		rules                 Rules
		record                proof.Record // default: Absent
		read, noTally, legacy bool
		inLog, lastRow        bool
		want                  Counts
		wantLedger            ledger.Kind // of the row after the recovery
	}{
		{name: "row of the gap", want: Counts{FromTable: 1}},
		{name: "row of the gap, older than the topic", record: proof.MayBeGone, want: Counts{FromTable: 1}},
		{name: "expired", read: true, record: proof.MayBeGone, want: Counts{Delivered: 1}},
		{name: "expired, on request", read: true, record: proof.MayBeGone, rules: Rules{Choices: all}, want: Counts{Delivered: 1}},
		{name: "in the log", inLog: true, rules: Rules{Choices: later}, want: Counts{FromLog: 1}},
		{name: "skipped", read: true, exclusions: listed(ledger.Skipped, false, time.Time{}), rules: Rules{Choices: all}, want: Counts{Skipped: 1}, wantLedger: ledger.Skipped},
		{name: "dropped without a ledger", legacy: true, noTally: true, rules: Rules{Choices: earlier, Lettered: idsOf("5")}, want: Counts{Skipped: 1}, wantLedger: ledger.Skipped},
		{name: "left out", exclusions: leftOut, rules: Rules{Choices: earlier}, want: Counts{LeftOut: 1}, wantLedger: ledger.LeftOut},
		{name: "an earlier row with its id was left out", exclusions: listed(ledger.LeftOut, false, created.Add(-time.Second)), want: Counts{FromTable: 1}},
		{name: "listed as left out, but in the log", exclusions: leftOut, inLog: true, want: Counts{FromLog: 1}, wantLedger: ledger.LeftOut},
		{name: "left out, on request", exclusions: leftOut, rules: Rules{Choices: all}, want: Counts{FromTable: 1}},
		{name: "compacted", read: true, record: proof.Superseded, want: Counts{Compacted: 1}},
		{name: "compacted or lost", record: proof.Superseded, want: Counts{Expired: 1}, wantLedger: ledger.Unverified},
		{name: "delivered to another cluster", read: true, rules: Rules{Choices: later}, want: Counts{TooOld: 1}, wantLedger: ledger.Unverified},
		{name: "expired or lost", noTally: true, record: proof.MayBeGone, want: Counts{Expired: 1}, wantLedger: ledger.Unverified},
		{name: "expired or lost, since", noTally: true, record: proof.MayBeGone, rules: Rules{Choices: earlier}, want: Counts{FromTable: 1}},
		{name: "missing, before since", rules: Rules{Choices: later}, want: Counts{Abandoned: 1}, wantLedger: ledger.Gap},
		{name: "accepted earlier", exclusions: listed(ledger.Gap, true, created), want: Counts{LeftOut: 1}, wantLedger: ledger.Gap},
		{name: "accepted earlier, since", exclusions: listed(ledger.Gap, true, created), rules: Rules{Choices: earlier}, want: Counts{FromTable: 1}},
		{name: "no ledger, before a delivered row", legacy: true, noTally: true, want: Counts{Unrecorded: 1}, wantLedger: ledger.Unverified},
		{name: "no ledger, after the delivered rows", legacy: true, noTally: true, lastRow: true, want: Counts{FromTable: 1}},
		{name: "no ledger, with a snapshot filter", legacy: true, noTally: true, lastRow: true, rules: Rules{Filtered: true}, want: Counts{Unrecorded: 1}, wantLedger: ledger.Unverified},
		{name: "valid position", noTally: true, rules: Rules{Complete: true}, record: proof.MayBeGone, want: Counts{Delivered: 1}},
		{name: "valid position, recorded gap", rules: Rules{Complete: true}, exclusions: listed(ledger.Gap, false, created), want: Counts{FromTable: 1}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			rows := []source.Row{numberedRow("6"), numberedRow("5")}
			counter := tally.NewCounter(tally.Tally{}, numberedColumns)
			counter.Add(rows[:1])
			if tc.read {
				counter.Add(rows[1:])
			}
			var saved checkpoint.Checkpoint
			if !tc.noTally {
				saved.Tally = counter.Encode("")
			}
			l := &ledger.Ledger{Tables: map[string]*ledger.Table{"outbox": {Recorded: !tc.legacy, Exclusions: append([]ledger.Exclusion(nil), tc.exclusions...)}}}
			p, err := proof.WithoutLog(t.Context(), saved, l, nil, proof.Lost)
			must(t, err)
			tc.rules.Ledger, tc.rules.Proof, tc.rules.Audit = l, p, proof.NewAudit(p, numberedColumns)

			present := compare.Origin{Row: proof.Row{Table: "outbox", ID: []byte("6")}, Rank: 6}
			row := compare.Absence{Record: cmp.Or(tc.record, proof.Absent), At: created, Origin: compare.Origin{Row: proof.Row{Table: "outbox", ID: id, Created: created}, Rank: 5, InLog: tc.inLog}}
			if tc.lastRow {
				row.Rank = 7
			}
			tc.rules.Audit.AddRow(&present.Row, &rows[0])
			tc.rules.Audit.AddRow(&row.Row, &rows[1])
			s := NewSelector(tc.rules, newPlan(t))
			must(t, s.Delivered(present))
			publish, err := s.Absent(row)
			must(t, err)

			got := s.Counts
			got.Delivered, got.Oldest, got.Newest = got.Delivered-1, time.Time{}, time.Time{}
			if got != tc.want || publish != (got.FromTable+got.FromLog == 1) {
				t.Errorf("counts = %+v, publish = %t; want %+v", got, publish, tc.want)
			}
			read := s.Record("")
			if accounted := got.Delivered+got.Compacted+got.Skipped == 1; read.Unread("outbox", "id", id) == accounted {
				t.Errorf("the new tally counts the row: %t, want %t", !accounted, accounted)
			}
			l.CloseGaps([]string{"outbox"})
			if m := l.Lookup("outbox", id, created); m.Kind != tc.wantLedger || l.HasGaps([]string{"outbox"}) {
				t.Errorf("afterwards the ledger has %+v, want %q: %s", m, tc.wantLedger, l.Encode())
			}
		})
	}
}

func idsOf(id string) ledger.RowIDs {
	ids := ledger.RowIDs{}
	ids.Add("outbox", []byte(id))
	return ids
}
