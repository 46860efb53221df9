package recovery

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/accounting/reusedids"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
)

// reusedFrom returns the row at which publishing has stopped because of its id, as for reusedids.Rows.From.
func (d *diagnosis) reusedFrom(cfg *config.Config) map[string]int64 {
	from := map[string]int64{}
	if table, id, ok := reusedids.StoppedAt(d.stored.Checkpoint.Refused); ok && !cfg.PublishesReusedIDs() {
		from[table] = id
	}
	return from
}

// noteUnsent passes a row without a record to s.ids, and reports whether it is known to be a new event.
func (s *Selector) noteUnsent(row *compare.Absence, found evidence.Finding, due bool) (isNew bool) {
	use, mayBeRedated, ok := s.IDUse(row.Row)
	if !ok {
		return false
	}
	sharesID := row.HasSameIDRecord && !s.isOtherTenants(row, found)
	return s.ids.AddUnsent(reusedids.Unsent{
		IDUse: use, Table: row.Table, Created: row.Traits.Created, Due: due, Replaces: found.IDReused(), MayBeRedated: mayBeRedated,
		SharesID: sharesID, OtherEvent: sharesID && row.SameIDRecordIsOther && !s.hadOtherSettings(row, found),
	})
}

// hadOtherSettings reports whether a row's own record may have another key than it would get today.
func (s *Selector) hadOtherSettings(row *compare.Absence, found evidence.Finding) bool {
	return found.Earlier || found.Elsewhere || s.ChangesSettings(row.Table)
}

// isOtherTenants reports whether a record with a row's id is another tenant's. Tenants all use the same ids, so it is if
// no row with this id was ever read from this tenant.
func (s *Selector) isOtherTenants(row *compare.Absence, found evidence.Finding) bool {
	return s.rules.IsTenant != nil && s.rules.IsTenant(row.Table) && found.NeverRead()
}

// idChecker returns the check of the id counters, and what it needs to know of a gap.
func (j *job) idChecker(g *gap) (*reusedids.Checker, reusedids.Findings) {
	checker := j.IDChecker(j.cfg, g.diagnosis.state, j.log)
	checker.Patient = j.mode.confirmed
	return checker, reusedids.Findings{
		Tables:      g.tables,
		TablesOf:    g.tablesOf,
		RepeatsIDs:  g.RepeatedID != nil,
		OtherServer: g.hasOtherHistory() || j.DB.ServerChanged(g.intent.Lost),
	}
}

// errIDsReused means that a comparison must be repeated without the log.
var errIDsReused = errors.New("new rows have the ids of published events")

// findReused sets the fields of g about reused ids.
//
// An operator gives such rows new ids in the table, but the log keeps the old ones. So the log is not used if there are
// such rows, or if it has rows that were renumbered. It may begin after the last published id, and show only the latter.
func (p *planner) findReused(ctx context.Context, g *gap, usedLog bool) (err error) {
	if p.mode.rehearsal {
		return g.RepeatedID
	}
	checker, findings := p.idChecker(g)
	if g.reused, err = checker.FindReused(ctx, findings, &g.selector.ids); err != nil {
		return err
	}
	stopped := len(p.reusedFrom) > 0
	maps.Copy(p.reusedFrom, g.reused.From)
	if usedLog && (g.reused.Any() || len(g.Renumbered) > 0 || (stopped && g.selector.Counts.FromTable > 0)) {
		p.dueWithLog = g.selector.dueOf
		maps.DeleteFunc(p.dueWithLog, func(table string, _ int64) bool { return p.reusedFrom[table] > 0 || g.Renumbered[table] })
		return errIDsReused
	}
	g.countersLost, g.dueWithLog = len(p.reusedFrom) > 0, p.dueWithLog
	if g.reused.Any() { // their new ids end any repetition
		return nil
	}
	return g.RepeatedID
}

// logReusesIDs reports whether the log is readable, but is not used because it has rows under their old ids.
func (g *gap) logReusesIDs() bool { return g.dueWithLog != nil }

// lostWithLog reports the events of the other tables that only such a log has.
func lostWithLog(g *gap) (found obstacles) {
	for _, table := range slices.Sorted(maps.Keys(g.dueWithLog)) {
		if n := g.dueWithLog[table] - g.selector.dueOf[table]; n > 0 {
			found.add(noFix, "at least %d events of %s are only in the log, which has the reused ids too, so this recovery loses them", n, table)
		}
	}
	return found
}

// undoneIDs returns the published ids of the counters that may be behind, where the database is known to have gone back.
func (r *review) undoneIDs() evidence.UndoneIDs {
	g, undone := r.gap, maps.Clone(r.rewound.Published)
	maps.DeleteFunc(undone, func(table string, _ int64) bool {
		return !g.intent.ReusedIDs && !g.countersLost && !g.selector.IDsMayBeReused(table)
	})
	return undone
}

// withoutLogDoubt is the doubt of a recovery that leaves out a readable log because of its ids.
const withoutLogDoubt = "the log keeps the old ids of the new events, so only the tables are used, and an event whose row was deleted is not published"
