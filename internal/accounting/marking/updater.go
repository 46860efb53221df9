package marking

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source/database"
)

const (
	// Bounds of the pause after consecutive failures.
	minPause = 100 * time.Millisecond
	maxPause = 10 * time.Second
	// attemptTimeout ends an attempt on a server that has stopped responding.
	attemptTimeout = time.Minute

	// A drain tries locked rows drainRounds times, and gives up after maxDrainFailures consecutive errors.
	drainRounds      = 3
	drainPause       = 200 * time.Millisecond
	maxDrainFailures = 4
)

// The delays before each retry of rows that were not found, were locked, or made the UPDATE fail. A row that is still
// not found after the last of notFoundDelays is taken to be deleted. The other two lists repeat their last delay.
var (
	notFoundDelays = []time.Duration{time.Second, 5 * time.Second, 30 * time.Second, 5 * time.Minute}
	lockedDelays   = []time.Duration{
		250 * time.Millisecond, time.Second, 2 * time.Second, 5 * time.Second, 10 * time.Second,
	}
	failedDelays = []time.Duration{
		time.Second, 2 * time.Second, 5 * time.Second, 10 * time.Second, 30 * time.Second, time.Minute,
	}
)

var errGaveUp = errors.New("the UPDATE keeps failing")

var (
	connectFix = fault.Run("Check that the database is reachable, and run:", "outboxd check")
	updateFix  = fault.Do("Fix the constraint, trigger or value that makes the assignment in OUTBOXD_MARK_DELIVERED fail.")
	lockFix    = fault.Do("End the transaction that holds a lock on the table, and check that the poller is stopped.")
)

// updater is the goroutine that takes batches from the queue and marks them.
type updater struct {
	worker   *Worker
	queue    *queue
	db       *markedTables
	failures failureLog

	consecutiveFailures int
}

func newUpdater(w *Worker) *updater {
	return &updater{worker: w, queue: w.queue, db: newMarkedTables(&w.cfg), failures: failureLog{worker: w}}
}

// run marks batches until stop is closed or ctx ends. stop lets a running statement finish: an interrupted one would
// keep its locks for a while, and block the drain that follows.
func (u *updater) run(ctx context.Context, stop <-chan struct{}) {
	backoff := retry.NewBackoff(minPause, maxPause)
	for {
		backlog, _ := u.queue.state()
		b, next := u.queue.take(time.Now())

		var wakeUp <-chan time.Time
		added := u.queue.added // set to nil if new rows must not cut the wait short
		if b != nil {
			isBehind := backlog > pacedRows || areSwept(b.rows)
			succeeded := u.attempt(ctx, b)
			switch {
			case !succeeded:
				wakeUp = time.After(backoff.Next())
				added = nil
			case !isBehind: // a pause spreads the load on the database
				backoff.Reset()
				wakeUp = time.After(batchPause)
				added = nil
			default:
				backoff.Reset()
				wakeUp = time.After(0)
			}
		} else if !next.IsZero() {
			wakeUp = time.After(time.Until(next))
		}

		select {
		case <-wakeUp:
		case <-added:
		case <-stop:
			return
		case <-ctx.Done():
			return
		}
	}
}

// markNow queues rows and drains the queue. A sweep uses it once run has returned and nothing else serves the queue.
func (u *updater) markNow(ctx context.Context, table string, rows []row) error {
	if err := u.queue.put(ctx, table, rows); err != nil {
		return err
	}
	complete := u.drain(ctx)
	if !complete && u.keepsFailing() {
		return errGaveUp
	}
	return nil
}

// keepsFailing reports whether a drain must give up.
func (u *updater) keepsFailing() bool { return u.consecutiveFailures >= maxDrainFailures }

// drain marks the queued rows without waiting for long, and reports whether it marked them all. It empties the queue.
func (u *updater) drain(ctx context.Context) (complete bool) {
	defer u.queue.abandon()
	u.consecutiveFailures = 0
	for round := range drainRounds {
		if round > 0 {
			if err := retry.Sleep(ctx, drainPause); err != nil {
				return false
			}
		}

		// expedite sets the due time of every batch to zero, and the loop takes only such batches. So a batch that an
		// attempt postpones waits for the next round.
		u.queue.expedite()
		for ctx.Err() == nil && !u.keepsFailing() {
			b, _ := u.queue.take(time.Time{})
			if b == nil {
				break
			}
			u.attempt(ctx, b)
		}

		if backlog, _ := u.queue.state(); backlog == 0 {
			return true
		}
		if u.keepsFailing() {
			return false
		}
	}
	return false
}

