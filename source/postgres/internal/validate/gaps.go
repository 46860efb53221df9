package validate

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/fixes"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/tenant"
)

// gap is one reason why rows may be missing from the stream.
type gap struct {
	table  pgsql.Table // by its configured name; zero if all tables are affected
	cause  string
	repair []string // the statements that remove the cause, if any
	// hidesNewRows is set if none of the table's new rows reach the stream, so that none can overtake the missing ones.
	hidesNewRows bool
	// foundEarlier is set if the position already records the gap, which then began before its last validation.
	foundEarlier bool
	// mayBeReplaced is set if another table may have taken the name. The position does not record a table's OID.
	mayBeReplaced bool
}

// orLeaveOut returns the step that follows the advice to recover, if the table's rows may be a copy.
func (g gap) orLeaveOut() fault.Advice {
	if !g.mayBeReplaced {
		return fault.Advice{}
	}
	return cmdline.LeaveOutCopyFix()
}

// gapFinder compares a position with the catalog.
type gapFinder struct {
	pos    position.Position
	pub    *catalog.Publication
	tables []catalog.Table
	names  []pgsql.Table // the current names of tables
}

// byDDL finds the gaps that DDL on the tables has caused: those that still need a repair, and those that came and went
// since the position's last validation. The position lists the traces that it has accounted for, so any other is from
// later DDL.
func (f gapFinder) byDDL(traces []catalog.DDLTrace) (gaps []gap) {
	accounted := f.pos.AccountedTraces()
	for _, trace := range traces {
		isNew := f.pos.WasValidated() && !accounted[trace.ID]
		// SET UNLOGGED rewrites a table, but so can a harmless change of its columns. If the columns have changed, the
		// trace is ambiguous. Only the table's rows can settle that case, so it is not reported here.
		mayHaveHiddenRows := !trace.IsHarmless() && isNew && !trace.IsAmbiguous(accounted)
		if !trace.StillHidesRows() && !mayHaveHiddenRows {
			continue
		}

		found := gap{
			cause:        trace.Gap,
			repair:       traceableRepair(f.pub, trace),
			hidesNewRows: trace.IsUnloggedOutbox(),
		}
		if found.repair == nil && trace.Refresh != "" {
			found.repair = []string{trace.Refresh}
		}
		if i := slices.IndexFunc(f.tables, func(t catalog.Table) bool { return t.OID == trace.Table }); i >= 0 {
			found.table = f.tables[i].Configured
		}
		gaps = append(gaps, found)
	}
	return gaps
}

// traceableRepair returns the SQL that an operator must run so that a table's rows reach the stream again. That is
// t.Repair, preceded by a harmless change to the publication p, which may be nil.
//
// Say that a table is made unlogged, gets rows, and is repaired with SET LOGGED. The repair removes the evidence, so
// the checkpoint would be valid again although rows are missing. The change gives the publication a new fingerprint,
// which keeps the checkpoint invalid until a recovery.
func traceableRepair(p *catalog.Publication, t catalog.DDLTrace) []string {
	switch {
	case !t.StillHidesRows():
		return nil
	case p == nil:
		return []string{t.Repair}
	}
	return []string{p.PublishInsertsSQL(), t.Repair}
}

// byExclusion finds what the publication does not include now.
func (f gapFinder) byExclusion() (gaps []gap) {
	if f.pub.Missing(f.names) == "" {
		return nil
	}
	repair := []string{f.pub.RepairSQL(f.names)}
	if !f.pub.Inserts {
		return []gap{{cause: fmt.Sprintf("publication %q does not include inserts", f.pub.Name), repair: repair}}
	}
	if f.pub.RejectKeyless(f.names) != nil { // a recovery says what the table needs first
		repair = nil
	}
	published := pgsql.Set(f.pub.Tables)
	for _, t := range f.tables {
		if !published[t.Current] {
			cause := fmt.Sprintf("publication %q does not include table %s", f.pub.Name, t.Current)
			gaps = append(gaps, gap{table: t.Configured, cause: cause, repair: repair, hidesNewRows: true, mayBeReplaced: true})
		}
	}
	return gaps
}

