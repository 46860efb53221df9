package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pglogrepl"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/bypass"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/prereq"
	"github.com/outboxd/outboxd/source/postgres/internal/provision"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
	"github.com/outboxd/outboxd/source/postgres/internal/resume"
	"github.com/outboxd/outboxd/source/postgres/internal/rows"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/validate"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Restarter replaces a lost position, as a part of a recovery.
type Restarter struct {
	Parts
	Reader *rows.Reader // tests whether the log can be read

	// CloseView ends the transaction of an unfinished snapshot, if there is one.
	CloseView func()
	// AwaitSlotStart waits until the rows from before a new slot may be published.
	AwaitSlotStart func(context.Context, replconn.CreatedSlot) error
}

// Plan chooses where streaming continues after the position lost, and changes nothing on the server. The rows that the
// log cannot supply must come from the tables, so the existing slot is kept if useLog allows that and the slot can be
// read. With lost at LSN 100:
//
//   - The slot is at 90. The plan's From is 100, and it is Complete: the log after From has every undelivered row.
//   - The slot was advanced to 150. From is 150, and the rows between 100 and 150 must come from the tables.
//   - pg_upgrade has carried the slot to a new cluster, where it is at 150. The plan is the same, but with Holes.
//   - The slot is gone or invalidated. From is "", and Changes lists what Restart would do to get a new slot.
//
// Holes is set if rows may be missing elsewhere too, as when a table was outside the publication for a while.
func (r *Restarter) Plan(ctx context.Context, lost source.Position, useLog bool) (plan database.Restart, _ error) {
	db, err := r.Dialer.Connect(ctx, nil)
	if err != nil {
		return plan, err
	}
	defer db.Close()
	state, err := r.inspectRestart(ctx, db)
	if err != nil {
		return plan, err
	}

	if useLog {
		if err := r.rejectMisnamedPublication(ctx, db, state, lost); err != nil {
			return plan, err
		}
	}
	if useLog && state.canStream(r.Tables.All()) {
		plan, err = r.tryExistingSlot(ctx, db, state, lost)
		if err != nil || keepsSlot(plan) {
			return plan, err
		}
	}

	// The existing slot cannot be used.
	if err := r.Inspector.CheckReplication(ctx); err != nil {
		return plan, err
	}
	p := r.Provision.On(db)
	plan = describeRestart(p, state)
	plan.Holes = hasInterruptedTenant(lost)
	if state.hasReadableSlot() {
		if plan.Discarded, err = r.unreadLog(ctx, state, lost); err != nil {
			return database.Restart{}, err
		}
	}
	return plan, checkRestart(ctx, p, state)
}

// Restart replaces the slot, and returns the new one's start. The caller recovers the rows before that from the tables.
func (r *Restarter) Restart(ctx context.Context) (source.Position, error) {
	c, err := r.Dialer.ConnectBoth(ctx)
	if err != nil {
		return "", err
	}
	defer c.Close()

	// Check everything first, so that a refusal changes nothing.
	if err := r.Inspector.RequireStandbyPrivilege(ctx, c.DB); err != nil {
		return "", err
	}
	state, err := r.inspectRestart(ctx, c.DB)
	if err != nil {
		return "", err
	}
	p := r.Provision.On(c.DB)
	p.AutoSetup = true // the operator has asked for these changes
	if err := checkRestart(ctx, p, state); err != nil {
		return "", err
	}

	// The publication comes first, because a slot cannot use one that is newer than itself.
	if err := p.RepairPublication(ctx, state.pub); err != nil {
		return "", err
	}
	pos, err := p.FirstPosition(ctx, c.Repl.Identity) // its LSN is set below
	if err != nil {
		return "", err
	}

	r.CloseView()
	if err := p.DropSlot(ctx, c.Repl); err != nil {
		return "", err
	}
	err = p.CreateSlot(ctx, c.Repl, func(created replconn.CreatedSlot) error {
		pos.LSN = created.Start
		return r.AwaitSlotStart(ctx, created)
	})
	if err != nil {
		return "", err
	}
	// The caller's queries must see every row that committed before the new position.
	if err := c.DB.AwaitCommits(ctx, r.Tables.All()); err != nil {
		return "", err
	}
	return pos.Encode(), nil
}

