package pipeline

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/source"
)

// finalPositionTimeout limits the wait for a stream's final position. It is less than readerExitTimeout.
const finalPositionTimeout = time.Second

// reader is the goroutine that moves batches from the stream to the sink. Between batches it runs
// the queued releases and drops.
type reader struct {
	stream     source.Stream
	finisher   finisher               // may be nil
	filter     func(*source.Row) bool // may be nil
	route      routeFunc
	partial    *partialTx
	rejections *rejectionHandler
	publisher  *publisher
	commands   *commandQueue
	status     *statusBoard
	schemas    *schemaWaiter
	recorder   *evidence.Recorder

	unfinished *batch // what remains of a batch that needed a schema
	caughtUp   bool   // nothing was waiting in the log when the stream was last asked
}

// run forwards batches until ctx ends or an error occurs. Calls to the sink use the publishing
// context instead of ctx, so that they continue during a drain.
func (r *reader) run(ctx, publishing context.Context) error {
	r.publisher.bind(publishing)
	defer r.publisher.tracker.drain()
	for {
		r.runOperations(ctx)
		next, cancel := r.commands.interruptOnOperation(ctx)
		var err error
		for err == nil {
			err = r.forward(ctx, next)
		}
		cancel(nil)
		switch {
		case !errors.Is(err, errCommand):
			return err
		case ctx.Err() != nil, r.publisher.tracker.progress().err != nil: // no operation can run; the session is ending
			<-ctx.Done()
			return context.Cause(ctx)
		}
	}
}

// forward is the path of one batch: read, route, validate, publish. next interrupts only the wait
// for the batch or for a schema.
func (r *reader) forward(ctx, next context.Context) error {
	b, err := r.read(ctx, next)
	if err != nil {
		return err
	}
	rows := len(b.Rows)
	b.route(r.route)
	// I5: a row that needs special handling is dealt with before any later row is sent.
	// handle removes that row and all earlier ones from b.
	for ex := r.rejections.firstException(&b); ex != nil; ex = r.rejections.firstException(&b) {
		if err := r.rejections.handle(ctx, &b, ex); err != nil {
			return err
		}
	}
	if b.undecided() {
		return r.postpone(ctx, b)
	}
	if err := r.publisher.publish(ctx, &b); err != nil {
		return err
	}
	r.status.batchPublished(b.Position, b.CaughtUp)
	pace(next, b.Position, rows)
	return nil
}

// postpone publishes the transactions of b that are fully routed, and leaves the rest to the next call of read.
// Publishing part of one would make exactly-once delivery commit that part during an outage.
func (r *reader) postpone(ctx context.Context, b batch) error {
	n, pos := b.boundaryBefore(len(b.messages))
	if err := r.publisher.publish(ctx, b.slice(0, n, pos)); err != nil {
		return err
	}
	b.removeFirst(n)
	r.unfinished = &b
	return nil
}

// read returns the next batch, without the rows that an earlier session delivered.
func (r *reader) read(ctx, next context.Context) (batch, error) {
	if b := r.unfinished; b != nil {
		if err := r.schemas.await(next, b.routeErr); err != nil {
			return batch{}, err
		}
		r.unfinished = nil
		return *b, nil
	}
	received, err := r.receive(ctx, next)
	switch {
	case err != nil && ctx.Err() != nil:
		r.finishStream(ctx)
		return batch{}, context.Cause(ctx)
	case err != nil:
		return batch{}, inSource.wrap(fmt.Errorf("read: %w", err))
	}
	r.status.batchReceived()
	r.publisher.setCaughtUp(received.CaughtUp)
	r.schemas.rowsRead()
	b := batch{Batch: received}
	if err := r.partial.skipDelivered(&b); err != nil {
		return b, err
	}
	r.countDelivered(received.Rows[:b.removed])
	if r.filter != nil {
		b.filter(r.filter)
	}
	if r.publisher.recycler != nil && len(b.Rows) > 0 {
		r.publisher.recycler.adopt(&b)
	}
	return b, nil
}

// finishStream tracks the stream's final position, so that the last save covers all of the log that was read.
// Every earlier batch must have been published.
func (r *reader) finishStream(ctx context.Context) {
	if r.finisher == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), finalPositionTimeout)
	defer cancel()
	final := batch{Batch: source.Batch{Position: r.finisher.Finish(ctx)}}
	_ = r.publisher.publish(ctx, &final) // it fails only if the session has
}

// quietTime without a batch means that the stream has caught up.
const quietTime = 500 * time.Millisecond

// receive returns the stream's next batch. If a gap needs narrowing, it does that first, or once the stream has caught up.
func (r *reader) receive(ctx, next context.Context) (source.Batch, error) {
	for {
		due, needed := r.recorder.CensusDue()
		if !needed {
			b, err := r.stream.Next(next)
			r.caughtUp = b.CaughtUp
			return b, err
		}
		if r.caughtUp && !time.Now().Before(due) {
			r.recorder.NarrowGaps(ctx)
			r.publisher.tracker.markDirty()
		}
		limited, cancel := context.WithTimeout(next, max(time.Until(due), quietTime))
		b, err := r.stream.Next(limited)
		quiet := errors.Is(err, context.DeadlineExceeded) && limited.Err() != nil && next.Err() == nil
		cancel()
		r.caughtUp = b.CaughtUp || quiet
		if !quiet {
			return b, err
		}
	}
}

// countDelivered adds rows that an earlier session delivered to the tally, which ends before their transaction.
func (r *reader) countDelivered(rows []source.Row) {
	for i := range rows {
		if r.filter == nil || r.filter(&rows[i]) {
			r.recorder.Count(rows[i:i+1], "")
		}
	}
}

// runOperations runs the queued releases and drops. If the session fails, the rest stay queued.
func (r *reader) runOperations(ctx context.Context) {
	for r.publisher.tracker.progress().err == nil && ctx.Err() == nil {
		cmd := r.commands.startOperation()
		if cmd == nil {
			return
		}
		r.status.setReadingSuspended(true)
		r.schemas.rowsRead() // a release must see a schema that was just corrected
		n, err := cmd.operation(ctx, r.publisher)
		r.status.setReadingSuspended(false)
		if errors.Is(err, parking.ErrUnfinished) {
			r.commands.endOperation(cmd, n, err)
			return
		}
		// The cause of ctx may itself be a fault, but one that is unrelated to this operation.
		canceled := ctx.Err() != nil && (fault.As(err) == nil || errors.Is(err, context.Cause(ctx)))
		interrupted := canceled || errors.Is(err, errSessionEnded) || errors.Is(err, errLeaseLost)
		if err != nil && interrupted {
			err = wrongState(nil, "See `outboxd status` and the log, then try again.", "the command was interrupted; unsent events stay parked")
		}
		r.commands.endOperation(cmd, n, err)
	}
}