// byAlteration finds the changes of the publication since the position, even if they were undone. The position's
// fingerprint lists each table's entries, the catalog rows that put it in the publication. A table that is removed and
// added again gets a new entry, so one that has kept none of its entries may have been unpublished in between.
func (f gapFinder) byAlteration() (gaps []gap) {
	stored := f.pos.PublicationFingerprint()
	if !stored.IsRecorded() {
		return nil
	}
	altered := fmt.Sprintf("publication %q was altered since the checkpoint", f.pub.Name)
	for _, t := range f.tables {
		entries, covered := stored.Tables[t.Configured]
		switch {
		case stored.IsInterrupted(t.Configured):
			cause := fmt.Sprintf("table %s was unlogged or outside publication %q for a while", t.Current, f.pub.Name)
			gaps = append(gaps, gap{table: t.Configured, cause: cause, foundEarlier: true})
		case covered && !position.ShareEntry(entries, f.pub.Fingerprint.Tables[t.Current]):
			cause := fmt.Sprintf("%s: table %s was replaced, removed and added again, or given a row filter or a column list", altered, t.Current)
			gaps = append(gaps, gap{table: t.Configured, cause: cause, mayBeReplaced: true})
		}
	}
	if stored.Version != f.pub.Fingerprint.Version {
		gaps = append(gaps, gap{cause: altered + ": its options or its owner were changed"})
	}
	return gaps
}

// faultFor returns the fault for gaps, or nil if there are none. tenants has the patterns, and may be nil.
//
// If every gap is in a tenant that is still wholly outside the log, the fault's cause is a tenant.Interruption, and the
// other tables can go on publishing. Any other gap stops all publishing. Say that a tenant is removed from the
// publication, gets event 1, is added again and gets event 2. A stream would publish 2, and no recovery could put 1
// before it.
func (f gapFinder) faultFor(gaps []gap, tenants *tenant.Selector) error {
	if len(gaps) == 0 {
		return nil
	}
	interruption := &tenant.Interruption{}
	outside := map[pgsql.Table]bool{} // the tenants none of whose new rows reach the log
	for _, g := range gaps {
		if g.hidesNewRows && tenants.Has(g.table) && !outside[g.table] {
			outside[g.table] = true
			interruption.Tables = append(interruption.Tables, g.table)
			interruption.Problems = append(interruption.Problems, g.asProblem())
		}
	}

	if i := slices.IndexFunc(gaps, func(g gap) bool { return !outside[g.table] }); i >= 0 {
		return f.stopAllTablesFault(gaps[i])
	}
	first := interruption.Problems[0]
	return fault.New(fault.CodePublicationLost, fault.ExitPosition, interruption, first.Found, first.Fix)
}

func (f gapFinder) stopAllTablesFault(g gap) error {
	if g.foundEarlier {
		return fault.New(fault.CodePublicationLost, fault.ExitPosition, nil, g.cause+", so its events may be missing from Kafka", fixes.Recover("Run"))
	}
	fix := fixes.Recover("Run")
	if g.repair != nil {
		fix = fault.Join(fault.SQL("", g.repair...), fixes.Recover("Then run"))
	}
	if g.mayBeReplaced {
		fix = fault.Join(fault.Detail("Restoring the table from a dump has that effect too."), fix)
	}
	return fault.New(fault.CodePublicationLost, fault.ExitPosition, nil, g.cause,
		fault.Detail("Rows committed after LSN %s, the last validated position, may be missing from Kafka.", cmp.Or(f.pos.Validated, f.pos.LSN)),
		fix, g.orLeaveOut())
}

// asProblem describes the gap of a tenant that is wholly outside the log. The fix stops outboxd before the repair,
// because a running connector would publish the tenant's new rows for some seconds, ahead of the missing ones.
func (g gap) asProblem() tenant.Problem {
	var repair fault.Advice
	if g.repair != nil {
		repair = fixes.AsOwner(g.repair...)
	}
	return tenant.Problem{
		Table: tenant.Format(g.table),
		Found: g.cause + ", so its events may be missing from Kafka",
		Fix: fault.Join(
			fault.Do("Do not delete its rows. Stop every instance."),
			repair,
			fault.Run("To publish the missing rows, run:", "outboxd recover"),
			g.orLeaveOut()),
	}
}
