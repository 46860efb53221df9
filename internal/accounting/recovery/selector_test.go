package recovery

import (
	"cmp"
	"encoding/json"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/evidence/evidencetest"
	"github.com/outboxd/outboxd/source"
)

var numbered = &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id", Kind: source.Number}}}

func numberedColumns(*source.Table) evidence.Columns { return evidence.Columns{ID: "id"} }

func numberedRow(id string) source.Row {
	return source.Row{Table: numbered, Tx: &source.Tx{}, Values: []source.Value{{Data: []byte(id), State: source.Present}}}
}

// Row 6 has a record, and row 5 has none.
func TestSelectorDecidesAndRecords(t *testing.T) {
	t.Parallel()
	created, id := time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC), []byte("5")
	earlier, later := Choices{Since: created}, Choices{Since: created.Add(time.Hour)}
	all := Choices{AllMissing: true}
	listed := func(kind evidence.Reason, accepted bool, maxCreated time.Time) []storedExclusion {
		e := storedExclusion{Kind: kind, Accepted: accepted}
		e.Rows.Add(id, maxCreated)
		return []storedExclusion{e}
	}
	leftOut := listed(evidence.ReasonLeftOut, false, created)
	for _, tc := range []struct {
		name                  string
		exclusions            []storedExclusion
		rules                 Rules
		record                evidence.Record // default: Absent
		read, noTally, legacy bool
		inLog, lastRow        bool
		want                  Counts
		wantLedger            evidence.Reason // of the row after the recovery
	}{
		{name: "row of the gap", want: Counts{FromTable: 1}},
		{name: "row of the gap, older than the topic", record: evidence.MayBeGone, want: Counts{FromTable: 1}},
		{name: "expired", read: true, record: evidence.MayBeGone, want: Counts{Delivered: 1}},
		{name: "expired, on request", read: true, record: evidence.MayBeGone, rules: Rules{Choices: all}, want: Counts{Delivered: 1}},
		{name: "in the log", inLog: true, rules: Rules{Choices: later}, want: Counts{FromLog: 1}},
		{name: "skipped", read: true, exclusions: listed(evidence.ReasonSkipped, false, time.Time{}), rules: Rules{Choices: all}, want: Counts{Skipped: 1}, wantLedger: evidence.ReasonSkipped},
		{name: "dropped without a ledger", legacy: true, noTally: true, rules: Rules{Choices: earlier, Evidence: evidence.RecoveryRules{OldDeadLetters: idsOf("5")}}, want: Counts{Skipped: 1}, wantLedger: evidence.ReasonSkipped},
		{name: "left out", exclusions: leftOut, rules: Rules{Choices: earlier}, want: Counts{LeftOut: 1}, wantLedger: evidence.ReasonLeftOut},
		{name: "an earlier row with its id was left out", exclusions: listed(evidence.ReasonLeftOut, false, created.Add(-time.Second)), want: Counts{FromTable: 1}},
		{name: "listed as left out, but in the log", exclusions: leftOut, inLog: true, want: Counts{FromLog: 1}, wantLedger: evidence.ReasonLeftOut},
		{name: "left out, on request", exclusions: leftOut, rules: Rules{Choices: all}, want: Counts{FromTable: 1}},
		{name: "compacted", read: true, record: evidence.Superseded, want: Counts{Compacted: 1}},
		{name: "compacted or lost", record: evidence.Superseded, want: Counts{Expired: 1}, wantLedger: evidence.ReasonUnverified},
		{name: "delivered to another cluster", read: true, rules: Rules{Choices: later}, want: Counts{TooOld: 1}, wantLedger: evidence.ReasonUnverified},
		{name: "expired or lost", noTally: true, record: evidence.MayBeGone, want: Counts{Expired: 1}, wantLedger: evidence.ReasonUnverified},
		{name: "expired or lost, since", noTally: true, record: evidence.MayBeGone, rules: Rules{Choices: earlier}, want: Counts{FromTable: 1}},
		{name: "missing, before since", rules: Rules{Choices: later}, want: Counts{MissingBeforeSince: 1}, wantLedger: evidence.ReasonGap},
		{name: "accepted earlier", exclusions: listed(evidence.ReasonGap, true, created), want: Counts{LeftOut: 1}, wantLedger: evidence.ReasonGap},
		{name: "accepted earlier, since", exclusions: listed(evidence.ReasonGap, true, created), rules: Rules{Choices: earlier}, want: Counts{FromTable: 1}},
		{name: "no ledger, before a delivered row", legacy: true, noTally: true, want: Counts{Unrecorded: 1}, wantLedger: evidence.ReasonUnverified},
		{name: "no ledger, after the delivered rows", legacy: true, noTally: true, lastRow: true, want: Counts{FromTable: 1}},
		{name: "no ledger, with a snapshot filter", legacy: true, noTally: true, lastRow: true, rules: Rules{Evidence: evidence.RecoveryRules{Filtered: true}}, want: Counts{Unrecorded: 1}, wantLedger: evidence.ReasonUnverified},
		{name: "valid position", noTally: true, rules: Rules{Evidence: evidence.RecoveryRules{Complete: true}}, record: evidence.MayBeGone, want: Counts{Delivered: 1}},
		{name: "valid position, recorded gap", rules: Rules{Evidence: evidence.RecoveryRules{Complete: true}}, exclusions: listed(evidence.ReasonGap, false, created), want: Counts{FromTable: 1}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			rows := []source.Row{numberedRow("6"), numberedRow("5")}
			read := rows[:1]
			if tc.read {
				read = rows
			}
			saved := evidencetest.SavedWithLedger(ledgerOf(t, !tc.legacy, tc.exclusions), "fake:1", numberedColumns, read)
			if tc.noTally {
				saved.Tally = ""
			}
			state, err := evidence.Load(saved)
			must(t, err)
			p, err := evidence.WithoutLog(t.Context(), saved, state, numberedColumns, nil, evidence.PositionLost)
			must(t, err)
			audit := evidence.NewAudit(p, evidence.Cleanup{})

			present := evidence.Row{Table: "outbox", ID: []byte("6"), Rank: 6}
			row := compare.Absence{Record: cmp.Or(tc.record, evidence.Absent), At: created, Row: evidence.Row{Table: "outbox", ID: id, Created: created, Rank: 5, InLog: tc.inLog}}
			if tc.lastRow {
				row.Rank = 7
			}
			audit.AddRow(&present, &rows[0])
			audit.AddRow(&row.Row, &rows[1])
			s := NewSelector(tc.rules, audit, newPlan(t))
			must(t, s.Delivered(present))
			choice, err := s.Absent(row)
			must(t, err)

			got := s.Counts
			got.Delivered--
			got.Oldest, got.Newest = time.Time{}, time.Time{}
			if got != tc.want {
				t.Errorf("counts = %+v, want %+v", got, tc.want)
			}
			expect.Equal(t, "the row is published", choice == compare.Publish, got.FromTable+got.FromLog == 1)
			state.Apply(s.Result(""), evidence.GapsClosed{Tables: []string{"outbox"}})
			if kind := state.ExcludedAs("outbox", id); kind != tc.wantLedger {
				t.Errorf("afterwards the row is excluded as %q, want %q", kind, tc.wantLedger)
			}
			if state.HasGaps([]string{"outbox"}) {
				t.Error("a gap is left")
			}
			accounted := got.Delivered+got.Compacted+got.Skipped == 1
			if counted := !isUncounted(t, state, rows); counted != accounted {
				t.Errorf("the new tally counts the row: %t, want %t", counted, accounted)
			}
		})
	}
}

