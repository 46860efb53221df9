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

// A checkpoint has a ledger, which lists the rows that may not have been published, so that no command takes them for
// delivered (see package evidence). This file updates the ledger for the commands that create or change a checkpoint.

// currentRowsTimeout leaves most of command.Timeout for the rest of a command.
const currentRowsTimeout = 12 * time.Second

// factFunc returns what a command has done to the given tables, for the ledger.
type factFunc func(tables []string) evidence.Fact

// recordInLedger adds a fact to the ledger in c. The caller must save c; s only says how large the ledger may be.
//
// Suppose that the fact is that a part of the log was skipped. Nobody knows which rows that part had, so at first no
// row can be proven delivered, not even a future one. recordInLedger therefore also reads the tables and seals the
// ledger's entry, that is, limits it to the rows that exist now. If the tables cannot be read, fact is called without
// tables, and the entry covers every row until the connector starts and seals it.
func (e Editor) recordInLedger(
	ctx context.Context,
	db source.StartReporter,
	s checkpoint.Store,
	c *checkpoint.Checkpoint,
	fact factFunc,
) {
	state, err := evidence.Load(*c)
	if err != nil {
		e.Log.Warn("discarding the checkpoint's ledger, which a later version may have saved; existing rows can no longer be proven delivered", zap.Error(err))
	}
	current := e.currentRows(ctx, db)
	state.Apply(
		fact(slices.Sorted(maps.Keys(current))),
		// Remapped records each table's id column and row filter, and notices if they have changed.
		evidence.Remapped{Tables: e.mappings.Current(), AnyParked: len(c.Parked) > 0},
		evidence.Sealed(current),
	)
	state.SaveTo(c, s)
}

// currentRows returns the rows of each table, or nil if they cannot be read in time.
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

// firstCheckpoint returns the checkpoint for pos, the first position, which the source has just created. Its ledger has
// the rows that the start leaves out. If that entry needs sealing (see recordInLedger), the connector does it when it
// starts.
func firstCheckpoint(
	name string,
	pos source.Position,
	db source.StartReporter,
	mappings *components.Mappings,
	s checkpoint.Store,
) checkpoint.Checkpoint {
	var state evidence.State
	for _, start := range db.Starts() {
		state.Apply(evidence.Started(start))
	}
	state.Apply(evidence.Remapped{Tables: mappings.Current()})
	first := checkpoint.Checkpoint{Name: name, Position: pos, SavedAt: time.Now().UTC()}
	state.SaveTo(&first, s)
	return first
}
