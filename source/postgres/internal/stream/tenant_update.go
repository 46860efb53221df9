package stream

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pglogrepl"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/resume"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	pgsnapshot "github.com/outboxd/outboxd/source/postgres/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/validate"
	"github.com/outboxd/outboxd/source/snapshot"
	"github.com/outboxd/outboxd/source/tenant"
)

// tenantUpdater brings a position's list of tenants up to date, before a stream is opened. Its tables, which are the
// opener's, are at first all outbox tables, and in the end those of the stream, including those to add next.
//
// A new tenant starts in one of two ways. Suppose that the position is at LSN 100:
//
//   - Tenant a was created and published at LSN 120, so the stream will deliver all its rows. It joins: it is simply
//     entered in the position.
//   - Tenant b has a row that the stream will not deliver. It becomes an added table, which takes a snapshot.
type tenantUpdater struct{ *opener }

// update returns the position with the tenants as they are now, or "" if from already has them.
func (u tenantUpdater) update(ctx context.Context, from source.Position) (source.Position, error) {
	pair, adding := snapshot.ParsePair(from)
	if !adding {
		pair.Known = from
	}
	pos, err := validate.Load(ctx, u.DB, pair.Known, u.tables)
	if err != nil {
		return "", err
	}
	before := snapshot.Pair{Known: pos.Encode(), New: pair.New}
	fingerprintBefore := pos.PublicationFingerprint()

	survey, err := resume.SurveyTenants(ctx, u.DB, pos)
	if err != nil {
		return "", err
	}
	named := session.WithoutTenants(u.DB, u.tables)
	u.tenants.listed = survey.Listed
	u.tables = survey.NamedAndTenants(named)

	// findInterruption also validates the position. That must precede any report, because on another server every
	// tenant would seem dropped.
	stillConfigured, _, _ := survey.Pos.Restrict(u.tables)
	interruption, err := u.findInterruption(ctx, stillConfigured)
	if err != nil {
		return "", err
	}
	if err := u.provisioner.ClaimSlot(ctx, u.Repl); err != nil {
		return "", err
	}
	u.tenants.roster.SetInterrupted(interruption)
	pos = withInterruption(u.pruneGoneTenants(survey.Pos), interruption)
	u.reportSurvey(survey, fingerprintBefore)

	// startTenants may scan the log for a tenant's rows. That must not move the slot past what a position still needs.
	neededFrom := pos.LSN
	if adding {
		added, err := u.updateAddedTenants(ctx, pair.New)
		if err != nil {
			return "", err
		}
		neededFrom = min(neededFrom, added.LSN)
		pair.New = added.Encode()
	}

	// The ledger is kept by table name. If a tenant was dropped and another created under its name, the first must
	// leave the ledger before the second starts. So new tenants wait for the next Open, when the position without the
	// first has been saved.
	if len(survey.Dropped) == 0 && len(survey.Renamed) == 0 {
		pos, err = u.startTenants(ctx, pos, neededFrom, adding)
		if err != nil {
			return "", err
		}
	}

	pair.Known = pos.Encode()
	switch {
	case pair.Known == before.Known && pair.New == before.New:
		return "", nil
	case adding:
		return pair.Position(), nil
	}
	return pair.Known, nil
}

// reportSurvey reports the dropped and the renamed tenants. fingerprint is that of the position before the survey.
func (u tenantUpdater) reportSurvey(survey resume.Survey, fingerprint position.Fingerprint) {
	for _, t := range survey.Dropped {
		u.Log.Info(follow.MsgLeft, zap.Stringer("table", t))
		if fingerprint.IsInterrupted(t) { // the log may lack some of its rows, and now the table is gone too
			u.tenants.roster.ReportLost(t)
		}
	}
	// Under its new name, the ledger knows nothing about a tenant's earlier rows.
	for _, t := range survey.Renamed {
		u.starts.Add(database.TableStart{Table: session.EventTableName(t), Unknown: true})
	}
}