// Row 4 is another program's, the connector has delivered row 5, and row 6 may have been lost with the log.
func TestSuggestedCommandSendsNoOldRowAgain(t *testing.T) {
	t.Parallel()
	imported, now := time.Now().Add(-30*day), time.Now()
	unverified := storedExclusion{Kind: evidence.ReasonUnverified}
	unverified.Rows.Add([]byte("4"), imported)
	topicA := storedExclusion{Kind: "settings", Reason: `{"usual": {"place": "a"}}`}
	row := func(id string, record evidence.Record, at time.Time) compare.Absence {
		return compare.Absence{Record: record, At: at, Row: evidence.Row{Table: "outbox", ID: []byte(id), Created: at}}
	}
	doubtful := row("6", evidence.Superseded, now)
	for name, c := range map[string]struct {
		topic string
		rows  []compare.Absence
	}{
		"after an import":  {"a", []compare.Absence{row("4", evidence.MayBeGone, imported), row("5", evidence.MayBeGone, now), doubtful}},
		"with a new topic": {"b", []compare.Absence{row("5", evidence.Absent, now), doubtful}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			read := numberedRow("5")
			read.Tx.CommitAt = now
			saved := evidencetest.SavedWithLedger(ledgerOf(t, true, []storedExclusion{unverified, topicA}), "fake:1", numberedColumns, []source.Row{read})
			state, err := evidence.Load(saved)
			must(t, err)
			p, err := evidence.WithoutLog(t.Context(), saved, state, numberedColumns, nil, evidence.PositionLost)
			must(t, err)
			p.CompareWith(t.Context(), evidence.Today{Settings: func(*source.Table) evidence.Settings { return evidence.Settings{Place: c.topic} }})

			selectWith := func(choices Choices) *Selector {
				audit := evidence.NewAudit(p, evidence.Cleanup{})
				audit.AddTable(numbered)
				for i := range c.rows {
					audit.AddRow(&c.rows[i].Row, new(numberedRow(string(c.rows[i].ID))))
				}
				s := NewSelector(Rules{Choices: choices}, audit, newPlan(t))
				for _, row := range c.rows {
					_, err := s.Absent(row)
					must(t, err)
				}
				return s
			}
			var f refusal
			(&review{job: &job{}, gap: &gap{selector: selectWith(Choices{})}}).chooseCommands(&f)
			expect.Equal(t, "rows of the suggested command", selectWith(f.next).Counts.FromTable, 1)
			expect.Equal(t, "rows of --all-missing", selectWith(Choices{AllMissing: true}).Counts.FromTable, 2)
		})
	}
}

