package evidence

import (
	"encoding/json"
	"os"
	"slices"
	"strconv"
	"testing"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/source"
)

// loadReleased returns evidence that 0.3.0 has saved. It has read the rows 2, 3, 4 and 6 of "outbox", left out 1,
// skipped 3, and found 5 unlogged. Three other tables have the other stored reasons for a gap.
func loadReleased(t *testing.T) (checkpoint.Checkpoint, *State) {
	t.Helper()
	text, err := os.ReadFile("testdata/0.3.0.json")
	if err != nil {
		t.Fatal(err)
	}
	var stored struct{ Ledger, Tally string }
	if err := json.Unmarshal(text, &stored); err != nil {
		t.Fatal(err)
	}
	saved := checkpoint.Checkpoint{Ledger: stored.Ledger, Tally: stored.Tally}
	state, err := Load(saved)
	if err != nil {
		t.Fatal(err)
	}
	return saved, state
}

func TestReleasedStateIsSavedUnchanged(t *testing.T) {
	t.Parallel()
	saved, state := loadReleased(t)
	var again checkpoint.Checkpoint
	state.SaveTo(&again, nil)
	if again.Ledger != saved.Ledger {
		t.Errorf("the ledger is now %s", again.Ledger)
	}
	if again.Tally != saved.Tally {
		t.Errorf("the tally is now %s", again.Tally)
	}
}

// The reasons of gaps look like messages, but rewording one changes what a stored ledger means.
func TestReleasedReasonsKeepTheirMeaning(t *testing.T) {
	t.Parallel()
	_, state := loadReleased(t)
	if got := state.Unpublished().Children; !slices.Equal(got, []string{"child"}) {
		t.Errorf("unpublished children: %q", got)
	}
	if got := state.Unpublished().Tables; !slices.Equal(got, []string{"outbox"}) {
		t.Errorf("tables with unpublished rows: %q", got)
	}
	if !state.ledger.HasUnsealedGaps() {
		t.Error("the suspicion does not ask for a census")
	}
	state.ledger.GiveUpComparison()
	if got, want := state.Exclusions("suspected")[0].Reason, state.Exclusions("unexamined")[0].Reason; got != want {
		t.Errorf("after a failed census the reason is %q, want %q", got, want)
	}
}

func TestReleasedStateGivesTheSameVerdicts(t *testing.T) {
	t.Parallel()
	saved, state := loadReleased(t)
	p, err := WithoutLog(t.Context(), saved, state, func(*source.Table) Columns { return Columns{ID: "id"} }, nil, PositionLost)
	if err != nil {
		t.Fatal(err)
	}
	want := []Verdict{
		{Status: Excluded, Reason: ReasonLeftOut, AtStart: true}, {Status: Delivered}, {Status: Excluded, Reason: ReasonSkipped}, {Status: Delivered},
		{Status: Missing, Reason: ReasonGap}, {Status: Delivered}, {Status: Missing, Reason: ReasonNeverRead},
	}
	table := &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id", Kind: source.Number}}}
	audit, rows := NewAudit(p, Cleanup{}), make([]Row, len(want))
	for i := range rows {
		rows[i] = Row{Table: "outbox", ID: []byte(strconv.Itoa(i + 1))}
		audit.AddRow(&rows[i], &source.Row{Table: table, Tx: &source.Tx{}, Values: []source.Value{{Data: rows[i].ID, State: source.Present}}})
	}
	for i, row := range rows {
		if got := audit.VerdictFor(p, row, MayBeGone); got != want[i] {
			t.Errorf("row %s: %+v, want %+v", row.ID, got, want[i])
		}
	}
}
