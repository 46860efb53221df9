package ops

import (
	"context"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/delivery/ledger"
	"github.com/outboxd/outboxd/internal/delivery/tally"
	"github.com/outboxd/outboxd/source"
)

// currentRowsTimeout leaves most of command.Timeout for the rest of a command.
const currentRowsTimeout = 12 * time.Second

// updateLedger applies change to the ledger of c and seals the new exclusions. change receives the configured tables,
// or none if they cannot be read. The rows of an exclusion then stay unknown until the connector starts.
func (e Editor) updateLedger(ctx context.Context, db source.StartReporter, s checkpoint.Store, c *checkpoint.Checkpoint, change func(l *ledger.Ledger, tables []string)) {
	read := tally.Of(*c) // moving the position does not change what the connector has read
	l, err := ledger.Parse(c.Ledger)
	if err != nil {
		e.Log.Warn("discarding the checkpoint's ledger, which a later version may have saved; existing rows can no longer be proven delivered", zap.Error(err))
		l, read = &ledger.Ledger{}, tally.Tally{Partial: true}
	}
	current := e.currentRows(ctx, db)
	change(l, slices.Sorted(maps.Keys(current)))
	l.Remap(e.mappings.Current(), len(c.Parked) > 0)
	l.Seal(current)
	c.Ledger = l.EncodeFor(s)
	c.Tally = read.Encode(c.Ledger)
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
	var l ledger.Ledger
	read := tally.Tally{LeftOut: map[string]tally.LeftOut{}}
	for _, start := range db.Starts() {
		l.Start(start)
		if rows := read.LeftOut[start.Table]; !start.LeftOut.Empty() {
			rows.Add(start.LeftOut)
			read.LeftOut[start.Table] = rows
		}
	}
	l.FillMappings(mappings.Current())
	text := l.EncodeFor(s)
	return checkpoint.Checkpoint{Name: name, Position: pos, Ledger: text, Tally: read.Encode(text), SavedAt: time.Now().UTC()}
}
