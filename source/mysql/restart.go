package mysql

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/schema"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// When a connector cannot continue from its checkpoint, `outboxd recover` needs a new position in the binlog. This file
// finds the earliest one that works, because the binlog still has the rows that the application has since deleted.
//
// The checkpoint's position is called lost. Say that it is in binlog.000005:
//
//   - If lost turns out to be valid, the recovery continues from it (planFromValid).
//   - If the files up to 000007 were purged, it continues at 000008, the start of the remainder (findRemainder).
//   - If no part of the binlog is of use, it continues at the binlog's end (restart).
//
// A tenant is a table that matches a pattern in OUTBOXD_TABLES.

// restarter replaces a lost position for `outboxd recover`.
type restarter struct {
	Client    *client.Client
	Tables    *outboxTables
	Require   *checker
	Validator *validator
	Snapshots *snapshotter
}

// Plan returns the position from which a recovery continues. It prefers one in the existing binlog to one at its end.
func (r *restarter) Plan(ctx context.Context, lost source.Position, useLog bool) (source.Restart, error) {
	plan, err := r.plan(ctx, lost, useLog)
	plan.From = r.Tables.WithOmittedWaiting(plan.From)
	return plan, err
}

// Restart returns a position at the end of the binlog.
func (r *restarter) Restart(ctx context.Context) (source.Position, error) {
	at, err := r.restart(ctx)
	return r.Tables.WithOmittedWaiting(at), err
}

func (r *restarter) plan(ctx context.Context, lost source.Position, useLog bool) (source.Restart, error) {
	if err := r.Tables.RequireTenantAccess(ctx, lost); err != nil {
		return source.Restart{}, err
	}
	if useLog {
		unusable, err := r.findUnusableTenants(ctx)
		if err != nil {
			return source.Restart{}, err
		}
		plan, err := r.planInLog(ctx, lost)
		if err != nil {
			return source.Restart{}, err
		}
		if continuesInLog := plan.From != ""; continuesInLog {
			plan.From = withFreshTenants(plan.From, unusable)
			return plan, nil
		}
	}
	end, err := r.restart(ctx)
	return source.Restart{From: end}, err
}

// planInLog returns a plan that continues in the existing binlog, or an empty one if that is of no use.
func (r *restarter) planInLog(ctx context.Context, lost source.Position) (source.Restart, error) {
	// While tables are being added to a connector, its checkpoint has one position for the tables that it already
	// knew, and one for the new ones. Only the first is used here.
	pair, wasAddingTables := snapshot.ParsePair(lost)
	if wasAddingTables {
		lost = pair.Known
	}
	at, err := position.Parse(lost)
	if err != nil {
		return source.Restart{}, nil //nolint:nilerr // a position that cannot be parsed says nothing about the binlog
	}
	wasReadingTables := wasAddingTables || at.Snapshot != nil
	at.Snapshot = nil // a recovery reads the tables itself, and does not resume a snapshot

	start, err := r.Validator.ValidateAndProbe(ctx, at.Encode())
	if err == nil {
		return r.planFromValid(ctx, at, start, wasReadingTables)
	}
	if !isRejectedPosition(err) { // an unreadable binlog gives an empty plan; any other error is returned
		return source.Restart{}, ignoreUnreadableLog(err)
	}

	whyRejected := fault.As(err).Code
	remainder := position.Remainder{Client: r.Client, Locator: r.Tables.Locator()}
	from, err := r.findRemainder(ctx, at, func(q *client.Session) (position.Position, bool, error) {
		return remainder.Find(ctx, q, at, whyRejected)
	})
	return source.Restart{From: from}, err
}

// isRejectedPosition reports whether err says that the server's binlog does not continue from a position.
func isRejectedPosition(err error) bool {
	switch {
	case fault.Is(err, fault.CodePositionLost), fault.Is(err, fault.CodeDiverged), fault.Is(err, fault.CodeForeign):
		return true
	}
	return false
}

