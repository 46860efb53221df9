package stream

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
)

const (
	gateQueryTimeout = 10 * time.Second
	gateReportAfter  = time.Second // a shorter wait does not appear in the status
	gateWarnInterval = 10 * time.Second

	standbyFix = "Check pg_stat_replication for the standbys in synchronous_standby_names."
)

// standbyGate holds back each batch until the synchronous standbys have its WAL. The server decodes a commit as soon as
// it is flushed locally, so a failover could otherwise undo published rows, and leave the checkpoint on a branch of the
// WAL that the new primary does not have.
type standbyGate struct {
	stream *replconn.Stream // nil in awaitSlotStart
	dialer session.Dialer
	db     *catalog.Conn // opened on demand
	log    *zap.Logger

	heldBatch    source.Batch // valid if holding; it outlives a canceled call to next
	holding      bool
	replicated   pglogrepl.LSN // the standbys have the WAL up to here
	replicatedTx string        // a transaction that spans several batches, and that the standbys are known to have

	wait atomic.Pointer[database.Wait] // nil unless the standbys are behind
}

// next returns the stream's next batch, once the standbys have it.
func (g *standbyGate) next(ctx context.Context) (_ source.Batch, err error) {
	if !g.holding {
		g.heldBatch, err = g.stream.Next(ctx)
		if err != nil {
			return source.Batch{}, err
		}
		g.holding = true
	}
	if err := g.awaitBatch(ctx, g.heldBatch); err != nil {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		return source.Batch{}, err
	}
	b := g.heldBatch
	g.heldBatch = source.Batch{}
	g.holding = false
	g.wait.Store(nil)
	return b, nil
}

// waiting returns the current wait, if it is long enough to report. It may be called from any goroutine.
func (g *standbyGate) waiting() *database.Wait {
	if w := g.wait.Load(); w != nil && time.Since(w.Since) >= gateReportAfter {
		return w
	}
	return nil
}

func (g *standbyGate) awaitBatch(ctx context.Context, b source.Batch) error {
	if b.Position != "" {
		pos, err := position.Parse(b.Position)
		if err != nil {
			return err
		}
		return g.await(ctx, pos.LSN)
	}
	if len(b.Rows) == 0 || b.Rows[0].Tx.ID == g.replicatedTx {
		return nil
	}

	// A batch without a position is a piece of a large transaction. It does not say where its commit record ends, but
	// that record has been flushed, so it is enough to wait for the flushed WAL.
	var end pglogrepl.LSN
	err := g.query(ctx, func(ctx context.Context) (err error) {
		end, err = g.db.FlushLSN(ctx)
		return err
	})
	if err != nil {
		return err
	}
	if err := g.await(ctx, end); err != nil {
		return err
	}
	g.replicatedTx = b.Rows[0].Tx.ID
	return nil
}

// await returns when the standbys have the WAL up to lsn, or when commits do not wait for any standby.
func (g *standbyGate) await(ctx context.Context, lsn pglogrepl.LSN) error {
	if lsn <= g.replicated {
		return nil
	}
	var ended <-chan struct{}
	if g.stream != nil {
		ended = g.stream.Ended()
	}
	delay := retry.NewBackoff(time.Millisecond, 100*time.Millisecond)
	warnedAt := time.Now()
	for {
		var replicated pglogrepl.LSN
		var names string // synchronous_standby_names
		err := g.query(ctx, func(ctx context.Context) (err error) {
			replicated, names, err = g.db.Replicated(ctx)
			return err
		})
		if err != nil {
			return err
		}
		if names == "" { // no standby is synchronous
			return nil
		}
		g.replicated = replicated
		if lsn <= replicated {
			return nil
		}

		g.wait.CompareAndSwap(nil, &database.Wait{For: "the synchronous standbys", Fix: standbyFix, Since: time.Now()})
		if time.Since(warnedAt) >= gateWarnInterval {
			warnedAt = time.Now()
			g.log.Warn("publishing waits for the synchronous standbys; nothing is lost", zap.String("fix", standbyFix),
				zap.String("synchronous_standby_names", names), zap.Stringer("lsn", lsn),
				zap.Stringer("replicated", replicated))
			// If the role has lost the privilege to see the standbys, the wait would never end.
			err := g.query(ctx, func(ctx context.Context) error { return g.db.RequireStandbyProgress(ctx) })
			if err != nil {
				return err
			}
		}
		select {
		case <-time.After(delay.Next()):
		case <-ended:
			// Next now returns why the stream ended. Keep only the text of that. A wrapped fault would stop the engine
			// before the held rows are published, whereas a plain error makes it open a new stream.
			_, cause := g.stream.Next(ctx)
			return fmt.Errorf("the stream ended while waiting for the synchronous standbys: %s", fmt.Sprint(cause))
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// query calls do with a time limit, once g.db is open.
func (g *standbyGate) query(ctx context.Context, do func(context.Context) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, gateQueryTimeout)
	defer cancel()
	if g.db == nil || g.db.IsClosed() { // canceling a query closes it
		g.db, err = g.dialer.Connect(ctx, nil)
		if err != nil {
			return err
		}
	}
	return do(ctx)
}

func (g *standbyGate) close() {
	if g.db != nil {
		g.db.Close()
	}
}
