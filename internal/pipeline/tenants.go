package pipeline

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/internal/delivery/tally"
	"github.com/outboxd/outboxd/source"
)

func (r *ledgerRecorder) tenantProblems() []tenant.Problem {
	if r.source.tenants == nil {
		return nil
	}
	return r.source.tenants.Problems()
}

// forgetDeparted removes the tenants that are gone at a position from the ledger and the tally, which would otherwise
// grow forever. No stream may be open. One that the next stream starts is reported again.
func (r *ledgerRecorder) forgetDeparted(at source.Position) {
	if r.source.tenants == nil {
		return
	}
	departed := r.source.tenants.Unlisted(at)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.takeStartsLocked()
	for name := range r.ledger.Tables {
		if departed(name) {
			delete(r.ledger.Tables, name)
			r.stale = true
		}
	}
	r.unsaved = slices.DeleteFunc(r.unsaved, func(start source.TableStart) bool { return departed(start.Table) })
	r.tally.forgetTables(at, departed)
}

func (k *tallyKeeper) forgetTables(at source.Position, gone func(table string) bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if i := k.indexLocked(at); i >= 0 {
		k.points[i].tally.Forget(gone)
	}
	k.leftOut = maps.Clone(k.leftOut)
	maps.DeleteFunc(k.leftOut, func(table string, _ tally.LeftOut) bool { return gone(table) })
}

// Every batch keeps its position and a copy of the tally in memory until it is saved, and both grow with the number of
// tenants. So the batches of many tenants count towards the buffer, and small ones are spaced out.
const (
	longPosition = 2 << 10
	pausePerByte = 75 * time.Nanosecond // about 13 MB a second
	smallBatch   = 50
)

// positionWeight estimates that memory, and is 0 if it is negligible.
func positionWeight(pos source.Position) int {
	if len(pos) < longPosition {
		return 0
	}
	return 2 * len(pos)
}

// pace lets rows accumulate in the stream after a small batch with a long position.
func pace(ctx context.Context, pos source.Position, rows int) {
	if weight := positionWeight(pos); weight > 0 && rows < smallBatch {
		_ = retry.Sleep(ctx, time.Duration(weight)*pausePerByte) // the next read reports a cancellation
	}
}
