// Package evidencetest makes checkpoints for the tests of commands such as purge and verify. The ledger and the tally
// are encoded, so it lets a real evidence.Recorder write them.
package evidencetest

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
)

// Saved returns the checkpoint that an engine would save at a position. The facts, such as a skipped event, go into its
// ledger. The rows in read go into its tally, and counted names the columns by which they are counted.
func Saved(at source.Position, counted evidence.ColumnsFunc, read []source.Row, facts ...evidence.Fact) checkpoint.Checkpoint {
	return SavedWithLedger("", at, counted, read, facts...)
}

// SavedWithLedger is Saved for a connector that begins with the given encoded ledger.
func SavedWithLedger(
	ledger string,
	at source.Position,
	counted evidence.ColumnsFunc,
	read []source.Row,
	facts ...evidence.Fact,
) checkpoint.Checkpoint {
	const first = "first" // the position at which the connector begins
	recorder := evidence.NewRecorder(evidence.RecorderConfig{Counted: counted, Log: zap.NewNop()})
	defer recorder.Close()

	recorder.Load(checkpoint.Checkpoint{Ledger: ledger}, true)
	recorder.Begin(first)
	recorder.Resume(context.Background(), first, false, false) // adds no tables, and no event is parked

	recorder.Apply(facts...)
	recorder.Count(context.Background(), read, at)
	saved := checkpoint.Checkpoint{Position: at}
	recorder.SaveTo(&saved)
	return saved
}