// attempt marks b, which was taken from the queue. It reports false after a failure that calls for a pause.
func (u *updater) attempt(ctx context.Context, b *batch) bool {
	o := u.try(ctx, b)
	// The session may only be out of date: a proxy has closed it while it was idle, or a table is new or has changed.
	unexpected := o.err != nil && !o.unfitTenant && !errors.Is(o.err, database.ErrLockTimeout)
	if o.converted || (unexpected && !b.failed) {
		u.worker.marked.Add(uint64(o.Marked))
		u.worker.cfg.Session.Expire()
		o = u.try(ctx, b)
	}

	// A problem with one tenant must not make the other tables wait, so its batch is given up: done without arguments
	// queues no retry.
	switch {
	case o.err == nil:
		u.handleSuccess(b, o.MarkResult)
	case errors.Is(o.err, errNoTable) && u.worker.cfg.isTenant(b.table): // the table was dropped
		u.queue.done()
	case o.unfitTenant:
		u.queue.done()
		u.queue.requestSweep() // the sweep will meet the same error, and report it
	default:
		if !errors.Is(o.err, database.ErrLockTimeout) {
			u.worker.cfg.Session.Expire()
		}
		u.handleFailure(ctx, b, o.err, o.prepared)
		return false
	}
	return true
}

// outcome is the result of one try at a batch.
type outcome struct {
	marks
	err         error
	prepared    bool // the UPDATE was tried
	unfitTenant bool // the table is a tenant that cannot be prepared without an operator
}

func (u *updater) try(ctx context.Context, b *batch) (o outcome) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	t, err := u.db.openTable(ctx, b.table)
	if err != nil {
		unfit := t.SharedTable != nil && fault.As(err) != nil
		return outcome{err: err, unfitTenant: unfit && u.worker.cfg.isTenant(b.table)}
	}
	o.prepared = true
	o.marks, o.err = t.mark(ctx, b.rows)
	if o.err == nil && o.foundMarked {
		u.worker.rival.sighted(b.table, time.Now())
	}
	for i := range b.rows { // even after an error, the UPDATE may have been committed
		b.rows[i].fresh, b.rows[i].key = false, ""
	}
	return o
}

// handleFailure reports the error of an attempt at b, and queues its rows again. prepared means that the UPDATE was
// tried.
func (u *updater) handleFailure(ctx context.Context, b *batch, err error, prepared bool) {
	u.consecutiveFailures++
	whole := &batch{table: b.table, rows: b.rows, failed: true, notFound: b.notFound, postponements: b.postponements}
	table := zap.String("table", b.table)
	switch {
	case ctx.Err() != nil:
		u.queue.done(whole)
	case !prepared:
		u.failures.report("connect", "cannot mark delivered rows", connectFix, err, table)
		u.queue.done(whole)
	case errors.Is(err, database.ErrLockTimeout):
		u.failures.report("lock", "cannot mark delivered rows", lockFix, err, table)
		u.queue.done(isolate(whole, lockedDelays)...)
	case len(b.rows) == 1 && b.failed: // isolate has narrowed the failure to this row
		id := zap.String("id", cmdline.EventID(b.rows[0].id))
		u.failures.report("row", "cannot mark a delivered row", updateFix, err, table, id)
		u.queue.done(isolate(whole, failedDelays)...)
	default:
		u.failures.report("update", "cannot mark delivered rows", updateFix, err, table)
		u.queue.done(isolate(whole, failedDelays)...)
	}
}

// handleSuccess ends an attempt at b whose UPDATE worked. It schedules a retry for the rows that were locked, and for
// those that were not found, because their transaction may not be visible yet.
func (u *updater) handleSuccess(b *batch, result database.MarkResult) {
	u.consecutiveFailures = 0
	u.worker.marked.Add(uint64(result.Marked))

	var retries []*batch
	if len(result.Locked) > 0 {
		locked := &batch{table: b.table, rows: b.withIDs(result.Locked), postponements: b.postponements}
		retries = append(retries, postpone(locked, lockedDelays))
	}
	notFound := &batch{table: b.table, rows: b.withIDs(result.Missing), notFound: true}
	if b.notFound { // otherwise this is the first UPDATE that did not find them, and the count starts at zero
		notFound.postponements = b.postponements
	}
	if len(notFound.rows) > 0 && notFound.postponements < len(notFoundDelays) {
		retries = append(retries, postpone(notFound, notFoundDelays))
	}
	u.queue.done(retries...)

	if u.failures.anyLogged() && !u.queue.hasFailed() {
		u.failures.reset()
		u.worker.cfg.Log.Info("marking works again")
	}
}

// isolate splits a batch that failed, because one row may be the cause. The halves are due at once; only a single row
// is postponed. One bad row among 200 is thus alone after at most eight splits, and the others are marked.
func isolate(b *batch, delays []time.Duration) []*batch {
	if len(b.rows) == 1 {
		return []*batch{postpone(b, delays)}
	}
	half := len(b.rows) / 2
	return []*batch{
		{table: b.table, rows: b.rows[:half], failed: true, notFound: b.notFound},
		{table: b.table, rows: b.rows[half:], failed: true, notFound: b.notFound},
	}
}

// postpone makes b due after the next of the delays, and returns it.
func postpone(b *batch, delays []time.Duration) *batch {
	b.due = time.Now().Add(delays[min(b.postponements, len(delays)-1)])
	b.postponements++
	return b
}
