package postgres

import (
	"context"
	"fmt"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
	"github.com/outboxd/outboxd/source/postgres/internal/validate"
)

// restarter replaces a lost position, as a part of a recovery.
type restarter struct {
	dialer    *dialer
	tables    *tableSet
	inspector *inspector
	positions *positionLoader
	provision provisionFactory
	reader    *tableReader // tests whether the log can be read

	// closeView ends the transaction of an unfinished snapshot, if there is one.
	closeView func()
	// awaitSlotStart waits until the rows from before a new slot may be published.
	awaitSlotStart func(context.Context, replconn.CreatedSlot) error
}

// restart implements Source.Restart. It replaces the slot of a connector that has lost its position, and returns the
// new slot's start. The caller recovers the rows before that from the tables.
func (r *restarter) restart(ctx context.Context) (source.Position, error) {
	c, err := r.dialer.connectBoth(ctx)
	if err != nil {
		return "", err
	}
	defer c.close()

	// Check everything first, so that a refusal changes nothing.
	if err := r.inspector.requireStandbyPrivilege(ctx, c.db); err != nil {
		return "", err
	}
	state, err := r.inspectRestart(ctx, c.db)
	if err != nil {
		return "", err
	}
	p := r.provision.On(c.db)
	p.autoSetup = true // the operator has asked for these changes
	if err := checkRestart(ctx, p, state); err != nil {
		return "", err
	}

	// The publication comes first, because a slot cannot use one that is newer than itself.
	if err := p.repairPublication(ctx, state.pub); err != nil {
		return "", err
	}
	pos, err := p.firstPosition(ctx, c.repl.Identity) // its LSN is set below
	if err != nil {
		return "", err
	}

	r.closeView() // ends the transaction of an unfinished snapshot, if there is one
	if err := p.dropSlot(ctx, c.repl); err != nil {
		return "", err
	}
	err = p.createSlot(ctx, c.repl, func(created replconn.CreatedSlot) error {
		pos.LSN = created.Start
		return r.awaitSlotStart(ctx, created)
	})
	if err != nil {
		return "", err
	}
	// The caller's queries must see every row that committed before the new position.
	if err := c.db.AwaitCommits(ctx, r.tables.All()); err != nil {
		return "", err
	}
	return pos.Encode(), nil
}

// repairPublication implements Source.RepairPublication.
func (r *restarter) repairPublication(ctx context.Context) error {
	db, err := r.dialer.connect(ctx, nil)
	if err != nil {
		return err
	}
	defer db.Close()
	state, err := r.inspectRestart(ctx, db)
	if err != nil {
		return err
	}
	p := r.provision.On(db)
	if err := p.checkRepairPrivileges(ctx, state.pub); err != nil {
		return err
	}
	return p.repairPublication(ctx, state.pub)
}

// serverObjects is the state of the connector's slot and publication. Each is nil if it does not exist.
type serverObjects struct {
	slot *catalog.Slot
	pub  *catalog.Publication
}

// inspectRestart reads the slot and the publication. It refuses a restart that would take another application's slot,
// or after which rows would still be missing from the stream.
func (r *restarter) inspectRestart(ctx context.Context, db *catalog.Conn) (state serverObjects, err error) {
	if _, err := r.inspector.checkServerAndLoadTables(ctx, db); err != nil {
		return state, err
	}
	// A tenant that cannot be published does not prevent a restart if it has yet to start, or is empty.
	r.tables.Remove(r.tables.Omitted())
	if err := r.inspector.setAsideUnusableTenants(ctx, db); err != nil {
		return state, err
	}

	state.slot, err = db.ReadSlot(ctx)
	if err != nil {
		return state, err
	}
	state.slot, err = r.provision.On(db).awaitExitingWalsender(ctx, state.slot)
	if err != nil {
		return state, err
	}
	if slot := state.slot; slot != nil {
		if err := validate.SlotUsable(db.Objects, slot, db.Database()); err != nil {
			return state, err
		}
		if slot.ActivePID != 0 && !r.dialer.isOwn(slot.ActiveApp) {
			return state, fault.Config(fault.CodeNameTaken,
				"stop that application if the slot is this connector's; otherwise set another OUTBOXD_POSTGRES_SLOT", nil,
				"slot %q is in use by pid %d (application %q); nothing was changed",
				db.Slot, slot.ActivePID, slot.ActiveApp)
		}
	}

	state.pub, err = db.ReadPublication(ctx, r.tables.All())
	if err != nil {
		return state, err
	}
	if err := validate.Logged(ctx, db, state.pub, r.tables.All()); err != nil {
		return state, err
	}
	return state, r.rejectChildrenWithRows(ctx, db)
}

// restartChanges describes what Restart does.
func restartChanges(p provisioner, state serverObjects) []string {
	changes := []string{fmt.Sprintf("create publication %q", p.db.Publication)}
	if state.pub != nil {
		changes = state.pub.Repairs(p.tables)
	}
	if state.slot != nil {
		changes = append(changes, fmt.Sprintf("drop slot %q", p.db.Slot))
	}
	return append(changes, fmt.Sprintf("create slot %q", p.db.Slot))
}

// checkRestart returns the fault that Restart would otherwise meet halfway. Privileges are checked last, because a
// caller may go on with RepairPublication as another role.
func checkRestart(ctx context.Context, p provisioner, state serverObjects) error {
	if state.slot == nil { // otherwise dropping the old slot makes room for the new one
		if err := p.db.RequireFreeSlot(ctx); err != nil {
			return err
		}
	}
	return p.checkRepairPrivileges(ctx, state.pub)
}

func (p provisioner) checkRepairPrivileges(ctx context.Context, pub *catalog.Publication) error {
	if pub == nil {
		return p.checkCreatePrivileges(ctx)
	}
	statements := pub.Repairs(p.tables)
	if len(statements) == 0 {
		return nil
	}
	allowed, err := p.db.CanAlterPublication(ctx, pub.Unlisted(p.tables))
	if err != nil {
		return err
	}
	if allowed {
		return nil
	}
	return fault.Config(fault.CodeGrantMissing,
		"as the owner of the publication and the tables: "+strings.Join(statements, "; "), nil,
		"publication %q does not publish the inserts into %s, and role %q may not alter it",
		pub.Name, pgsql.Join(p.tables, ", "), p.db.Role())
}

func (p provisioner) repairPublication(ctx context.Context, pub *catalog.Publication) error {
	if pub == nil {
		p.autoSetup = true // the operator has asked for the repair; p is a copy
		return p.createPublication(ctx)
	}
	for _, statement := range pub.Repairs(p.tables) {
		if _, err := p.db.Exec(ctx, statement); err != nil {
			return client.Wrap(err, "alter publication %q", pub.Name)
		}
		p.log.Info("publication altered", zap.String("publication", pub.Name), zap.String("statement", statement))
	}
	return nil
}
