package evidence

import (
	"context"
	"strconv"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// The table is emptied and its ids restart. The new rows 1 and 2 are passed over, and row 3 is read.
func TestRowsOfAGapAreNotTakenForEarlierOnesWithTheirIDs(t *testing.T) {
	t.Parallel()
	table := &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id", Kind: source.Number}, {Name: "payload"}}}
	counted := func(*source.Table) Columns { return Columns{ID: "id", Content: []string{"payload"}} }
	row := func(id int, payload string) source.Row {
		return source.Row{Table: table, Tx: &source.Tx{CommitAt: time.Now()}, Values: []source.Value{
			{Data: []byte(strconv.Itoa(id)), State: source.Present}, {Data: []byte(payload), State: source.Present},
		}}
	}
	r := NewRecorder(RecorderConfig{Counted: counted, Log: zap.NewNop()})
	r.Begin("0")
	r.Resume(t.Context(), "0", false, false)
	r.Apply(Started{Table: "outbox"})
	r.Count(t.Context(), []source.Row{row(1, "old"), row(2, "old")}, "1")
	current := []source.Row{row(1, "new"), row(2, "new"), row(3, "new")}
	var passedOver source.RowSet
	passedOver.Add([]byte("1"), time.Time{})
	passedOver.Add([]byte("2"), time.Time{})
	r.Apply(Gap{}, Sealed{"outbox": passedOver})
	r.Count(t.Context(), current[2:], "2")
	saved := checkpoint.Checkpoint{Position: "2"}
	r.SaveTo(&saved)

	state, err := Load(saved)
	if err != nil {
		t.Fatal(err)
	}
	p, err := WithoutLog(t.Context(), saved, state, counted, nil, PositionLost)
	if err != nil {
		t.Fatal(err)
	}
	audit, rows := NewAudit(p, Cleanup{}), make([]Row, len(current))
	for i := range current {
		rows[i] = Row{Table: "outbox", ID: current[i].Values[0].Data}
		audit.AddRow(&rows[i], &current[i])
	}
	if v := audit.VerdictFor(p, rows[0], MayBeGone); v.Status == Delivered {
		t.Error("the new row 1 counts as delivered")
	}
}

// coveredTables is a source that counts the calls of CoveredTables.
type coveredTables struct {
	database.Positions
	calls int
}

func (*coveredTables) TakeStarts() []database.TableStart { return nil }

func (c *coveredTables) CoveredTables(context.Context, source.Position) ([]string, error) {
	c.calls++
	return []string{"outbox", "added"}, nil
}

func TestServerIsAskedOnlyIfTheLedgerLacksATable(t *testing.T) {
	t.Parallel()
	db := &coveredTables{}
	mappings := func() map[string]Mapping { return map[string]Mapping{"outbox": {}, "added": {}} }
	r := NewRecorder(RecorderConfig{Positions: db, Mappings: mappings, Log: zap.NewNop()})
	r.Apply(Started{Table: "outbox"})
	for range 2 {
		r.addMissingTables(t.Context(), "0")
		expect.Equal(t, "calls", db.calls, 1)
		expect.Equal(t, "the added table is recorded", r.state.Recorded("added"), true)
	}
}
