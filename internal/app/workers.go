package app

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/accounting/lookup"
	"github.com/outboxd/outboxd/internal/accounting/maintenance"
	"github.com/outboxd/outboxd/internal/accounting/marking"
	"github.com/outboxd/outboxd/internal/accounting/purge"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/server/metrics"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source/database"
)

// markingGrace is how long marking continues after the lease has ended, or after the drain timeout in a shutdown.
// A stop must take less than the drain timeout plus 10 s.
const markingGrace = 5 * time.Second

// workers runs marking and purging in the background, on one database session and each with a prover of its own.
//
// Both start whenever the engine acquires the lease. Purging ends with the lease. Marking goes on briefly, because rows
// that were delivered remain so whoever holds the lease next.
type workers struct {
	parts *wiring.Parts
	log   *zap.Logger
	feed  *pipeline.Feed                 // reports the engine's leases and saved checkpoints
	lease atomic.Pointer[database.Lease] // under which the workers are running and save their notes, or nil

	session   *maintenance.Session   // closed after each lease, so that it does not outlast a change of the primary
	purger    *purge.Worker          // nil unless rows are purged
	marker    *marking.Worker        // nil unless rows are marked
	prover    *evidence.Prover       // the marker's
	scanning  *evidence.Prover       // replaces prover once the engine has stopped
	caches    []interface{ Reset() } // the workers' comparers and provers
	validated bool                   // the SQL assignment in OUTBOXD_MARK_DELIVERED needs no further validation
}

// newWorkers returns nil if no worker is configured. Otherwise it also connects the workers to the engine's
// configuration, so it must be called before pipeline.New.
func newWorkers(
	p *wiring.Parts,
	engine *pipeline.Config,
	recordAltered func(table string, ids [][]byte),
	missing *missingWatch,
	meters *metrics.Metrics,
	log *zap.Logger,
) (_ *workers, err error) {
	if !p.Maintenance.HasWorker() {
		return nil, nil //nolint:nilnil // documented
	}
	w := &workers{parts: p, log: log}
	access := w.maintenance(log.Named("maintenance"))
	if p.Source.MySQL() { // from one login to the next, the source remembers what the binlog has shown about a replica
		if access.DB, err = p.NewDatabase(nil, access.Log); err != nil {
			return nil, err
		}
	}
	w.session = maintenance.NewSession(access.Open)
	w.session.Warn = preflight.LogTo(log.Named("maintenance"))

	var receiver pipeline.DeliveryReceiver
	if p.Maintenance.MarkDelivered != "" {
		log := log.Named("marking")
		comparer := lookup.NewRowComparer(p.Config, p.Topics())
		w.caches = append(w.caches, comparer)
		w.marker = marking.New(marking.Config{
			Assignment: p.Maintenance.MarkDelivered,
			IsTenant:   p.IsTenant,
			Log:        log,
			Session:    w.session,
			Mapped:     engine.Published,
			Compare:    comparer.Compare,
			Remember:   recordAltered,
		})
		receiver = w.marker
		engine.OpenSink = w.validateBefore(engine.OpenSink)
		meters.Marking(w.marker.Stats)
	}

	// A prover needs a ledger for each table. The engine starts any that is missing, with the table's current rows as
	// unverified.
	engine.AdoptTables = true

	// The feed needs the marker, and the provers need the feed.
	w.feed = pipeline.NewFeed(engine, receiver)
	if w.marker != nil {
		w.prover, err = p.NewWorkerProver(w.feed.NextSaved, log)
		if err != nil {
			return nil, err
		}
		w.caches = append(w.caches, w.prover)
		w.scanning, err = p.NewCommandProver(log)
		if err != nil {
			return nil, err
		}
	}

	if p.Maintenance.PurgeAfter != nil {
		log := log.Named("purge")
		prover, err := p.NewWorkerProver(w.feed.NextSaved, log)
		if err != nil {
			return nil, err
		}
		connector, comparer := ops.PurgeConnector(w.maintenance(log), prover)
		w.caches = append(w.caches, comparer, prover)
		connector.Losses = watchedNote{connector.Losses, missing}
		w.purger = purge.NewWorker(connector, w.session, *p.Maintenance.PurgeAfter, meters.PurgeHooks(p.Name), log)
		w.purger.IsTenant = p.IsTenant
		w.purger.Remember = recordAltered
	}
	return w, nil
}

// maintenance returns a worker's access to the database and to the notes, which it saves under the current lease.
func (w *workers) maintenance(log *zap.Logger) wiring.Maintenance {
	return wiring.Maintenance{Parts: w.parts, Log: log, Lease: w.currentLease}
}

func (w *workers) currentLease() checkpoint.Lease {
	if lease := w.lease.Load(); lease != nil {
		return *lease
	}
	return nil
}

