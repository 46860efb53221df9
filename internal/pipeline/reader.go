package pipeline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// finalPositionTimeout limits the wait for a stream's final position. It is less than readerExitTimeout.
const finalPositionTimeout = time.Second

// reader is the goroutine of a session that moves batches from the stream to the sink. Between batches it runs the
// queued operations.
//
// Its methods use three contexts:
//
//	ctx             ends when the session stops reading
//	untilOperation  ends with ctx, or when an operation is queued. It limits only the waits between batches, so that
//	                an operation never interrupts a batch that is being published.
//	publishing      is for calls to the sink. It outlives ctx, so that the events in flight can still be delivered.
type reader struct {
	stream     database.Stream
	finisher   database.Finisher      // may be nil
	filter     func(*source.Row) bool // may be nil
	addColumns func(context.Context, []source.Row) error
	route      routeFunc
	partial    *partialTx
	exceptions *rejectionHandler
	publisher  *publisher
	commands   *commandQueue
	status     *statusBoard
	schemas    *schemaWaiter
	recorder   *evidence.Recorder
	ids        IDGuard             // may be nil
	storedStop *checkpoint.Refused // as of the start of the session

	postponed *batch // what remains of a batch that has to wait for a schema, or for a delayed event
	stop      stop
	caughtUp  bool // nothing was waiting in the log when the stream was last asked
}

// run forwards batches until ctx ends or an error occurs.
func (r *reader) run(ctx, publishing context.Context) error {
	r.publisher.bind(publishing)
	defer r.publisher.tracker.setDraining()
	for {
		// An interrupted release may have left an event in flight that must stay alone, although the stream has a batch
		// ready.
		interrupted := r.runOperations(ctx)
		if !interrupted {
			if err := r.forwardUntilOperation(ctx); !errors.Is(err, errCommand) {
				return err
			}
		}
		// In an ending session the operation stays queued and interrupts each new read, so looping again would spin.
		if r.sessionEnding(ctx) {
			<-ctx.Done()
			return context.Cause(ctx)
		}
	}
}

// sessionEnding reports whether the reader was told to stop, or will be because a batch has failed.
func (r *reader) sessionEnding(ctx context.Context) bool {
	return ctx.Err() != nil || r.publisher.tracker.progress().err != nil
}

// forwardUntilOperation forwards batches until one fails or an operation is queued. In the latter case the error wraps
// errCommand.
func (r *reader) forwardUntilOperation(ctx context.Context) error {
	untilOperation, cancel := r.commands.interruptOnOperation(ctx)
	defer cancel(nil)
	for {
		if err := r.forward(ctx, untilOperation); err != nil {
			return err
		}
	}
}

// forward is the path of one batch: read, route, validate, publish.
func (r *reader) forward(ctx, untilOperation context.Context) error {
	b, err := r.read(ctx, untilOperation)
	if err != nil {
		return err
	}
	rows := len(b.Rows)
	b.route(r.route)
	if err := r.handleExceptions(ctx, &b); err != nil {
		return err
	}
	if b.mustWait() {
		return r.postpone(ctx, b)
	}

	if err := r.publisher.publish(ctx, &b); err != nil {
		return err
	}
	r.status.batchPublished(b.Position, b.CaughtUp)
	pace(untilOperation, b.Position, rows)
	return nil
}

// handleExceptions deals with each exception of b before any later row is sent (I5). b is left with the rows after the
// last of them.
func (r *reader) handleExceptions(ctx context.Context, b *batch) error {
	for {
		ex := r.exceptions.firstException(ctx, b)
		if ex == nil {
			return r.exceptions.letters.send(ctx)
		}
		if ex.checkErr != nil {
			return cmp.Or(context.Cause(ctx), inSink.wrap(ex.checkErr))
		}
		if err := r.exceptions.handle(ctx, b, ex); err != nil { // removes that row and all earlier ones from b
			return err
		}
	}
}

// postpone publishes the transactions of b that are fully routed, and leaves the rest to the next call of read.
// Publishing part of one would make exactly-once delivery commit that part during an outage of the Schema Registry.
// A delay divides its transaction on purpose, so all rows before a delayed one are published.
func (r *reader) postpone(ctx context.Context, b batch) error {
	n, pos := b.boundaryBefore(len(b.messages))
	if err := r.publisher.publish(ctx, b.slice(0, n, pos)); err != nil {
		return err
	}
	if _, isDelayed := errors.AsType[dueSoonError](b.routeErr); isDelayed {
		if err := r.publisher.publish(ctx, b.slice(n, len(b.messages), "")); err != nil {
			return err
		}
		n = len(b.messages)
	}
	b.removeFirst(n)
	r.postponed = &b
	return nil
}

// read returns the next batch, without the rows that an earlier session delivered.
func (r *reader) read(ctx, untilOperation context.Context) (batch, error) {
	if b := r.postponed; b != nil {
		if err := r.awaitRoutable(untilOperation, b.routeErr); err != nil {
			return batch{}, err
		}
		r.postponed = nil
		return *b, nil
	}
	if r.stop.err != nil {
		return batch{}, r.reachStop()
	}

	received, err := r.receive(ctx, untilOperation)
	switch {
	case err != nil && ctx.Err() != nil:
		r.finishStream(ctx)
		return batch{}, context.Cause(ctx)
	case err != nil:
		return batch{}, inSource.wrap(fmt.Errorf("read: %w", err))
	}
	if err := r.addColumns(ctx, received.Rows); err != nil {
		return batch{}, cmp.Or(context.Cause(ctx), inSource.wrap(err))
	}
	r.status.batchReceived()
	r.publisher.sink.setCaughtUp(received.CaughtUp)
	r.schemas.rowsRead() // these rows may need a newer schema than the cached one

	b := batch{Batch: received}
	if err := r.partial.skipDelivered(&b); err != nil {
		return b, err
	}
	alreadyDelivered := received.Rows[:len(received.Rows)-len(b.Rows)]
	r.countDelivered(ctx, alreadyDelivered)
	if err := r.stopAtReusedID(ctx, &b); err != nil { // any row shows the counter, even one that is no event
		return b, cmp.Or(context.Cause(ctx), inSource.wrap(err))
	}
	if r.filter != nil {
		b.filter(r.filter)
	}
	// The earlier transactions are still published, because the setting that lifts this stop may not suit their rows.
	if i, err := r.recorder.FirstRefused(b.Rows); err != nil {
		b.endBefore(i)
		r.stop = stop{err: err}
	}
	if r.publisher.recycler != nil && len(b.Rows) > 0 {
		r.publisher.recycler.adopt(&b)
	}
	return b, nil
}

