package stream

import (
	"context"
	"maps"
	"slices"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/prereq"
	"github.com/outboxd/outboxd/source/postgres/internal/provision"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/snapshot"
)

// tenantWatch prepares the waiting tenants for one stream, and notices when the tenants change. The stream passes over
// the rows of a waiting tenant, so only a snapshot of its table can supply them. For example:
//
//  1. tenant_9.outbox is created, and gets a row. The stream ends before that row.
//  2. Open finds that the table lacks a column. The tenant is blocked, and the new stream passes over its rows.
//  3. The column is added. The failed check is repeated and passes, which ends the stream again.
//  4. Open starts the tenant with a snapshot. If rows were deleted since step 2, it reports them as lost.
//
// Its fields do not change once the stream is open. What must outlast the stream is in the roster: which tenants are
// blocked, and which have had rows passed over.
type tenantWatch struct {
	examiner     prereq.Examiner
	roster       *follow.Roster
	autoSetup    bool
	log          *zap.Logger
	dialer       session.Dialer
	listed       catalog.TenantOIDs // the tenants that existed when the stream was opened
	failedChecks []tenantCheck      // the checks that have kept tenants from starting
}

// tenantCheck looks for an obstacle to a tenant's start.
type tenantCheck struct {
	name pgsql.Table
	run  func(context.Context, *catalog.Conn) error
}

func (s *Streamer) newTenantWatch() *tenantWatch {
	return &tenantWatch{
		examiner:  s.Inspector.Examiner(),
		roster:    s.Roster,
		autoSetup: s.Config.AutoSetup,
		log:       s.Log,
		dialer:    *s.Dialer,
	}
}

// existedAtOpen reports whether the catalog had a tenant named t when the stream was opened.
func (w *tenantWatch) existedAtOpen(t pgsql.Table) bool { return w.listed[t] != 0 }

// isGone reports whether t matches a pattern, but no table has that name any more.
func (w *tenantWatch) isGone(t pgsql.Table) bool {
	return w.dialer.Objects.Tenants.Has(t) && !w.existedAtOpen(t)
}

// changed reports whether a tenant was created, renamed or dropped since the stream was opened. w may be nil.
func (w *tenantWatch) changed(ctx context.Context, db *catalog.Conn) (bool, error) {
	if w == nil {
		return false, nil
	}
	now, err := db.ListTenants(ctx)
	if err != nil {
		return false, err
	}
	return !maps.Equal(now, w.listed), nil
}

// prepareAll prepares tenants that have not started, and returns those that can start now. started is the number of
// other tenants, which have already started and count toward the limit on tenants.
func (w *tenantWatch) prepareAll(ctx context.Context, db *catalog.Conn, tenants []pgsql.Table, started int) (ready []pgsql.Table, _ error) {
	// Forget the obstacles of tenants that no longer wait, and report those that were dropped with unpublished rows.
	w.roster.Retain(func(t source.TableName) bool { return slices.Contains(tenants, t) })
	w.roster.ReportDropped(func(t source.TableName) bool { return !w.existedAtOpen(t) })
	for _, t := range tenants {
		if f := fault.As(follow.RequireWithinLimit(started + len(ready) + 1)); f != nil {
			w.roster.Block(t, f)
			continue
		}
		prepare := func(ctx context.Context, db *catalog.Conn) error { return w.prepareWithLockTimeout(ctx, db, t) }
		ok, err := w.examine(ctx, db, tenantCheck{name: t, run: prepare})
		if err != nil {
			return nil, err
		}
		if ok {
			ready = append(ready, t)
		}
	}
	return ready, nil
}

// prepareWithLockTimeout waits only briefly for locks, because the other tables are not published meanwhile.
func (w *tenantWatch) prepareWithLockTimeout(ctx context.Context, db *catalog.Conn, t pgsql.Table) error {
	if _, err := db.Exec(ctx, "SET lock_timeout = '1s'"); err != nil {
		return client.Wrap(err, "limit the wait for locks")
	}
	defer func() { _, _ = db.Exec(ctx, "RESET lock_timeout") }()

	const lockNotAvailable = "55P03"
	err := w.prepare(ctx, db, t)
	if client.HasCode(err, lockNotAvailable) {
		return fault.Config(fault.CodeTableUnusable, "Let the transaction that holds the lock finish.", err,
			"table %s is locked", t)
	}
	return err
}

