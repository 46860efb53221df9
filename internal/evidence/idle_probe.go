package evidence

import (
	"context"
	"errors"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/source"
)

// idleAfter is a little more than the usual interval between the saves of a connector that has events.
const idleAfter = 1200 * time.Millisecond

// idleProbe ends a command's wait for a checkpoint that would add nothing.
//
// The log also grows without events: by other tables' writes and, on Postgres, by the server's own. A connector saves
// such progress only after 3 to 60 seconds. If no event follows its checkpoint, a scan proves as much at once.
//
// A scan costs the server more than a wait. So the probe scans only if the connector seems to be idle, and only up to
// the first event. Whatever goes wrong, the wait continues.
type idleProbe struct {
	prover *Prover
	logEnd string

	first, tried *checkpoint.Checkpoint
	triedNew     bool   // a checkpoint that was saved during the wait
	proof        *Proof // set once try has succeeded
}

// try reports whether nothing is pending after saved, which the store had just now.
func (i *idleProbe) try(ctx context.Context, saved checkpoint.Checkpoint) bool {
	if !i.isDue(saved) {
		return false
	}
	i.tried = &saved
	p := i.prover
	proof, err := p.proveAt(ctx, withoutEvents{p.cfg.Log}, saved, i.logEnd)
	if err != nil || !proof.CoversAll(p.cfg.Tables) || proof.Interruption != nil || proof.AwaitsCensus() {
		return false
	}
	i.proof = proof
	return true
}

// isDue reports whether saved is new to the probe, and either old or the first that was saved during the wait. Unless
// the connector is behind, that one has all earlier events.
func (i *idleProbe) isDue(saved checkpoint.Checkpoint) bool {
	switch {
	case i.first == nil:
		i.first = &saved
	case i.tried != nil && saved.Equal(*i.tried):
		return false
	case !i.triedNew && !saved.Equal(*i.first):
		i.triedNew = true
		return true
	}
	return time.Since(saved.SavedAt) >= idleAfter
}

var errPending = errors.New("an event is pending")

// withoutEvents is a Log whose scans fail at the first event.
type withoutEvents struct{ Log }

func (l withoutEvents) ScanLog(ctx context.Context, from source.Position, logEnd string, _ func([]source.Row) error) error {
	return l.Log.ScanLog(ctx, from, logEnd, func(rows []source.Row) error {
		if len(rows) > 0 {
			return errPending
		}
		return nil
	})
}