// updateAddedTenants updates the position of the tables that are being added, and appends its tenants to u.tables. A
// dropped table stays in this position, so that its rows in the log are published.
func (u tenantUpdater) updateAddedTenants(ctx context.Context, stored source.Position) (position.Position, error) {
	added, err := validate.Load(ctx, u.DB, stored, u.tables)
	if err != nil {
		return position.Position{}, err
	}
	addedTenants := session.OnlyTenants(u.DB, session.ListedTables(added))
	u.tables = append(u.tables, pgsql.Except(addedTenants, u.tables)...)
	configured, _, _ := added.Restrict(u.tables)
	interruption, err := u.findInterruption(ctx, configured)
	if err != nil {
		return position.Position{}, err
	}
	return withInterruption(u.pruneGoneTenants(added), interruption), nil
}

// pruneGoneTenants removes the tenants that are gone from an unfinished snapshot, and reports their rows as lost.
func (u tenantUpdater) pruneGoneTenants(pos position.Position) position.Position {
	return pos.WithSnapshot(pos.Snapshot.Without(func(t snapshot.Table) bool {
		gone := u.tenants.isGone(session.TableOf(t))
		if gone {
			u.tenants.roster.ReportLost(session.TableOf(t))
		}
		return gone
	}))
}

// startTenants starts the tenants that u.tables lacks. It returns pos with those that join, and appends to u.tables
// those that are to be added. adding means that other tables are being added already.
func (u tenantUpdater) startTenants(ctx context.Context, pos position.Position, neededFrom pglogrepl.LSN, adding bool) (position.Position, error) {
	for _, t := range u.tables {
		u.tenants.roster.NoteStarted(t)
	}

	newlyConfigured, appeared := u.splitNewTenants(pos)
	if len(newlyConfigured) > 0 {
		if err := u.addNewlyConfigured(ctx, newlyConfigured); err != nil {
			return pos, err
		}
	} else if !adding { // a new pattern has no tenants to add, so it only needs to be saved
		pos.Patterns = u.DB.Tenants.Encode()
	}
	// OUTBOXD_START does not apply to appeared tenants, so they cannot be added together with newly configured tables.
	// If u.tables already has tables that pos lacks, those go first.
	othersFirst := len(pgsql.Except(u.tables, pos.Tables(u.tables))) > 0

	startedCount := len(session.OnlyTenants(u.DB, u.tables))
	ready, err := u.tenants.prepareAll(ctx, u.DB, appeared, startedCount)
	if err != nil {
		return pos, err
	}
	logged, err := u.findWhollyInLog(ctx, pos, ready, neededFrom)
	if err != nil {
		return pos, err
	}
	if len(logged) > 0 { // the position changes, so the next Open deals with the other tenants
		return u.join(ctx, pos, logged)
	}

	// The ready tenants all need a snapshot, for which their rows must have an order.
	for _, t := range ready {
		requireOrder := func(ctx context.Context, db *catalog.Conn) error { return u.Snapshots.RequireTenantOrder(ctx, db, t) }
		ordered, err := u.tenants.examine(ctx, u.DB, tenantCheck{name: t, run: requireOrder})
		if err != nil {
			return pos, err
		}
		if ordered && !othersFirst {
			u.tables = append(u.tables, t)
		}
	}
	return pos, nil
}

// splitNewTenants divides the tenants that u.tables lacks by why they are new:
//
//   - A newly configured tenant matches only patterns that pos lacks. OUTBOXD_START decides about its existing rows.
//   - An appeared tenant matches a pattern that pos already has. All its rows are published.
func (u tenantUpdater) splitNewTenants(pos position.Position) (newlyConfigured, appeared []pgsql.Table) {
	oldPatterns := u.DB.Tenants.Within(pos.Patterns)
	unstarted := pgsql.Except(u.tenants.listed.Names(), u.tables)
	newlyConfigured = slices.DeleteFunc(slices.Clone(unstarted), func(t pgsql.Table) bool { return oldPatterns.Has(t) })
	return newlyConfigured, pgsql.Except(unstarted, newlyConfigured)
}

