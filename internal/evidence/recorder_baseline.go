package evidence

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
)

// baselineWait is how long publishing waits for a baseline. The count has to read the log from the position at which
// the tally begins, and the wait lets it do so before the stream confirms a later one. If the tables take longer to
// count, that continues in the background.
const baselineWait = 2 * time.Second

// baselineCount is a goroutine that makes a tally.Baseline. Nothing else may use Recorder.cfg.Tables until it ends.
type baselineCount struct {
	generation int // identifies the tally that it counts for; a tally that replaces it has another generation
	cancel     context.CancelFunc
	done       chan struct{}
}

// wait returns when the count, which may be nil, or ctx has ended.
func (c *baselineCount) wait(ctx context.Context) error {
	if c == nil {
		return nil
	}
	select {
	case <-c.done:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// stop ends the count, which may be nil, and waits for its goroutine.
func (c *baselineCount) stop() {
	if c != nil {
		c.cancel()
		<-c.done
	}
}

// countBaseline keeps a connector whose tally begins late, as after a cutover from Debezium, from suspecting the earlier
// rows. Say that rows 1 to 1000 were published without being counted, and the tally begins with row 1001. The earlier
// rows would look as if they had bypassed the log.
//
// It starts to count the baseline if the checkpoint has no tally, and waits for up to baselineWait. It calls changed,
// from another goroutine, once the tally has the result. Only the engine's supervisor goroutine may call it, before the
// reader starts.
func (r *Recorder) countBaseline(ctx context.Context, changed func()) {
	at := checkpoint.Checkpoint{Position: r.tally.latest()}
	generation, needed := r.tally.needsBaseline(at.Position)
	if r.cfg.Tables == nil || !needed {
		return
	}
	if r.baseline != nil && r.baseline.generation == generation { // it has been attempted
		return
	}
	r.mu.Lock()
	r.updateLedgerLocked()
	at.Ledger = r.encodedLedger
	// A baseline must not count unpublished rows, so the ledger has to say which those are. It cannot if it has recorded
	// no table. Nor can it with an unsealed gap, which says that rows may be missing, but not yet which.
	usable := len(r.state.ledger.RecordedTables()) > 0 && !r.anyUnsealedGap
	r.mu.Unlock()
	if !usable {
		return
	}

	r.baseline.stop()
	r.startBaselineCount(ctx, at, generation, changed)

	waiting, stopWaiting := context.WithTimeout(ctx, baselineWait)
	defer stopWaiting()
	_ = r.baseline.wait(waiting) // after a timeout the count goes on; the caller notices a canceled ctx by itself
}

// startBaselineCount starts the goroutine that counts the rows before at, adds them to the tally, and calls changed.
// That goroutine becomes r.baseline. Canceling ctx does not end it.
func (r *Recorder) startBaselineCount(ctx context.Context, at checkpoint.Checkpoint, generation int, changed func()) {
	counting, cancel := context.WithTimeout(context.WithoutCancel(ctx), tableQueryTimeout)
	count := &baselineCount{generation: generation, cancel: cancel, done: make(chan struct{})}
	r.baseline = count
	go func() {
		defer close(count.done)
		defer cancel()
		baseline, err := r.cfg.Tables.baseline(counting, at)
		if err != nil {
			r.cfg.Log.Info("could not count the rows that precede the tally; publishing is not affected", zap.Error(err))
			return
		}
		r.tally.setBaseline(generation, baseline)
		changed()
		r.cfg.Log.Info("counted the rows that precede the tally")
	}()
}
