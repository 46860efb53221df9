package ops

import (
	"context"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/source"
)

// currentRowsTimeout leaves most of command.Timeout for the rest of a command.
const currentRowsTimeout = 12 * time.Second

// record adds a fact to the evidence in c, and seals the new exclusions. fact receives the configured tables, or none if
// they cannot be read. The rows of an exclusion then stay unknown until the connector starts.
func (e Editor) record(ctx context.Context, db source.StartReporter, s checkpoint.Store, c *checkpoint.Checkpoint, fact func(tables []string) evidence.Fact) {
	state, err := evidence.Load(*c)
	if err != nil {
		e.Log.Warn("discarding the checkpoint's ledger, which a later version may have saved; existing rows can no longer be proven delivered", zap.Error(err))
	}
	current := e.currentRows(ctx, db)
	state.Apply(
		fact(slices.Sorted(maps.Keys(current))),
		evidence.Remapped{Tables: e.mappings.Current(), AnyParked: len(c.Parked) > 0},
		evidence.Sealed(current),
	)
	state.SaveTo(c, s)
}

func (e Editor) currentRows(ctx context.Context, db source.StartReporter) map[string]source.RowSet {
	ctx, cancel := context.WithTimeout(ctx, currentRowsTimeout)
	defer cancel()
	current, err := db.CurrentRows(ctx)
	if err != nil {
		e.Log.Warn("cannot read the tables' current rows; no row counts as delivered until the connector has started and read them", zap.Error(err))
		return nil
	}
	return current
}

// firstCheckpoint returns the checkpoint for the position that db.Begin has just returned.
// The connector seals its ledger when it starts, if that is necessary.
func firstCheckpoint(name string, pos source.Position, db source.StartReporter, mappings *components.Mappings, s checkpoint.Store) checkpoint.Checkpoint {
	var state evidence.State
	for _, start := range db.Starts() {
		state.Apply(evidence.Started(start))
	}
	state.Apply(evidence.Remapped{Tables: mappings.Current()})
	first := checkpoint.Checkpoint{Name: name, Position: pos, SavedAt: time.Now().UTC()}
	state.SaveTo(&first, s)
	return first
}