// addNewlyConfigured appends the tenants to u.tables. It fails if there are too many tenants, or if one is unusable.
func (u tenantUpdater) addNewlyConfigured(ctx context.Context, tenants []pgsql.Table) error {
	if err := follow.RequireWithinLimit(len(u.tenants.listed)); err != nil {
		return err
	}
	examine := func(t pgsql.Table) error { return u.tenants.examiner.RequireUsable(ctx, u.DB, t) }
	if err := follow.RequireAll(tenants, examine); err != nil {
		return err
	}
	u.tables = append(u.tables, tenants...)
	return nil
}

// join returns pos with more tenants, whose rows are all in the log after it.
func (u tenantUpdater) join(ctx context.Context, pos position.Position, tenants []pgsql.Table) (position.Position, error) {
	pub, err := u.DB.ReadPublication(ctx, tenants)
	if err != nil {
		return pos, err
	}
	if pub == nil || pub.Missing(tenants) != "" {
		return pos, fmt.Errorf("publication %q was altered while tables were being added", u.DB.Publication)
	}
	joining, err := resume.ValidatedPosition(ctx, u.DB, u.Repl.Identity, pub, tenants)
	if err != nil {
		return pos, err
	}

	// A position maps its tables' OIDs to their names, to notice renames. A joining tenant may be a renamed table that
	// pos already has. Including would then keep the old name, so the OID is removed from pos first.
	followed := pos.FollowedOIDs()
	for oid, t := range joining.FollowedOIDs() {
		if u.tenants.listed[t] != oid {
			return pos, fmt.Errorf("table %s was replaced while it was being added", t)
		}
		_, renamed := followed[oid] // pos has it under an earlier name
		u.starts.Add(database.TableStart{Table: session.EventTableName(t), Unknown: renamed})
		delete(followed, oid)
		u.tenants.roster.NoteStarted(t)
		u.Log.Info(follow.MsgJoined, zap.Stringer("table", t))
	}

	// Including takes these two fields from its argument, but those of pos must stay.
	joining.InUse = pos.InUse
	joining.Attached = pos.Attached
	pos.OIDs = followed.String()
	return pos.Including(joining), nil
}

// findWhollyInLog returns the tenants of which a stream from pos delivers every row, and which can therefore join. It
// may scan the log, which moves the slot no further than the LSN confirmed.
//
// The log is the better source, because a snapshot misses the rows that the application has already deleted. But the
// log has only the rows that were written after the table was added to the publication. Suppose that pos is at LSN 100,
// and that the table is added to the publication at 120:
//
//   - If its first row is written at 130, a stream from 100 delivers every row, and no snapshot is needed.
//   - If a row was committed at 110, the stream omits it, so the table needs a snapshot.
//   - If a transaction wrote a row at 110 and is still open, the table looks empty, yet the stream will omit that row.
//     So the table is examined only when such transactions have ended.
//
// If one of the other tenants is known to have had rows that the stream omits, the roster notes that. Those rows can
// then be reported as lost if the table is dropped before its snapshot.
func (u tenantUpdater) findWhollyInLog(
	ctx context.Context,
	pos position.Position,
	tenants []pgsql.Table,
	confirmed pglogrepl.LSN,
) (logged []pgsql.Table, _ error) {
	var withRows []pgsql.Table // their rows must be looked for in the log
	followed := pos.FollowedOIDs()
	for _, t := range tenants {
		oid := u.tenants.listed[t]
		// A renamed table is new only by name. The stream already follows it by its OID.
		if _, ok := followed[oid]; ok {
			logged = append(logged, t)
			continue
		}

		history, err := u.DB.ReadTenantHistory(ctx, oid)
		if err != nil {
			return nil, err
		}
		onlyLoggedRowsAhead, err := u.awaitUnloggedRows(ctx, t, history)
		if err != nil {
			return nil, err
		}

		empty, err := session.IsEmpty(ctx, u.DB, t)
		switch {
		case err != nil:
			return nil, err
		case onlyLoggedRowsAhead && empty:
			logged = append(logged, t)
		case onlyLoggedRowsAhead:
			withRows = append(withRows, t)
		case history.Written: // it has had rows that only a snapshot can supply
			u.tenants.roster.NoteIgnoredRows(t)
		}
	}
	if len(withRows) == 0 {
		return logged, nil
	}
	matching, err := pgsnapshot.CompareWithLog(ctx, u.tenants.dialer, u.DB, pgsnapshot.LogComparison{
		Tables:    withRows,
		OIDs:      u.tenants.listed,
		From:      pos.LSN,
		Confirmed: confirmed,
		OnPartial: func(t pgsql.Table) { u.tenants.roster.NoteIgnoredRows(t) },
	})
	if err != nil {
		return nil, err
	}
	return append(logged, matching...), u.provisioner.FreeSlotAfterScan(ctx)
}