// prepare adds a new tenant to the publication. The tenant may have had rows before that, which only its table can
// supply. If some of those were deleted, prepare reports the loss.
func (w *tenantWatch) prepare(ctx context.Context, db *catalog.Conn, t pgsql.Table) error {
	history, err := db.ReadTenantHistory(ctx, w.listed[t])
	if err != nil {
		return err
	}
	if history.Written { // it has had rows
		if err := db.RejectDetached(ctx, t); err != nil {
			return err
		}
		if !history.Published { // it was not in the publication, so the stream lacks those rows
			w.roster.NoteIgnoredRows(t)
		}
	}

	if err := w.examiner.RequireJoinable(ctx, db, t); err != nil {
		return err
	}
	p := provision.Provisioner{DB: db, Tables: []pgsql.Table{t}, AutoSetup: w.autoSetup, Log: w.log}
	if err := p.AddToPublication(ctx, p.Tables); err != nil {
		return err
	}

	if !w.roster.HasIgnoredRows(t) {
		return nil
	}
	return w.reportDeletions(ctx, db, t, history)
}

// reportDeletions reports a loss if rows were deleted from t, a tenant whose rows the stream has ignored.
func (w *tenantWatch) reportDeletions(ctx context.Context, db *catalog.Conn, t pgsql.Table, h catalog.TenantHistory) error {
	writersEnded, err := db.AwaitWriters(ctx, []pgsql.Table{t}, catalog.LocalCommitTime)
	if err != nil {
		return err
	}

	// h.Deleted can lag by seconds, so look at the table too. It has had rows; if their writers have ended and it is
	// empty, they are gone. If this query fails, h.Deleted still counts.
	empty, err := session.IsEmpty(ctx, db, t)
	if (writersEnded && empty) || h.Deleted {
		w.roster.ReportLost(t)
	}
	return err
}

// examine runs a check. If the tenant is not ready, it keeps the check for awaitUnblocked to repeat.
func (w *tenantWatch) examine(ctx context.Context, db *catalog.Conn, check tenantCheck) (ready bool, err error) {
	ready, err = w.roster.Examine(check.name, func() error { return check.run(ctx, db) })
	if !ready {
		w.failedChecks = append(w.failedChecks, check)
	}
	return ready, err
}

// awaitUnblocked repeats the failed checks while the stream runs, and ends the stream once one of them passes.
func (w *tenantWatch) awaitUnblocked(ctx context.Context, endStream func(error)) {
	if len(w.failedChecks) == 0 {
		return
	}
	if w.roster.Await(ctx, w.anyUnblocked) {
		endStream(database.ErrReopen)
	}
}

func (w *tenantWatch) anyUnblocked(ctx context.Context) (bool, error) {
	db, err := w.dialer.Connect(ctx, nil)
	if err != nil {
		return false, err
	}
	defer db.Close()
	for _, check := range w.failedChecks {
		ready, err := w.roster.Examine(check.name, func() error { return check.run(ctx, db) })
		if err != nil {
			return false, err
		}
		if ready {
			return true, nil
		}
	}
	return false, nil
}

// withRosterUpdates wraps find, which finds the position at which the tenants start, so that the roster learns the
// outcome: either they have started, or they are blocked because no replication slot or walsender is free.
func (w *tenantWatch) withRosterUpdates(tenants []pgsql.Table, find snapshot.Boundary) snapshot.Boundary {
	return func(ctx context.Context) (source.Position, database.Stream, error) {
		pos, rows, err := find(ctx)
		if err == nil {
			w.reportMissedBySnapshot(ctx, tenants)
		}
		for _, t := range tenants {
			switch {
			case err == nil:
				w.roster.NoteStarted(t)
				w.log.Info(follow.MsgJoined, zap.Stringer("table", t))
			case client.NoFreeSlot(err), client.NoFreeWalsender(err):
				w.roster.Block(t, fault.Config(fault.CodeServerSetting,
					"Free one, or raise max_replication_slots and max_wal_senders.", err,
					"adding %s briefly needs a replication slot and a walsender, and none is free", t))
			}
		}
		return pos, rows, err
	}
}

// reportMissedBySnapshot reports the tenants that have lost rows between their insert and the start of the snapshot.
// One that cannot be examined is reported too.
func (w *tenantWatch) reportMissedBySnapshot(ctx context.Context, tenants []pgsql.Table) {
	for _, t := range tenants {
		if !w.roster.HasIgnoredRows(t) {
			continue
		}
		err := w.reconnectAndReportDeletions(ctx, t)
		if err != nil && ctx.Err() == nil {
			w.log.Warn("cannot tell whether rows of a new table were deleted", zap.Stringer("table", t), zap.Error(err))
			w.roster.ReportLost(t)
		}
	}
}

func (w *tenantWatch) reconnectAndReportDeletions(ctx context.Context, t pgsql.Table) error {
	db, err := w.dialer.Connect(ctx, nil)
	if err != nil {
		return err
	}
	defer db.Close()
	h, err := db.ReadTenantHistory(ctx, w.listed[t])
	if err != nil {
		return err
	}
	return w.reportDeletions(ctx, db, t, h)
}