// planFromValid is planInLog for a position that turns out to be valid, with start as the result of its validation.
// wasReadingTables says that a snapshot was unfinished, so that some undelivered rows may be only in the tables.
func (r *restarter) planFromValid(
	ctx context.Context,
	at position.Position,
	start position.Start,
	wasReadingTables bool,
) (source.Restart, error) {
	// A crash of MariaDB can tear a later file: it then ends with half an event. The server cannot stream past that
	// event, so the recovery must continue after the file.
	remainder := position.Remainder{Client: r.Client, Locator: r.Tables.Locator()}
	afterTorn, err := r.findRemainder(ctx, at, func(q *client.Session) (position.Position, bool, error) {
		return remainder.AfterTornFiles(ctx, q, start)
	})
	if err != nil {
		return source.Restart{}, err
	}
	if hasTornFile := afterTorn != ""; hasTornFile {
		return source.Restart{From: afterTorn}, nil
	}

	// A position lists the tables that were published up to it. Any other table is new, and may have undelivered rows
	// that are older than the position. A renamed table would look new, so the renames are applied to the list first.
	afterRenames, err := r.Validator.FollowRenames(ctx, start)
	if err != nil {
		return source.Restart{}, err
	}
	added, _ := r.Tables.Diff(afterRenames)
	newTenants := except(r.Tables.CatalogTenants(), r.Tables.Listed(afterRenames))
	hasNewTables := len(added) > 0 || len(newTenants) > 0

	// Make the position list all configured tables, in addition to the tenants that it has.
	at = r.Tables.Including(at, at)
	at.Renamed = afterRenames.Renamed
	if hasNewTables {
		// UnrelatedXA names the prepared XA transactions that have no outbox rows. That was established only for the
		// old tables.
		at.UnrelatedXA = ""
	}
	mayNeedOlderRows := wasReadingTables || hasNewTables
	return source.Restart{From: at.Encode(), Complete: !mayNeedOlderRows}, nil
}

// findRemainder lets find choose a place in the binlog after lost, and makes it a position for the connector's tables.
// It returns "" if find has no such place, or the binlog cannot be read from there.
func (r *restarter) findRemainder(
	ctx context.Context,
	lost position.Position,
	find func(*client.Session) (position.Position, bool, error),
) (source.Position, error) {
	q, err := r.Client.Refresh(ctx)
	if err != nil {
		return "", err
	}
	from, found, err := find(q)
	q.Disconnect()
	if err != nil {
		return "", err
	}
	if !found {
		return "", nil
	}

	from = r.Tables.Including(from, lost)
	from.Renamed = lost.Renamed
	if _, err := r.Validator.ValidateAndProbe(ctx, from.Encode()); err != nil {
		return "", ignoreUnreadableLog(err)
	}
	return from.Encode(), nil
}

// ignoreUnreadableLog returns err, or nil if it says that a part of the binlog cannot be read.
func ignoreUnreadableLog(err error) error {
	if code := fault.ExitCode(err); code == fault.ExitPosition || code == fault.ExitRefused {
		return nil
	}
	return err
}

// restart returns a position at the end of the binlog.
func (r *restarter) restart(ctx context.Context) (source.Position, error) {
	unusable, err := r.findUnusableTenants(ctx)
	if err != nil {
		return "", err
	}
	q, err := r.Client.Refresh(ctx)
	if err != nil {
		return "", err
	}
	defer q.Disconnect()
	if err := q.RequireLogged(ctx, r.Tables.Named...); err != nil {
		return "", err
	}
	at, err := r.Snapshots.VisibleEnd(ctx, q)
	if err != nil {
		return "", err
	}
	return withFreshTenants(at.Encode(), unusable), nil
}