// awaitUnloggedRows waits, if necessary, for the open transactions that may have written to t before it was added to
// the publication. It reports whether every row that commits in t from now on will be in the log.
func (u tenantUpdater) awaitUnloggedRows(ctx context.Context, t pgsql.Table, history catalog.TenantHistory) (bool, error) {
	if history.PublishedAtOnce { // no transaction could write to it earlier
		return true, nil
	}
	if !history.Reliable { // this server may omit even later rows, so waiting would prove nothing
		return false, nil
	}
	return u.awaitWriters(ctx, t)
}

// writerPatience limits the wait for the open transactions of a new tenant. No table is published meanwhile.
const writerPatience = time.Minute

// awaitWriters waits for the transactions that have written to a new tenant, and reports whether they have ended.
//
// The wait is normally brief, because the tenant can have a snapshot instead. But if the table looks empty, the
// application may be deleting each row right after inserting it. A snapshot would miss such rows, so awaitWriters then
// waits longer.
func (u tenantUpdater) awaitWriters(ctx context.Context, t pgsql.Table) (ended bool, _ error) {
	one := []pgsql.Table{t}
	ended, err := u.DB.AwaitWriters(ctx, one, catalog.LocalCommitTime)
	if err != nil {
		return false, err
	}
	if ended {
		return true, nil
	}
	empty, err := session.IsEmpty(ctx, u.DB, t)
	if err != nil {
		return false, err
	}
	if !empty {
		return false, nil
	}
	u.Log.Warn("publishing waits for an open transaction that has written to a new table", zap.Stringer("table", t),
		zap.Duration("at_most", writerPatience))
	return u.DB.AwaitWriters(ctx, one, writerPatience)
}

// findInterruption validates pos. The result is nil unless the log may lack rows of a tenant, because it was removed
// from the publication or set unlogged. The other tables continue:
//
//  1. The monitor finds an interruption that the position does not record, and ends the stream.
//  2. Open records it in the position, where it outlasts restarts and the repair of its cause.
//  3. From then on each validation reports it. The connector is unready, and commands such as purge treat the tenant's
//     rows as possibly unpublished. The rows that the log has from before the interruption are still published.
//  4. Once the cause is repaired, the position is unusable, because the tenant's new rows would overtake the missing
//     ones.
//  5. A recovery compares the table with Kafka, and makes a new position.
func (u tenantUpdater) findInterruption(ctx context.Context, pos position.Position) (*tenant.Interruption, error) {
	_, err := u.validator.Position(ctx, pos, pos.Tables(u.tables))
	// The validator reports an interruption as an error. Here it is the result, and only other errors are returned.
	return tenant.InterruptionIn(err), tenant.ExceptInterruption(err)
}

// withInterruption returns pos with a record of found, which may be nil.
func withInterruption(pos position.Position, found *tenant.Interruption) position.Position {
	if found == nil {
		return pos
	}
	tables := make([]pgsql.Table, len(found.Tables))
	for i, t := range found.Tables {
		tables[i] = t
	}
	return pos.WithInterrupted(tables)
}

// isRecorded reports whether withInterruption would leave pos as it is.
func isRecorded(pos position.Position, found *tenant.Interruption) bool {
	if found == nil {
		return true
	}
	recorded := pos.PublicationFingerprint() // the part of the position that lists its tables
	for _, t := range found.Tables {
		if !recorded.IsInterrupted(t) {
			return false
		}
	}
	return true
}