// RepairPublication does the part of Restart that needs the tables' owner.
func (r *Restarter) RepairPublication(ctx context.Context) error {
	db, err := r.Dialer.Connect(ctx, nil)
	if err != nil {
		return err
	}
	defer db.Close()
	state, err := r.inspectRestart(ctx, db)
	if err != nil {
		return err
	}
	p := r.Provision.On(db)
	if err := p.CheckRepairPrivileges(ctx, state.pub); err != nil {
		return err
	}
	return p.RepairPublication(ctx, state.pub)
}

// serverObjects is the state of the connector's slot and publication. Each is nil if it does not exist.
type serverObjects struct {
	slot *catalog.Slot
	pub  *catalog.Publication
}

func (o serverObjects) hasReadableSlot() bool {
	return o.slot != nil && !o.slot.Invalidated && o.slot.Confirmed != 0
}

// canStream reports whether the slot and the publication can stream tables from now on.
func (o serverObjects) canStream(tables []pgsql.Table) bool {
	return o.hasReadableSlot() && o.pub != nil && len(o.pub.Repairs(tables)) == 0
}

// inspectRestart reads the slot and the publication. It refuses a restart that would take another application's slot,
// or after which rows would still be missing from the stream.
func (r *Restarter) inspectRestart(ctx context.Context, db *catalog.Conn) (state serverObjects, err error) {
	if _, err := r.Inspector.CheckServerAndLoadTables(ctx, db); err != nil {
		return state, err
	}
	// A tenant that cannot be published does not prevent a restart if it has yet to start, or is empty.
	r.Tables.RemoveOmitted()
	if err := r.Inspector.SetAsideUnusableTenants(ctx, db); err != nil {
		return state, err
	}

	state.slot, err = db.ReadSlot(ctx)
	if err != nil {
		return state, err
	}
	state.slot, err = r.Provision.On(db).AwaitExitingWalsender(ctx, state.slot)
	if err != nil {
		return state, err
	}
	if slot := state.slot; slot != nil {
		if err := validate.SlotUsable(db.Objects, slot, db.Database()); err != nil {
			return state, err
		}
		if slot.ActivePID != 0 && !r.Dialer.IsOwn(slot.ActiveApp) {
			return state, fault.New(fault.CodeNameTaken, fault.ExitConfig, nil,
				fmt.Sprintf("slot %q is in use by pid %d (application %q)", db.Slot, slot.ActivePID, slot.ActiveApp),
				fault.Detail("Nothing was changed."),
				fault.Do("Stop that application if the slot is this connector's. Otherwise set another OUTBOXD_POSTGRES_SLOT."))
		}
	}

	state.pub, err = db.ReadPublication(ctx, r.Tables.All())
	if err != nil {
		return state, err
	}
	if err := validate.Logged(ctx, db, state.pub, r.Tables.All()); err != nil {
		return state, err
	}
	return state, r.rejectChildrenWithRows(ctx, db)
}

