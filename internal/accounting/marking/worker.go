// Package marking updates the outbox rows whose events are delivered, with the SET clause in OUTBOXD_MARK_DELIVERED,
// the assignment.
//
// The engine passes the id of each event to [Worker.Delivered] once a saved checkpoint covers it. The ids wait in a
// bounded queue, and the updater marks them in batches. An idle connector therefore issues no statement. A hash of
// the published columns goes with each id, and a row is marked only if it still has those values.
//
// The queue is not durable and drops what does not fit, so that marking can never delay publishing. A sweep makes up
// for that: it lists the unmarked rows and queues those that package evidence shows to be delivered. One runs whenever
// this instance becomes active, and whenever ids were missed.
//
// A drain works off the whole queue in a hurry, as at a stop. The rows that it gives up are left to a sweep too.
package marking

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/maintenance"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/source"
)

// validateTimeout is the longest that an unresponsive server delays a start.
const validateTimeout = 10 * time.Second

// Config configures a Worker.
type Config struct {
	// Assignment is OUTBOXD_MARK_DELIVERED, the SET clause of the UPDATE.
	Assignment string
	// Session is shared with purging. The caller closes it.
	Session *maintenance.Session
	// Mapped returns the columns of a table that records depend on.
	Mapped func(*source.Table) ([]string, error)
	// Compare compares the rows of a sweep with their records. It and Remember may be nil.
	Compare  maintenance.CompareFunc
	Remember maintenance.RememberFunc
	// IsTenant may be nil.
	IsTenant func(table string) bool
	Log      *zap.Logger
}

func (c *Config) isTenant(table string) bool { return c.IsTenant != nil && c.IsTenant(table) }

// Prover proves that rows which were visible before the call are delivered.
type Prover interface {
	Prove(ctx context.Context, listed ...evidence.Candidates) (*evidence.Proof, error)
}

// Stats is a snapshot of a Worker's counters.
type Stats struct {
	Marked, Errors uint64
	Backlog        int  // delivered rows that wait to be marked
	CatchingUp     bool // a sweep is due or running, so Backlog is incomplete
}

// Worker marks rows. Validate, Run and Finish must not be called concurrently; the other methods may be.
type Worker struct {
	cfg            Config
	queue          *queue
	rival          rival
	marked, errors atomic.Uint64
}

var _ pipeline.DeliveryReceiver = (*Worker)(nil)

// New returns a Worker. It does not connect.
func New(cfg Config) *Worker { return &Worker{cfg: cfg, queue: newQueue(), rival: rival{log: cfg.Log}} }

// Delivered implements pipeline.DeliveryReceiver.
func (w *Worker) Delivered(events []pipeline.EventID) { w.queue.offer(events) }

// Missed implements pipeline.DeliveryReceiver.
func (w *Worker) Missed() { w.queue.requestSweep() }

// Stats returns the current counters.
func (w *Worker) Stats() Stats {
	backlog, catchingUp := w.queue.state()
	return Stats{Marked: w.marked.Load(), Errors: w.errors.Load(), Backlog: backlog, CatchingUp: catchingUp}
}

// MarkedElsewhere returns the last time at which a new row was found marked, if that has kept happening for minutes and
// has not ended long ago. Otherwise it returns zero.
func (w *Worker) MarkedElsewhere() time.Time { return w.rival.lastSeen(time.Now()) }

// Validate returns a fault if the assignment is invalid for a table. Any other obstacle, such as an unreachable server
// or a missing privilege, must not prevent publishing: it makes the result inconclusive, and Run reports it.
func (w *Worker) Validate(ctx context.Context) (conclusive bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, validateTimeout)
	defer cancel()
	db := newMarkedTables(&w.cfg)
	tables, err := w.cfg.Session.Tables(ctx)
	conclusive = err == nil

	// The assignment must be valid for every table that is listed by name. Of the tenants, one is enough, because an
	// unsuitable tenant must not stop the others. They come last, so the first valid one ends the loop.
	var invalidForTenant error
	for _, t := range tables {
		name := t.Name
		_, err := db.openTable(ctx, name)
		switch {
		case err == nil && w.cfg.isTenant(name):
			return conclusive, nil
		case isInvalidAssignment(err) && w.cfg.isTenant(name):
			invalidForTenant = err
		case isInvalidAssignment(err):
			return true, err
		case err != nil:
			conclusive = false
		}
	}
	return conclusive, invalidForTenant
}

// Run sweeps once and marks delivered rows until released is closed, which means that the lease has ended. It then
// makes a last attempt at the queued rows, which stay delivered whoever holds the lease. Canceling ctx cuts that short.
// next is the source of the checkpoints that prover waits for.
func (w *Worker) Run(ctx context.Context, released <-chan struct{}, prover Prover, next evidence.NextSaved) {
	w.queue.requestSweep()
	sweeping, cancel := context.WithCancel(ctx)
	var sweeps sync.WaitGroup
	sweeps.Go(func() {
		s := &sweeper{worker: w, prover: prover, emit: w.queue.put, nextSaved: next}
		s.run(sweeping)
	})
	u := newUpdater(w)
	u.run(ctx, released)
	cancel()
	sweeps.Wait()
	u.drain(ctx)
}

// Finish completes a sweep that is still due after the engine has stopped, and warns if delivered rows may remain
// unmarked. prover must not depend on the engine.
func (w *Worker) Finish(ctx context.Context, prover Prover) {
	if w.queue.startSweep() {
		u := newUpdater(w)
		s := &sweeper{worker: w, prover: prover, emit: u.markNow}
		err := s.sweep(ctx)
		w.queue.endSweep(err == nil)
		if err != nil {
			w.cfg.Log.Debug("final sweep", zap.Error(err))
		}
	}

	if w.Stats().CatchingUp {
		const fix = "Start outboxd again, and wait until outboxd_mark_catching_up and outboxd_mark_backlog_rows are 0."
		w.cfg.Log.Warn("stopped before all delivered rows were marked; no event is lost, but a poller would publish those rows again", zap.String("fix", fix))
	}
}

// failureLog counts failures and logs each kind once, until it is reset.
type failureLog struct {
	worker *Worker
	logged map[string]bool
}

// report counts err, and logs it if it is the first of its kind. If err is a fault, its code and its advice replace the
// arguments kind and fix.
func (l *failureLog) report(kind, what string, fix fault.Advice, err error, fields ...zap.Field) {
	l.worker.errors.Add(1)
	if f := fault.As(err); f != nil {
		kind = f.Code
		fix = f.Fix.Advice()
		fields = append(fields, zap.String("code", f.Code))
	}
	if l.logged[kind] {
		return
	}
	if l.logged == nil {
		l.logged = map[string]bool{}
	}
	l.logged[kind] = true
	fields = append(fields, zap.Error(err), zap.Stringer("fix", fix))
	l.worker.cfg.Log.Warn(what+"; publishing continues and marking is retried", fields...)
}

func (l *failureLog) anyLogged() bool { return len(l.logged) > 0 }

func (l *failureLog) reset() { clear(l.logged) }