// validateBefore wraps open so that it first validates OUTBOXD_MARK_DELIVERED, if that was impossible at startup, as
// when the database was down. The engine opens a sink after it has reached the database, and before it publishes.
func (w *workers) validateBefore(open sinkOpener) sinkOpener {
	return func(ctx context.Context) (sink.Sink, error) {
		if !w.validated {
			// If this attempt is inconclusive too, publishing proceeds, and the marker reports the obstacle.
			if _, err := w.validate(ctx); err != nil {
				return nil, err
			}
			w.validated = true
		}
		return open(ctx)
	}
}

func (w *workers) validate(ctx context.Context) (conclusive bool, _ error) {
	defer w.session.Close()
	return w.marker.Validate(ctx)
}

// runWith runs the engine, and the workers beside it. A shutdown has two steps, each of which ends a context:
//
//  1. stop is closed, which ends untilStop. Purging ends and the engine drains, while marking goes on.
//  2. The drain timeout and markingGrace have passed, which ends untilDeadline. Marking ends too, finished or not.
func (w *workers) runWith(ctx context.Context, stop <-chan struct{}, engine *pipeline.Engine) (err error) {
	untilStop, cancelUntilStop := context.WithCancel(ctx)
	untilDeadline, cancelUntilDeadline := context.WithCancel(ctx)
	var shutdownTimer sync.WaitGroup
	defer shutdownTimer.Wait()
	defer cancelUntilDeadline()
	shutdownTimer.Go(func() {
		defer cancelUntilDeadline()
		select {
		case <-stop:
		case <-untilDeadline.Done():
		}
		cancelUntilStop()
		_ = retry.Sleep(untilDeadline, w.parts.DrainTimeout+markingGrace)
	})

	if w.parts.Prints() {
		w.log.Warn("OUTBOXD_SINK is stdout, so rows are marked or purged as delivered once their events are printed")
	}
	if w.marker != nil {
		defer w.scanning.Close() //nolint:errcheck // it only reads
	}
	done := engine.WaitFor("the database to check the settings for marking or purging")
	err = w.checkSettings(untilStop)
	done()
	if err != nil {
		return err
	}

	engineExited := make(chan struct{})
	var jobs sync.WaitGroup
	jobs.Go(func() { w.runDuringEachLease(untilStop, untilDeadline, engineExited) })
	err = engine.Run(ctx, untilStop.Done())
	close(engineExited)
	jobs.Wait()
	return err
}

// checkSettings runs before a first start creates anything, and on a standby too.
func (w *workers) checkSettings(ctx context.Context) (err error) {
	if err := w.parts.CheckMaintenanceURL(ctx, w.log); err != nil {
		return err
	}
	if w.marker != nil {
		w.validated, err = w.validate(ctx)
	}
	return err
}

// runDuringEachLease runs the workers each time that the engine acquires the lease, until the engine has exited.
func (w *workers) runDuringEachLease(untilStop, untilDeadline context.Context, engineExited <-chan struct{}) {
	for {
		var lease database.Lease
		select {
		case lease = <-w.feed.Leases():
		case <-engineExited:
			// The engine may have acquired a lease, delivered events and exited since the last look. Their rows still
			// have to be marked.
			select {
			case lease = <-w.feed.Leases():
			default:
				return
			}
		}
		w.runDuring(untilStop, untilDeadline, lease, engineExited)
	}
}

// runDuring runs the workers until lease ends or the engine exits. Marking then catches up in two steps:
//
//  1. The marker's Run updates the rows that are still in its queue.
//  2. In a shutdown, its Finish also searches the table for delivered rows that never got into the queue, if there may
//     be any. A program that polls the table can then take over without publishing them again.
func (w *workers) runDuring(untilStop, untilDeadline context.Context, lease database.Lease, engineExited <-chan struct{}) {
	for _, cache := range w.caches { // `outboxd recover` may have had the lease in between
		cache.Reset()
	}
	w.lease.Store(&lease)
	defer w.session.Close()
	purgingCtx, stopPurging := context.WithCancel(untilStop)
	defer stopPurging()
	markingCtx, stopMarking := context.WithCancel(untilDeadline)
	defer stopMarking()

	leaseEnded := make(chan struct{})
	var active sync.WaitGroup
	if w.purger != nil {
		active.Go(func() { w.purger.Run(purgingCtx) })
	}
	if w.marker != nil {
		active.Go(func() { w.marker.Run(markingCtx, leaseEnded, w.prover, w.feed.NextSaved) })
	}
	select {
	case <-lease.Done():
	case <-engineExited:
	}

	// Step 1. It needs a time limit of its own only outside a shutdown, in which untilDeadline provides one.
	stopPurging()
	close(leaseEnded)
	shuttingDown := untilStop.Err() != nil
	if !shuttingDown {
		grace := time.AfterFunc(markingGrace, stopMarking)
		defer grace.Stop()
	}
	active.Wait()
	w.lease.Store(nil)

	// Step 2. The engine saves no more checkpoints to wait for, so the prover must read the log itself.
	if shuttingDown && w.marker != nil {
		w.marker.Finish(untilDeadline, w.scanning)
	}
}
