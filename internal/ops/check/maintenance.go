package check

import (
	"context"
	"errors"
	"fmt"
	"math"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/purge"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/internal/ops/check/poller"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// checkMaintenance tests whether delivered rows can be purged and marked. If no setting asks for purging, an obstacle
// to it is only a caveat.
func checkMaintenance(ctx context.Context, p *wiring.Parts, db database.Database, log *zap.Logger) (results preflight.Results) {
	if len(p.Tables) == 0 {
		return nil
	}
	settings := p.Maintenance
	hasOwnURL := settings.Login.URL != ""
	const sameDatabase = "OUTBOXD_MAINTENANCE_URL reaches the same server and database as the source"

	session, err := wiring.Maintenance{Parts: p, Log: log, DB: db}.Open(ctx)
	if err != nil {
		if hasOwnURL || settings.HasWorker() {
			results.Add("table.maintenance", sameDatabase, err)
		} else {
			results = append(results, purgeCaveat(err))
		}
		return results
	}
	if hasOwnURL {
		results.Add("table.maintenance", sameDatabase, nil)
	}

	if warning := database.ReplicaDoubtOf(session).Warning; warning != nil && settings.HasWorker() {
		results = append(results, *warning)
	}

	var tables []*source.Table
	for _, t := range session.Tables() {
		tables = append(tables, t.Table())
		results = append(results, checkPurge(ctx, p.Config, t)...)
		if settings.MarkDelivered != "" {
			results = append(results, checkMarking(ctx, p.Config, t))
		}
	}
	session.Close() // the user may have few connections
	return append(results, checkSpotChecks(ctx, p.Config, db, tables)...)
}

// checkSpotChecks reports the tables in which a running instance cannot look for updated rows, for lack of an index.
// That is only a caveat unless a worker purges or marks such rows.
func checkSpotChecks(ctx context.Context, c *config.Config, db database.Database, tables []*source.Table) (results preflight.Results) {
	if c.LogShowsUpdates() || c.IgnoresUpdates() {
		return nil
	}
	report := preflight.Caveat
	if c.Maintenance.HasWorker() {
		report = preflight.Warn
	}
	for _, t := range tables {
		id := t.Column(routing.CountedColumns(c)(t).ID)
		if id < 0 { // checkPurge reports that
			continue
		}
		_, err := db.Reread(ctx, &source.Table{Schema: t.Schema, Name: t.Name, Columns: t.Columns[id : id+1]}, nil)
		if unindexed, ok := errors.AsType[*database.UnindexedError](err); ok {
			results = append(results, report("table.purge",
				fmt.Sprintf("no index of %s begins with %q, so spot checks for updated rows are off, and an update that consumers never receive can go unnoticed", t, t.Columns[id].Name),
				fault.SQL("", unindexed.CreateIndex),
				fault.Do("Or, if updates need not be noticed, set OUTBOXD_ON_UPDATE=ignore.")))
		}
	}
	return results
}

// checkPurge reports whether t can be purged, and whether its rows would be compared first.
func checkPurge(ctx context.Context, c *config.Config, t database.MaintainedTable) []preflight.Result {
	const id = "table.purge"
	createIndex, err := probePurge(ctx, c.Maintenance, t)
	if err != nil {
		return []preflight.Result{purgeObstacle(c.Maintenance, t, err)}
	}
	results := ops.PurgeColumnWarnings(ctx, c, t)
	if len(results) > 0 && !intendsPurging(c.Maintenance) {
		results[0] = preflight.Caveat(id, results[0].Found, results[0].Fix.Advice())
	}
	if createIndex != "" {
		found := fmt.Sprintf("no index orders the rows of %s by age, so each pass of OUTBOXD_PURGE_AFTER reads the whole table", t.Table())
		results = append(results, preflight.Warn(id, found, fault.SQL("", createIndex)))
	}
	results = append(results, checkUndated(ctx, c, t)...)
	if len(results) == 0 {
		return []preflight.Result{preflight.OK(id, fmt.Sprintf("%s can be purged", t.Table()))}
	}
	return results
}

// checkUndated reports the rows of t that purging by age never deletes. That is only a caveat unless rows are purged.
func checkUndated(ctx context.Context, c *config.Config, t database.MaintainedTable) []preflight.Result {
	const id = "table.purge"
	purgesEveryAge := c.Maintenance.PurgeAfter != nil && *c.Maintenance.PurgeAfter <= 0
	if purgesEveryAge || c.RefuseFilter("outboxd purge") != nil {
		return nil
	}
	undated, err := t.CountUndated(ctx, purge.CommandSample)
	switch {
	case fault.Is(err, fault.CodeTableUnusable): // it has no such column; probePurge reports that if it matters
		return nil
	case err != nil:
		return []preflight.Result{purgeObstacle(c.Maintenance, t, err)}
	case undated.Rows == 0:
		return nil
	}
	report := preflight.Caveat
	if intendsPurging(c.Maintenance) {
		report = preflight.Warn
	}
	found := fmt.Sprintf("%s has %s, which purging by age never deletes", t.Table(), purge.DescribeUndated(undated))
	return []preflight.Result{report(id, found, purge.UndatedFix(purge.UndatedCommand(ops.PurgeTableFlag(c), t.Table(), "")))}
}

// intendsPurging reports whether rows are purged. A maintenance login that no worker uses is probably meant for
// `outboxd purge`.
func intendsPurging(settings config.Maintenance) bool {
	return settings.PurgeAfter != nil || (settings.Login.URL != "" && settings.MarkDelivered == "")
}

// checkPurgeACLs tests whether purging may read the event topics.
func checkPurgeACLs(ctx context.Context, p *wiring.Parts) []preflight.Result {
	if !intendsPurging(p.Maintenance) {
		return nil
	}
	return ops.PurgeACLWarnings(ctx, p)
}

// purgeObstacle describes the error that a purge of t would get. How serious that is depends on the settings.
func purgeObstacle(settings config.Maintenance, t database.MaintainedTable, err error) preflight.Result {
	const id = "table.purge"
	switch {
	case settings.PurgeAfter != nil:
		return preflight.Failed(id, err)
	case intendsPurging(settings):
		return warningFor(id, err)
	case fault.Is(err, fault.CodeGrantMissing):
		return preflight.Caveat(id, fmt.Sprintf("%s: purging is off, and the user may not purge", t.Table()), fault.As(err).Fix.Advice())
	}
	r := purgeCaveat(err)
	r.Found = fmt.Sprintf("%s: %s", t.Table(), r.Found)
	return r
}

// probePurge returns the error that a purge of t would get, without deleting anything. createIndex is the statement for
// a missing index, or "".
func probePurge(ctx context.Context, settings config.Maintenance, t database.MaintainedTable) (createIndex string, _ error) {
	if _, err := t.Deleter(ctx, ""); err != nil { // validates the table and the privileges
		return "", err
	}
	if settings.PurgeAfter == nil || *settings.PurgeAfter <= 0 { // no worker purges by age
		return "", nil
	}

	// No row is this old. The query only shows that the table has a usable creation time column.
	query := database.CandidateQuery{OlderThan: math.MaxInt64, StopAtYoung: true, Limit: 1}
	if _, err := t.Candidates(ctx, query); err != nil {
		return "", err
	}
	return t.MissingAgeIndex(), nil
}

// checkMarking reports whether OUTBOXD_MARK_DELIVERED is a valid assignment for t.
func checkMarking(ctx context.Context, c *config.Config, t database.MaintainedTable) preflight.Result {
	const id = "table.mark"
	if err := poller.TryMarking(ctx, c, t, c.Maintenance.MarkDelivered); err != nil {
		return preflight.Failed(id, err)
	}
	return preflight.OK(id, fmt.Sprintf("%s can be marked with OUTBOXD_MARK_DELIVERED", t.Table()))
}

// purgeCaveat describes the error that a purge would get, while no setting asks for one.
func purgeCaveat(err error) preflight.Result {
	const id, wouldFail = "table.purge", "purging is off, and `outboxd purge` would fail: "
	if f := fault.As(err); f != nil {
		return preflight.Caveat(id, wouldFail+f.Summary(), f.Fix.Advice())
	}
	return preflight.Caveat(id, wouldFail+err.Error())
}