// storedExclusion is an exclusion in a checkpoint's ledger.
type storedExclusion struct {
	Kind     evidence.Reason `json:"kind"`
	Reason   string          `json:"reason,omitempty"`
	Accepted bool            `json:"accepted"`
	Rows     source.RowSet   `json:"rows"`
}

func ledgerOf(t *testing.T, recorded bool, exclusions []storedExclusion) string {
	t.Helper()
	text, err := json.Marshal(map[string]any{"tables": map[string]any{"outbox": map[string]any{"recorded": recorded, "exclusions": exclusions}}})
	must(t, err)
	return string(text)
}

// isUncounted reports whether the state's tally lacks the last of the rows.
func isUncounted(t *testing.T, state *evidence.State, rows []source.Row) bool {
	t.Helper()
	p, err := evidence.WithoutLog(t.Context(), checkpoint.Checkpoint{}, state, numberedColumns, nil, evidence.PositionLost)
	must(t, err)
	audit := evidence.NewAudit(p, evidence.Cleanup{})
	var row evidence.Row
	for i := range rows {
		row = evidence.Row{Table: "outbox", ID: rows[i].Values[0].Data}
		audit.AddRow(&row, &rows[i])
	}
	return evidence.NewRecovery(audit, evidence.RecoveryRules{}).FollowsCheckpoint(row)
}

func idsOf(id string) evidence.RowIDs {
	ids := evidence.RowIDs{}
	ids.Add("outbox", []byte(id))
	return ids
}
