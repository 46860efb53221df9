package admin

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/fixes"
	"github.com/outboxd/outboxd/source/postgres/internal/prereq"
)

const failoverCheck = "pg.failover"

// checkFailover reports what a failover would do to the slot and to published events.
func (c *Checker) checkFailover(ctx context.Context, db *catalog.Conn) (results preflight.Results) {
	if c.Config.WaitForStandby {
		results.Add(failoverCheck, "the role may see the standbys' progress", db.RequireStandbyProgress(ctx))
	}
	state, err := readFailoverState(ctx, db, c.Config.WaitForStandby)
	if err != nil {
		return append(results, preflight.Failed(failoverCheck, err))
	}
	results = append(results, state.slotWarnings()...)
	return append(results, state.commitWarnings(db.GrantStandbyProgressSQL())...)
}

// failoverState is what decides the outcome of a failover.
type failoverState struct {
	objects        catalog.Objects
	database       string
	waitForStandby bool
	patroni        bool // Patroni manages the server
	standbys       catalog.Standbys
	settings       catalog.Settings
}

func readFailoverState(ctx context.Context, db *catalog.Conn, waitForStandby bool) (state failoverState, err error) {
	state = failoverState{objects: db.Objects, database: db.Database(), waitForStandby: waitForStandby}
	state.patroni, err = db.ManagedByPatroni(ctx)
	if err != nil {
		return state, err
	}
	if !db.Provider().Managed() { // a managed service looks after its own standbys
		state.standbys, err = db.ReadStandbys(ctx)
		if err != nil {
			return state, err
		}
	}
	state.settings, err = db.ReadSettings(ctx)
	return state, err
}

// slotWarnings reports a slot that may be dropped or left on the old primary.
func (f failoverState) slotWarnings() (warnings []preflight.Result) {
	slot := f.objects.Slot
	// Patroni's configuration is not visible to SQL. But if a standby has a copy of a slot, and the primary has no
	// other slot than ours, then the configuration lists ours.
	copiesOurSlot := f.standbys.HaveSlots && !f.standbys.OtherSlots
	if f.patroni && !copiesOurSlot {
		warnings = append(warnings, preflight.Warn("pg.patroni",
			fmt.Sprintf("Patroni manages this server and drops inactive slots that its configuration does not list; unread events in slot %q would be lost",
				slot),
			fixes.Patroni(slot)))
	}
	if f.standbys.Connected == 0 || f.standbys.HaveSlots {
		return warnings
	}
	var fix fault.Advice
	switch {
	case f.patroni && f.objects.Failover:
		fix = fault.Do("Patroni does not copy failover slots: set sync_replication_slots and hot_standby_feedback under postgresql.parameters, or use an ordinary slot as in %s.", cmdline.Manual("connect/patroni.md"))
	case f.patroni:
		fix = fault.Do("After the first start, add this with patronictl edit-config: `slots: {%q: {type: logical, database: %q, plugin: pgoutput}}`.",
			slot, f.database)
	case f.objects.Failover:
		fix = fault.Do("On each standby, set sync_replication_slots = on, hot_standby_feedback = on, primary_slot_name, and a dbname in primary_conninfo. The copy appears after the first start.")
	case f.settings.Version >= prereq.MinFailoverVersion:
		fix = fault.Do("If a standby may be promoted, set OUTBOXD_POSTGRES_FAILOVER_SLOT=true and have the standbys synchronize slots.")
	default:
		fix = fault.Do("If a standby may be promoted, copy the slot with Patroni or pg_failover_slots, or upgrade to PostgreSQL 17 for failover slots.")
	}
	warning := preflight.Warn(failoverCheck,
		fmt.Sprintf("the server has standbys, but none reports a copy of slot %q, so a failover would need a recovery", slot), fix)
	if !f.patroni && !f.objects.Failover { // nothing is meant to copy the slot
		warning.Err = database.ErrFailoverLosesPosition
		warning.Add(fault.Do("Or keep the outbox rows for a while, and set OUTBOXD_ON_LOST_POSITION=recover."))
	}
	return append(warnings, warning)
}

// commitWarnings reports that a failover could undo published events. It is silent unless the operator seems to expect
// one: outboxd waits for a standby, or there is a standby that would have the slot after its promotion.
// grant is the statement that waiting for a standby needs.
func (f failoverState) commitWarnings(grant string) []preflight.Result {
	hasCandidate := f.standbys.Connected > 0 && (f.patroni || f.standbys.HaveSlots)
	expectsFailover := f.waitForStandby || hasCandidate
	serverWaits := f.objects.Failover && f.standbys.Awaited // it sends a commit only once a standby has it

	synchronousFix := fault.Do("Name a standby in synchronous_standby_names.")
	if f.patroni {
		synchronousFix = fault.Do("Add this with patronictl edit-config: `synchronous_mode: true`.")
	}
	switch {
	case !expectsFailover, serverWaits:
		return nil
	case f.settings.SynchronousStandbys == "":
		return []preflight.Result{preflight.Warn(failoverCheck,
			"no standby is synchronous, so a failover can lose committed rows, including published ones",
			synchronousFix)}
	case !f.waitForStandby:
		return []preflight.Result{preflight.Warn(failoverCheck,
			"events are published before the synchronous standby has them, so a failover can undo a published event",
			fault.Do("Set OUTBOXD_POSTGRES_WAIT_FOR_STANDBY=true."),
			fault.SQL("That needs this privilege:", grant))}
	}
	return nil
}
