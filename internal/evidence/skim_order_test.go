package evidence

import (
	"fmt"
	"strconv"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sortkey"
)

// The rows 1 to 10 were read, and the first eight are skimmed. The table is sorted by its version, which is 10 times the
// id, except in the missing row 11.
func TestMissingRowThatMayPrecedeSkimmedOnesLowersTheLimits(t *testing.T) {
	t.Parallel()
	table := &source.Table{Schema: "public", Name: "outbox", Columns: []source.Column{{Name: "id", Kind: source.Number}, {Name: "version", Kind: source.Number}}}
	counted := func(*source.Table) Columns { return Columns{ID: "id"} }
	rowWith := func(id, version int) source.Row {
		values := []source.Value{{Data: []byte(strconv.Itoa(id)), State: source.Present}, {Data: []byte(strconv.Itoa(version)), State: source.Present}}
		return source.Row{Table: table, Tx: &source.Tx{}, Values: values}
	}
	var read []source.Row
	for id := 1; id <= 10; id++ {
		read = append(read, rowWith(id, 10*id))
	}
	recorder := NewRecorder(RecorderConfig{Counted: counted, Log: zap.NewNop()})
	defer recorder.Close()
	recorder.Load(checkpoint.Checkpoint{}, true)
	recorder.Begin("first")
	recorder.Resume(t.Context(), "first", false, false)
	recorder.Apply(Started{Table: table.String()})
	recorder.Count(t.Context(), read, "last")
	saved := checkpoint.Checkpoint{Position: "last"}
	recorder.SaveTo(&saved)

	for version, wantLowered := range map[int]bool{75: true, 80: true, 81: false} {
		state, err := Load(saved)
		require.NoError(t, "load", err)
		p, err := WithoutLog(t.Context(), saved, state, counted, nil, PositionLost)
		require.NoError(t, "make a proof", err)
		audit, limits := NewAudit(p, Cleanup{}), SkimLimits{}
		audit.AddTable(table)
		recovery := NewRecovery(audit, RecoveryRules{
			SkimLimits: limits, RecentRows: 2, OrderBy: "version",
			SortKey: func(string) sortkey.Key { return sortkey.Key{Basis: sortkey.Custom} },
		})
		missing := rowWith(11, version)
		_, err = recovery.Skim(table, func(_ []int, take func(*database.Listed) error) error {
			for _, row := range append(read[:10:10], missing) {
				require.NoError(t, "take a row", take(&database.Listed{Row: row}))
			}
			return nil
		}, nil, nil)
		require.NoError(t, "skim", err)
		require.Equal(t, "skimmed rows", recovery.SkimmedRows(), 8)

		row := Row{Table: table.String(), ID: []byte("11"), Rank: 1} // it sorts before the rows 9 and 10
		recovery.AddRow(&row, &database.Listed{Row: missing, Rank: row.Rank})
		recovery.Settle(row, recovery.Examine(row, Absent), Published)
		expect.Equal(t, fmt.Sprint("the limits are lowered for version ", version), len(limits) > 0, wantLowered)
	}
}