// rejectChildrenWithRows prevents a recovery after which rows would still be unpublished.
func (r *Restarter) rejectChildrenWithRows(ctx context.Context, db *catalog.Conn) error {
	children, err := db.UnpublishedChildren(ctx, r.Tables.All(), r.Tables.Configured())
	if err != nil {
		return err
	}
	var problems []string
	var steps fault.Advice
	for _, child := range children {
		problem, fix, hasRows, err := explainChild(ctx, db, child)
		if err != nil {
			return err
		}
		if hasRows {
			problems = append(problems, problem)
			steps = fault.Join(steps, fix)
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return prereq.ChildrenError(problems, fault.Detail("Nothing was changed."), steps)
}

// describeRestart returns a plan with the changes that Restart makes.
func describeRestart(p provision.Provisioner, state serverObjects) (plan database.Restart) {
	plan.Repairs = []string{fmt.Sprintf("create publication %q", p.DB.Publication)}
	if state.pub != nil {
		plan.Repairs = state.pub.Repairs(p.Tables)
	}
	plan.Changes = slices.Clone(plan.Repairs)
	plan.DropsSlot = state.slot != nil
	if plan.DropsSlot {
		plan.Changes = append(plan.Changes, fmt.Sprintf("drop slot %q", p.DB.Slot))
	}
	plan.Changes = append(plan.Changes, fmt.Sprintf("create slot %q", p.DB.Slot))
	return plan
}

// checkRestart returns the fault that Restart would otherwise meet halfway. Privileges are checked last, because a
// caller may go on with RepairPublication as another role.
func checkRestart(ctx context.Context, p provision.Provisioner, state serverObjects) error {
	if state.slot == nil { // otherwise dropping the old slot makes room for the new one
		if err := p.DB.RequireFreeSlot(ctx); err != nil {
			return err
		}
	}
	return p.CheckRepairPrivileges(ctx, state.pub)
}

// tryExistingSlot returns a plan that continues in the existing slot, after testing that the log can be read from
// there. It returns an empty plan if the slot must be replaced.
func (r *Restarter) tryExistingSlot(ctx context.Context, db *catalog.Conn, state serverObjects, lost source.Position) (database.Restart, error) {
	plan, err := r.planFromSlot(ctx, state, lost)
	if err == nil && keepsSlot(plan) {
		err = r.requireReadableLog(ctx, plan.From)
	}
	slotIsUseless := fault.Is(err, fault.CodePositionLost) || fault.Is(err, fault.CodePublicationLost)
	switch {
	case slotIsUseless:
		return database.Restart{}, nil
	case err != nil:
		return database.Restart{}, err
	case plan.Complete:
		return plan, nil
	case keepsSlot(plan): // some rows must come from the tables, so the commits before From must be visible there
		return plan, db.AwaitCommits(ctx, r.Tables.All())
	}
	return database.Restart{}, nil
}

// keepsSlot reports whether a plan continues in the existing slot.
func keepsSlot(plan database.Restart) bool { return plan.From != "" }

// hasInterruptedTenant reports whether a position records an interruption. The tenant's rows may then be missing
// anywhere before the position.
func hasInterruptedTenant(at source.Position) bool {
	if pair, ok := snapshot.ParsePair(at); ok {
		return hasInterruptedTenant(pair.Known) || hasInterruptedTenant(pair.New)
	}
	pos, _ := position.Parse(at) // a lost position may be unparsable, which must not prevent the recovery
	return pos.PublicationFingerprint().AnyInterrupted()
}

// rejectMisnamedPublication fails if the lost position's publication still exists, but the settings name another. The
// position may then be unusable only because of that setting, and a usable slot would be replaced.
func (r *Restarter) rejectMisnamedPublication(ctx context.Context, db *catalog.Conn, state serverObjects, lost source.Position) error {
	if state.slot == nil || state.slot.Invalidated {
		return nil
	}
	old, parseErr := position.Parse(snapshot.KnownPosition(lost))
	if parseErr != nil || old.Database != db.Database() || old.Slot != db.Slot {
		return nil // lost names no publication of this slot
	}
	name, _, err := db.PublicationByOID(ctx, old.Publication)
	if err != nil {
		return err
	}
	if name == "" || name == db.Publication {
		return nil
	}
	c, err := r.Dialer.BorrowBoth(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	if c.Repl.Identity.System != old.System { // the OID is another cluster's
		return nil
	}
	return fault.New(fault.CodeConfig, fault.ExitConfig, nil,
		fmt.Sprintf("the checkpoint belongs to publication %q, but the settings name %q", name, db.Publication),
		fault.Detail("Nothing was changed."),
		fault.Do("Set %s.", cmdline.Setting("OUTBOXD_POSTGRES_PUBLICATION", name)))
}

// planFromSlot proposes a position in a readable slot. It returns an empty plan if the slot is not the one that lost
// belongs to.
func (r *Restarter) planFromSlot(ctx context.Context, state serverObjects, lost source.Position) (plan database.Restart, err error) {
	c, err := r.Dialer.ForScan().ConnectBoth(ctx)
	if err != nil {
		return plan, err
	}
	defer c.Close()
	v := r.Positions.Validator(c)
	v.Peer = r.Dialer.Client.Application // an instance with this application_name may be reading the slot

	// from has no LSN yet. Where it continues depends on what is left of the lost position.
	from := resume.NewPosition(c.Repl.Identity, r.Dialer.Objects, state.pub)

	old, err := r.Positions.Load(ctx, c.DB, lost)
	switch {
	case fault.Is(err, fault.CodeCheckpointUnreadable):
		// outboxd confirms only positions that it has saved, so every undelivered row follows the slot's position.
		from.LSN = state.slot.Confirmed
		plan.Complete = true
	case fault.Is(err, fault.CodeForeign), fault.Is(err, fault.CodeUnfinished): // lost is no position in this slot
		return plan, nil
	case err != nil:
		return plan, err
	default:
		old, err = followUpgrade(ctx, c, state.slot, old)
		if err != nil || !resume.InSameSlot(old, from) {
			return plan, err
		}
		from, plan, err = r.continueFrom(ctx, v, state, old, from)
		if err != nil {
			return database.Restart{}, err
		}
	}

	// Validate the proposal like any position that is to be resumed.
	from, err = v.Position(ctx, from, r.Tables.All())
	if fault.Is(err, fault.CodeDiverged) { // the slot itself is past the end of the WAL
		return database.Restart{}, nil
	}
	plan.From = from.Encode()
	return plan, err
}

// continueFrom returns the position in the existing slot that replaces old, and a plan with Complete and Holes set.
// fresh is a position that describes the server as it is now, and lacks an LSN.
func (r *Restarter) continueFrom(
	ctx context.Context,
	v validate.Validator,
	state serverObjects,
	old, fresh position.Position,
) (from position.Position, plan database.Restart, err error) {
	// Check whether the publication has included, without a break, the tables that were read up to old.
	covered := old.Tables(r.Tables.All())
	_, _, err = validate.Tables(ctx, v.DB, old, covered)
	publicationLost := fault.Is(err, fault.CodePublicationLost)
	if err != nil && !publicationLost {
		return fresh, plan, err
	}

	// The log has holes if the publication omitted rows or was recreated, or if a partition was attached with rows. It
	// may also have them for an added table, because it is unknown since when that has been in the publication. A marked
	// position says that it lacks values.
	added := pgsql.Except(r.Tables.All(), covered)
	attachedWithRows, attached, err := bypass.FindAttached(ctx, v.DB, old, covered)
	if err != nil {
		return fresh, plan, err
	}
	plan.Holes = publicationLost || len(added) > 0 || attachedWithRows || old.UpdatedTable != ""

	delivered, err := deliveredLSN(ctx, v, state, old)
	if err != nil {
		return fresh, plan, err
	}
	logHasAllRows := !plan.Holes && old.Snapshot == nil // an unfinished snapshot's rows are only in the tables
	plan.Complete = logHasAllRows && state.slot.Confirmed <= delivered

	// A position also describes the server, for later validations. Keep the description in old if nothing has
	// invalidated it. The rows of an unfinished snapshot are left to the recovery.
	from = fresh
	if !plan.Holes && delivered == old.LSN {
		from = old.WithSnapshot(nil)
	}
	from.Attached = attached // these partitions count as examined, because the recovery compares their rows
	// Keep following the tables that old has identified: the log may have rows of one that was since replaced.
	from.OIDs = old.OIDs
	from.InUse = old.InUse
	from.OIDs, err = withTenantOIDs(ctx, v.DB, from, added)
	if err != nil {
		return fresh, plan, err
	}
	from.LSN = max(delivered, state.slot.Confirmed)
	return from, plan, nil
}

// deliveredLSN returns the LSN up to which this server's WAL has been delivered. That is old.LSN, with two exceptions.
// It is lower if a failover has undone the WAL just before old. It may be higher if an instance of the connector is
// reading the slot, because an instance confirms only positions that it has saved.
func deliveredLSN(ctx context.Context, v validate.Validator, state serverObjects, old position.Position) (pglogrepl.LSN, error) {
	shared, err := v.SharedHistory(ctx, old)
	if err != nil {
		return 0, err
	}
	instanceIsReading := state.slot.ActiveApp == v.Peer
	if instanceIsReading && shared == old.LSN {
		return max(shared, state.slot.Confirmed), nil
	}
	return shared, nil
}

// requireReadableLog checks that the log is readable, by reading it from a position to its end.
func (r *Restarter) requireReadableLog(ctx context.Context, from source.Position) error {
	logEnd, err := r.Reader.LogEnd(ctx)
	if err != nil {
		return err
	}
	err = r.Reader.ScanLog(ctx, from, logEnd, func([]source.Row) error { return nil })
	if errors.Is(err, database.ErrAdvanced) {
		return nil // an instance is reading it
	}
	return err
}

// withTenantOIDs returns pos.OIDs, extended by the OIDs of the tenants among added. A tenant whose OID is missing from
// the position would look as if another table had replaced it.
func withTenantOIDs(ctx context.Context, db *catalog.Conn, pos position.Position, added []pgsql.Table) (string, error) {
	found, err := db.FindTables(ctx, session.OnlyTenants(db, added), nil)
	oids := pos.FollowedOIDs()
	for _, t := range found {
		oids[t.OID] = t.Configured
	}
	return oids.String(), err
}
