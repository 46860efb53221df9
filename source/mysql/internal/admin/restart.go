package admin

import (
	"context"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Restarter finds a new position for `outboxd recover`, when a connector cannot continue from its checkpoint. It takes
// the earliest one that works, because the binlog still has the rows that the application has since deleted.
//
// The checkpoint's position is called lost. Say that it is in binlog.000005:
//
//   - If lost turns out to be valid, the recovery continues from it (planFromValid).
//   - If the files up to 000007 were purged, it continues at 000008, the start of the remainder (findRemainder).
//   - If no part of the binlog is of use, it continues at the binlog's end (restartAtEnd).
type Restarter struct{ Parts }

// Plan returns the position from which a recovery continues. It prefers one in the existing binlog to one at its end.
func (r *Restarter) Plan(ctx context.Context, lost source.Position, useLog bool) (database.Restart, error) {
	plan, err := r.plan(ctx, lost, useLog)
	plan.From = r.Tables.WithOmittedWaiting(plan.From)
	return plan, err
}

// Restart returns a position at the end of the binlog.
func (r *Restarter) Restart(ctx context.Context) (source.Position, error) {
	at, err := r.restartAtEnd(ctx)
	return r.Tables.WithOmittedWaiting(at), err
}

func (r *Restarter) plan(ctx context.Context, lost source.Position, useLog bool) (database.Restart, error) {
	if err := r.Tables.RequireTenantAccess(ctx, lost); err != nil {
		return database.Restart{}, err
	}
	if _, err := r.Inspector.InspectEngines(ctx); err != nil {
		return database.Restart{}, err
	}
	if useLog {
		unusable, err := r.Inspector.FindUnusableTenants(ctx, isEmpty)
		if err != nil {
			return database.Restart{}, err
		}
		plan, err := r.planInLog(ctx, lost)
		if err != nil {
			return database.Restart{}, err
		}
		if plan.From != "" {
			plan.From = withFreshTenants(plan.From, unusable)
			return plan, nil
		}
	}
	end, err := r.restartAtEnd(ctx)
	return database.Restart{From: end}, err
}

// planInLog returns a plan that continues in the existing binlog, or an empty one if that is of no use.
func (r *Restarter) planInLog(ctx context.Context, lost source.Position) (database.Restart, error) {
	pair, wasAddingTables := snapshot.ParsePair(lost)
	if wasAddingTables {
		lost = pair.Known
	}
	at, err := position.Parse(lost)
	if err != nil {
		return database.Restart{}, nil //nolint:nilerr // a position that cannot be parsed says nothing about the binlog
	}
	wasReadingTables := wasAddingTables || at.Snapshot != nil
	at.Snapshot = nil // a recovery reads the tables itself, and does not resume a snapshot

	start, err := r.Validator.ValidateAndProbe(ctx, at.Encode())
	if err == nil {
		return r.planFromValid(ctx, at, start, wasReadingTables)
	}
	if !isRejectedPosition(err) { // an unreadable binlog gives an empty plan; any other error is returned
		return database.Restart{}, ignoreUnreadableLog(err)
	}

	whyRejected := fault.As(err).Code
	remainder := position.Remainder{Client: r.Client, Locator: r.Tables.Locator()}
	from, err := r.findRemainder(ctx, at, func(q *client.Session) (position.Position, bool, error) {
		return remainder.Find(ctx, q, at, whyRejected)
	})
	return database.Restart{From: from}, err
}

// isRejectedPosition reports whether err says that the server's binlog does not continue from a position.
func isRejectedPosition(err error) bool {
	return fault.Is(err, fault.CodePositionLost) || fault.Is(err, fault.CodeDiverged) || fault.Is(err, fault.CodeForeign)
}

// planFromValid is planInLog for a position that turns out to be valid, with start as the result of its validation.
// wasReadingTables says that a snapshot was unfinished, so that some undelivered rows may be only in the tables.
func (r *Restarter) planFromValid(
	ctx context.Context,
	at position.Position,
	start position.Start,
	wasReadingTables bool,
) (database.Restart, error) {
	// A crash of MariaDB can tear a later file: it then ends with half an event. The server cannot stream past that
	// event, so the recovery must continue after the file.
	remainder := position.Remainder{Client: r.Client, Locator: r.Tables.Locator()}
	afterTorn, err := r.findRemainder(ctx, at, func(q *client.Session) (position.Position, bool, error) {
		return remainder.AfterTornFiles(ctx, q, start)
	})
	if err != nil {
		return database.Restart{}, err
	}
	if afterTorn != "" {
		return database.Restart{From: afterTorn}, nil
	}

	// A position lists the tables that were published up to it. Any other table is new, and may have undelivered rows
	// that are older than the position. A renamed table would look new, so the renames are applied to the list first.
	afterRenames, err := r.Validator.FollowRenames(ctx, start)
	if err != nil {
		return database.Restart{}, err
	}
	added, _ := r.Tables.Diff(afterRenames)
	newTenants := session.Except(r.Tables.CatalogTenants(), r.Tables.Listed(afterRenames))
	hasNewTables := len(added) > 0 || len(newTenants) > 0

	// Make the position list all configured tables, in addition to the tenants that it has.
	at = r.Tables.Including(at, at)
	at.Renamed = afterRenames.Renamed
	at.Server = start.At.Server
	if hasNewTables {
		// UnrelatedXA names the prepared XA transactions that have no outbox rows. That was established only for the
		// old tables.
		at.UnrelatedXA = ""
	}
	mayNeedOlderRows := wasReadingTables || hasNewTables
	return database.Restart{From: at.Encode(), Complete: !mayNeedOlderRows}, nil
}

// findRemainder lets find choose a place in the binlog after lost, and makes it a position for the connector's tables.
// It returns "" if find has no such place, or the binlog cannot be read from there.
func (r *Restarter) findRemainder(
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

func (r *Restarter) restartAtEnd(ctx context.Context) (source.Position, error) {
	unusable, err := r.Inspector.FindUnusableTenants(ctx, isEmpty)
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