// awaitRoutable returns nil once the row at which routing stopped with routeErr can be routed again. If ctx ends first,
// another call may continue the wait.
func (r *reader) awaitRoutable(ctx context.Context, routeErr error) error {
	soon, isDelayed := errors.AsType[dueSoonError](routeErr)
	if !isDelayed {
		return r.schemas.await(ctx, routeErr)
	}
	defer r.status.waitForDelay()()
	if retry.Sleep(ctx, time.Until(soon.due)) != nil {
		return context.Cause(ctx)
	}
	return nil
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
	_ = r.publisher.publish(ctx, &final) // an error means that the session has already failed
}

// quietTime without a batch means that the stream has caught up.
const quietTime = 500 * time.Millisecond

// receive returns the stream's next batch.
//
// While it waits, it may also run a census. One is needed if rows may have reached a table without being in the log, as
// after an online schema change. The census (NarrowGaps) finds those rows by comparing the table with the tally. It
// runs once it is due and the stream has caught up. An idle stream returns no batch to say that it has caught up, so as
// long as a census is needed, each wait for a batch has a time limit.
func (r *reader) receive(ctx, untilOperation context.Context) (source.Batch, error) {
	for {
		due, needed := r.recorder.CensusDue()
		if !needed {
			b, err := r.stream.Next(untilOperation)
			r.caughtUp = b.CaughtUp
			return b, err
		}

		if r.caughtUp && !time.Now().Before(due) {
			done := r.status.waitFor(waitLedger)
			r.recorder.NarrowGaps(ctx)
			done()
			r.publisher.tracker.noteChange()
		}
		b, quiet, err := r.nextOrQuiet(untilOperation, max(time.Until(due), quietTime))
		r.caughtUp = b.CaughtUp || quiet
		if !quiet {
			return b, err
		}
	}
}

// nextOrQuiet returns the result of the stream's Next. quiet is true if that failed only because limit has passed.
func (r *reader) nextOrQuiet(ctx context.Context, limit time.Duration) (b source.Batch, quiet bool, err error) {
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	b, err = r.stream.Next(limited)
	limitReached := limited.Err() != nil && ctx.Err() == nil
	return b, limitReached && errors.Is(err, context.DeadlineExceeded), err
}

// countDelivered adds rows that an earlier session delivered to the tally. The saved tally lacks them, because it ends
// before their transaction.
func (r *reader) countDelivered(ctx context.Context, rows []source.Row) {
	for i := range rows {
		if r.filter == nil || r.filter(&rows[i]) {
			r.recorder.Count(ctx, rows[i:i+1], "")
		}
	}
}

// runOperations runs the queued releases and drops. If the session ends during one, the rest stay queued and the result
// is true.
func (r *reader) runOperations(ctx context.Context) (interrupted bool) {
	if r.sessionEnding(ctx) {
		return false
	}
	for {
		cmd := r.commands.startOperation()
		if cmd == nil {
			return false
		}
		r.status.setReadingSuspended(true)
		r.schemas.rowsRead() // a release must see a schema that was just corrected
		done := r.status.waitFor(waitOperation)
		n, err := cmd.operation(ctx, r.publisher)
		done()
		r.status.setReadingSuspended(false)

		if errors.Is(err, parking.ErrUnfinished) { // the next session continues it
			r.commands.endOperation(cmd, n, err)
			return r.sessionEnding(ctx)
		}
		if err != nil && wasInterrupted(ctx, err) {
			err = wrongState(nil, "the command was interrupted",
				fault.Risk("Unsent events stay parked."), fault.Do("See `outboxd status` and the log, then try again."))
		}
		r.commands.endOperation(cmd, n, err)
		if r.sessionEnding(ctx) {
			return true
		}
	}
}

// wasInterrupted reports whether an operation failed with err because its session ended.
func wasInterrupted(ctx context.Context, err error) bool {
	if errors.Is(err, errSessionEnded) || errors.Is(err, errLeaseLost) {
		return true
	}
	if ctx.Err() == nil {
		return false
	}
	// A fault is the operation's own result, unless it is the one with which ctx was canceled.
	return fault.As(err) == nil || errors.Is(err, context.Cause(ctx))
}

// Until it is saved, every batch keeps its position in memory, and a copy of the tally. Both grow with the number of
// tenants, and can be larger than the batch's rows. So a long position counts towards the buffer's limit, and reading
// pauses after a small batch that has one.
const (
	longPosition = 2 << 10              // bytes; a shorter position is negligible
	pausePerByte = 75 * time.Nanosecond // per byte of positionWeight; small batches then add at most 13 MB a second
	smallBatch   = 50                   // rows
)

// positionWeight estimates the bytes that a batch's position and tally take, as twice the length of the position.
// It returns 0 if they are negligible.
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
