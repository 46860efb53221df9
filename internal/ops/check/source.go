package check

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/ahead"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/internal/wiring/carryover"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/transform"
)

// checkSource runs the source's own checks, with the advice that depends on settings which the source does not have.
func checkSource(ctx context.Context, p *wiring.Parts, db database.Database, load checkpointLoader) (results report) {
	for _, r := range db.Check(ctx) {
		switch {
		case r.ID == mysqlTablesCheck && failed(r):
			r = withAllGrants(ctx, p, db.(database.MySQL), r)
		case r.ID == slotCheck && fault.Is(r.Err, fault.CodePositionLost) && p.RecoversAutomatically():
			r = asRecoverable(r)
		case r.ID == slotCheck && fault.Is(r.Err, fault.CodeSetupNeeded) && hasUnusablePosition(ctx, db, load):
			continue // a new slot would not have the unread events; the check of the checkpoint says what helps
		}
		results = append(results, r)
	}
	return results
}

func hasUnusablePosition(ctx context.Context, db database.Positions, load checkpointLoader) bool {
	saved, _ := load() // checkStore reports an error
	return saved.Position != "" && fault.ExitCode(db.ValidatePosition(ctx, saved.Position)) == fault.ExitPosition
}

// withAllGrants completes the fix for tables that a MySQL user may not read. No later check can examine those, so each
// missing privilege would otherwise take a run of its own.
func withAllGrants(ctx context.Context, p *wiring.Parts, db database.MySQL, failure preflight.Result) preflight.Result {
	settings := p.Maintenance
	purge, mark := settings.PurgeAfter != nil, settings.MarkDelivered
	var grants []string
	if settings.Login.URL == "" {
		grants = db.GrantUnreadable(ctx, "", purge, mark)
	} else {
		grants = db.GrantUnreadable(ctx, "", false, "")
		writer, err := p.AsMaintenanceUser().NewDatabase(nil, zap.NewNop())
		if err == nil && (purge || mark != "") {
			grants = append(grants, writer.(database.MySQL).GrantUnreadable(ctx, "", purge, mark)...)
		}
	}
	if len(grants) == 0 {
		return failure
	}
	// The failure is about the first unusable table, which may have another problem.
	steps := slices.Clone(failure.Fix)
	if fault.Is(failure.Err, fault.CodeGrantMissing) { // its statement is among the grants
		steps = slices.DeleteFunc(steps, func(step fault.Step) bool { return step.SQL })
	}
	return withFix(failure, fault.Advice{Fix: steps}, fault.SQL("", grants...))
}

// preventsLaterChecks reports whether r is a failure after which the database cannot be examined any further. A
// publication that lacks a table is not one, so that the table's privileges are reported along with it.
func preventsLaterChecks(r preflight.Result) bool {
	return r.Status == preflight.StatusFail && r.ID != publicationCheck
}

// newCheckedSource returns a source that reports each usable table that it validates.
func newCheckedSource(p *wiring.Parts, report func(*source.Table), log *zap.Logger) (database.Database, error) {
	validateMapping, err := routing.TableValidator(p.Config, func(transform.Mapping) {})
	if err != nil {
		return nil, err
	}
	validate := func(t *source.Table) error {
		if err := validateMapping(t); err != nil {
			return err
		}
		report(t)
		return nil
	}
	return p.NewStreamingDatabase(validate, database.StreamOptions{UsedTopic: carryover.UsedTopic(p)}, log)
}

// checkZones fails if a start would refuse a timestamp column for lack of its time zone.
func checkZones(ctx context.Context, p *wiring.Parts, db database.Database, tables []*source.Table) []preflight.Result {
	if err := routing.RequireZones(ctx, p.Config, db.ServerZones, tables...); err != nil {
		return []preflight.Result{preflight.Failed(timestampCheck, err)}
	}
	return nil
}

// mappingResult describes how the columns of a usable table map to a record under c. It has the warning and the hints
// that remain under settled.
func mappingResult(c, settled *config.Config, t *source.Table) preflight.Result {
	m, _ := routing.Describe(c, t) // it is usable
	r := preflight.OK(mappingCheck, fmt.Sprintf("%s: id %q, key %q, value %q, topic %s, headers %s",
		m.Table, m.ID, cmp.Or(m.AggregateID, m.ID), m.Payload, m.Topic, cmp.Or(strings.Join(m.Headers, ","), "none")))
	if m.Filter != "" {
		r.Found += ", only rows whose " + m.Filter
	}
	if unused := routing.UnusedColumns(c, t); len(unused) > 0 {
		r.Found += "; not published: " + strings.Join(unused, ", ")
	}
	if warning := routing.Warning(settled, t); warning != "" {
		r.Status = preflight.StatusWarn
		r.Add(fault.Do("%s", warning))
	}
	for _, hint := range routing.ColumnHints(settled, t) {
		r.Add(fault.Do("%s", hint))
	}
	return preflight.WithSubject(t.String(), r)
}

// recallColumns waits for the checkpoint, which says which of a table's columns count. A store that does not respond must
// not use up the time of the database's checks.
func recallColumns(steps *ahead.Group, p *wiring.Parts, servers *serverChecks) {
	loaded := make(chan checkpoint.Checkpoint, 1)
	steps.Go(func() { loaded <- servers.store().saved })
	select {
	case saved := <-loaded:
		routing.Recall(p.Config, saved)
	case <-time.After(command.LoadTimeout):
	}
}
