package snapshot

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/ordering"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Plan says what happens to the existing rows of some tables. It is made before a slot is created, and applied
// afterwards. The mode decides:
//
//   - StartSnapshot publishes them, except for those that a filter omits.
//   - StartNow leaves them all out.
//   - Any other mode requires that there are none.
//
// The rows that are left out are listed in a database.TableStart, so that they are never taken for delivered ones.
type Plan struct {
	Mode   source.Start
	Tables []pgsql.Table
	orders []ordering.Order // for StartSnapshot; parallel to Tables

	snapshots *Snapshotter
}

// PlanFirstStart returns the plan for a connector's first start. It fails if the tables do not suit the mode.
func (s *Snapshotter) PlanFirstStart(ctx context.Context, db *catalog.Conn, tables []pgsql.Table, first database.First) (plan Plan, err error) {
	plan = Plan{Mode: first.Mode, Tables: tables, snapshots: s}
	switch first.Mode {
	case source.StartSnapshot:
		plan.orders, err = s.chooseOrders(ctx, db, tables)
		if err != nil {
			return plan, err
		}
		if first.ExactlyOnce && anyPartial(plan.orders) {
			return plan, fault.Config(fault.CodeSnapshotOrder,
				"Add a primary key to the table, or deliver the snapshot with OUTBOXD_DELIVERY=at-least-once.", nil,
				"exactly-once delivery needs a repeatable row order, which a table without a primary key does not have")
		}
	case source.StartAuto:
		return plan, RequireEmpty(ctx, db, tables)
	}
	return plan, nil
}

// PlanAddedTables returns the plan for added tables. It fails if they do not suit start.
func (s *Snapshotter) PlanAddedTables(ctx context.Context, db *catalog.Conn, added []pgsql.Table, start source.Start) (plan Plan, err error) {
	plan = Plan{Tables: added, snapshots: s}
	firstNonEmpty := func() (string, error) { return db.FirstNonEmpty(ctx, added) }
	planSnapshot := func() (err error) {
		plan.orders, err = s.chooseOrders(ctx, db, added)
		if err == nil && anyPartial(plan.orders) {
			return fault.Config(fault.CodeSnapshotOrder,
				fmt.Sprintf("Add a primary key to the table, or set OUTBOXD_START=%s to skip the existing rows.", source.StartNow.Dated()), nil,
				"adding a table needs a repeatable row order, which a table without a primary key does not have")
		}
		return err
	}
	plan.Mode, err = snapshot.ChooseStart(start, s.cfg.Where, firstNonEmpty, planSnapshot)
	return plan, err
}

// Apply carries out the plan on the tables as they were at the start of slot. It returns a cursor if there are existing
// rows to publish. starts has an element for each table, with the rows that will not be published.
func (p Plan) Apply(
	ctx context.Context,
	d session.Dialer,
	db *catalog.Conn,
	slot replconn.CreatedSlot,
) (cursor *snapshot.Cursor, starts []database.TableStart, err error) {
	if p.Mode == source.StartSnapshot {
		return p.beginSnapshot(ctx, d, slot)
	}
	starts, err = p.startWithoutSnapshot(ctx, db, slot)
	return nil, starts, err
}

// beginSnapshot is Apply for StartSnapshot.
func (p Plan) beginSnapshot(
	ctx context.Context,
	d session.Dialer,
	slot replconn.CreatedSlot,
) (cursor *snapshot.Cursor, starts []database.TableStart, err error) {
	// The omitted rows are listed in the view too, because the filter may depend on the time of its transaction.
	describeOmitted := func(view *catalog.Conn) (err error) {
		starts, err = p.describe(func(t pgsql.Table) (source.RowSet, error) {
			return p.snapshots.leftOut.ByFilter(ctx, view, t, "", p.snapshots.cfg.Where)
		})
		return err
	}
	cursor, err = p.snapshots.begin(ctx, d, slot, p.Tables, p.orders, describeOmitted)
	if cursor != nil {
		// Reported makes a snapshot that resumes list the omitted rows again, since an update may have added to them.
		cursor.Reported = cursor.Where != "" && p.snapshots.leftOut.Columns != nil
	}
	return cursor, starts, err
}

// startWithoutSnapshot is Apply for the modes that publish no existing row.
func (p Plan) startWithoutSnapshot(ctx context.Context, db *catalog.Conn, slot replconn.CreatedSlot) (starts []database.TableStart, err error) {
	defer func() { _, _ = db.Exec(context.WithoutCancel(ctx), "ROLLBACK") }() // ends the view, which only reads
	if err := session.ImportSnapshot(ctx, db, slot.Snapshot); err != nil {
		return nil, err
	}
	if p.Mode == source.StartNow {
		return p.describe(func(t pgsql.Table) (source.RowSet, error) {
			return p.snapshots.leftOut.All(ctx, db, t)
		})
	}

	// The remaining modes leave nothing out, so the tables must still be empty at the slot's start.
	if err := RequireEmpty(ctx, db, p.Tables); err != nil {
		return nil, err
	}
	for _, t := range p.Tables {
		starts = append(starts, database.TableStart{Table: session.EventTableName(t)})
	}
	// A table that was rewritten after the slot's start looks empty in this transaction, whatever it holds.
	return starts, db.RequireNotRewritten(ctx, p.Tables)
}

// describe returns a start for each table, with the rows that leftOut returns for it.
func (p Plan) describe(leftOut func(pgsql.Table) (source.RowSet, error)) (starts []database.TableStart, err error) {
	starts = make([]database.TableStart, len(p.Tables))
	for i, t := range p.Tables {
		starts[i].Table = session.EventTableName(t)
		starts[i].LeftOut, err = leftOut(t)
		if err != nil {
			return nil, err
		}
	}
	return starts, nil
}

// RequireEmpty returns the fault of a first start that finds rows, although OUTBOXD_START does not say what to do with
// them.
func RequireEmpty(ctx context.Context, db *catalog.Conn, tables []pgsql.Table) error {
	table, err := db.FirstNonEmpty(ctx, tables)
	if err != nil {
		return err
	}
	if table == "" {
		return nil
	}
	return fault.New(fault.CodeStartChoice, fault.ExitConfig, nil,
		fmt.Sprintf("table %s already has rows, and this is the first start", table),
		fault.Do("If this connector has run before, check OUTBOXD_NAME, OUTBOXD_CHECKPOINT and OUTBOXD_KAFKA_BROKERS."),
		source.AskForStart("Otherwise set"))
}