// findUnusableTenants refreshes the tables, and returns the tenants that cannot be published, as during a migration.
// It fails unless they are empty, and so have no rows to lose.
func (r *restarter) findUnusableTenants(ctx context.Context) ([]sqltext.TableName, error) {
	if r.Tables.Tenants == nil {
		return nil, nil
	}
	if err := r.Tables.Refresh(ctx); err != nil {
		return nil, err
	}
	q, err := r.Client.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()

	examiner := r.Require.Examiner()
	examine := func(t sqltext.TableName) error { return examiner.RequireUsable(ctx, q, t) }
	empty := func(t sqltext.TableName) bool { return isEmpty(ctx, q, t) }
	return follow.RequireUsableOrEmpty(r.Tables.CatalogTenants(), examine, empty)
}

// withFreshTenants returns at with the tenants marked as fresh, which means that they count as newly created. If the
// first row of a fresh tenant cannot be published, only that tenant waits, and the connector continues.
func withFreshTenants(at source.Position, tenants []sqltext.TableName) source.Position {
	p, err := position.Parse(at)
	if err != nil || len(tenants) == 0 {
		return at
	}
	p.Fresh = position.EncodeNames(tenants)
	return p.Encode()
}

// VisibleEnd returns a position at the end of the binlog before which every outbox row is visible to other sessions.
//
// A transaction appears in the binlog a little before it becomes visible. The recovery takes the rows before the
// position from the tables, so it would miss a row that is logged but not yet visible.
func (s *snapshotter) VisibleEnd(ctx context.Context, q *client.Session) (position.Position, error) {
	return locateAndDescribe(
		func() (*schema.Set, error) { return s.client.Catalog().Describe(ctx, s.tables.Names) },
		func() (position.Position, error) { return s.visibleEnd(ctx, q) })
}

func (s *snapshotter) visibleEnd(ctx context.Context, q *client.Session) (position.Position, error) {
	at, err := s.provenVisibleEnd(ctx, q)
	if err == nil {
		return at, nil
	}
	hasFallback := fault.As(err) != nil && !q.Server().MariaDB
	if !hasFallback {
		return position.Position{}, err
	}

	// On MySQL, provenVisibleEnd looks up the binlog's last row in its table. That gives a fault if a table has no key,
	// the current file has an unreadable transaction, or commits are not ordered.
	return s.endAfterWaitingForWriters(ctx, q)
}

// endAfterWaitingForWriters takes the current end of MySQL's binlog, and waits until the rows before it are visible.
func (s *snapshotter) endAfterWaitingForWriters(ctx context.Context, q *client.Session) (position.Position, error) {
	at, err := s.tables.Locator().Current(ctx, q)
	if err != nil {
		return at, err
	}
	if at.ByGTID { // a transaction enters gtid_executed only once it is visible
		return at, nil
	}
	return at, awaitWriters(ctx, q, s.tables.Names)
}

// provenVisibleEnd is visibleEnd by the method that a snapshot uses; see boundaryFinder.
func (s *snapshotter) provenVisibleEnd(ctx context.Context, q *client.Session) (position.Position, error) {
	finder, err := s.boundaryFinder(ctx, q)
	if err != nil {
		return position.Position{}, err
	}
	at, _, err := finder.lowerBound(ctx, q)
	return at, err
}

// awaitWriters waits for the transactions that have inserted into the tables. RAND() < 0 is never true, but the server
// must lock each row in turn to find that out. Under READ COMMITTED it releases a row that does not match at once.
func awaitWriters(ctx context.Context, q *client.Session, tables []sqltext.TableName) error {
	if _, err := q.Query(ctx, "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED"); err != nil {
		return fmt.Errorf("wait for open transactions: %w", err)
	}
	for _, t := range tables {
		if _, err := q.Query(ctx, fmt.Sprintf("SELECT 1 FROM %s WHERE RAND() < 0 LOCK IN SHARE MODE", t)); err != nil {
			return fmt.Errorf("wait for the open transactions that have written to %s: %w", t, err)
		}
	}
	return nil
}
