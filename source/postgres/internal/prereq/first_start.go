package prereq

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/fixes"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/validate"
)

// InspectFirstStart runs the checks that every first start needs. It returns the slot if it exists.
func (in *Inspector) InspectFirstStart(ctx context.Context, db *catalog.Conn, first database.First, database string) (*catalog.Slot, error) {
	slot, err := db.ReadSlot(ctx)
	if err != nil {
		return nil, err
	}
	if err := RejectUnpublishedChildren(ctx, db, in.tables.All(), in.tables.Configured()); err != nil {
		return nil, err
	}
	if err := in.RequireUsableTenants(ctx, db); err != nil {
		return nil, err
	}

	switch {
	case slot != nil:
		return slot, cmp.Or(validate.SlotUsable(db.Objects, slot, database), in.rejectSharedSlot(slot))
	case first.Mode == source.StartResume:
		return nil, fault.New(fault.CodePositionLost, fault.ExitPosition, nil,
			fmt.Sprintf("%s, but there is neither a checkpoint nor slot %q", in.cfg.New.WhyResume(), db.Slot),
			fixes.CheckNames,
			fault.Do("If they are, and outboxd replaces Debezium, follow the steps that `outboxd import-debezium` prints."),
			fixes.Recover("If this is not the first start, run"),
			source.AskForStart("For any other first start, set"))
	}
	return nil, rejectRenamedTable(ctx, db, in.tables.All(), in.cfg.Name)
}

// rejectSharedSlot prevents a first start on a slot that another connector is reading. This connector would get the
// slot as soon as the other one restarts, and would then consume the other's events.
func (in *Inspector) rejectSharedSlot(slot *catalog.Slot) error {
	reader, isConnector := strings.CutPrefix(slot.ActiveApp, session.ApplicationPrefix)
	if !isConnector || reader == in.cfg.Name {
		return nil
	}
	return database.SlotTaken(in.dialer.Objects.Slot, reader)
}

var nameSeparators = regexp.MustCompile(`[^a-z0-9]+`)

// rejectRenamedTable prevents a first start that results from renaming the table.
//
// The default names of the connector and its slot are made from the database's and the table's. If the table outbox of
// the database shop is renamed to events, the connector looks for the slot shop_events and finds none. A first start
// would then abandon shop_outbox with its unread events.
func rejectRenamedTable(ctx context.Context, db *catalog.Conn, tables []pgsql.Table, connector string) error {
	normalize := func(name string) string {
		return strings.Trim(nameSeparators.ReplaceAllString(strings.ToLower(name), "_"), "_")
	}
	prefix := normalize(db.Database()) + "_"
	if len(tables) == 0 {
		return nil
	}
	hasDefaultName := strings.HasPrefix(db.Slot, prefix) && strings.HasSuffix(db.Slot, normalize(tables[0].Name))
	if !hasDefaultName {
		return nil
	}
	slot, err := db.InactiveSlotFor(ctx, prefix, tables[0])
	if err != nil {
		return err
	}
	if slot == "" {
		return nil
	}
	return fault.New(fault.CodeStartChoice, fault.ExitConfig, nil,
		fmt.Sprintf("this is the first start of connector %q, but inactive slot %q already follows table %s and may hold unpublished events", connector, slot, tables[0]),
		fault.Do("If that slot is outboxd's and the table was renamed, set OUTBOXD_NAME=%s to continue without loss.", strings.ReplaceAll(slot, "_", "-")),
		fault.Do("If it is another program's, or for an additional connector, set OUTBOXD_NAME to a name that does not begin with the database's."))
}

// RejectUnpublishedChildren prevents a start that would skip the rows of child tables. A query of an outbox table also
// returns the rows of its inheritance children and partitions, but the stream omits inheritance children, and foreign
// and unlogged partitions.
func RejectUnpublishedChildren(ctx context.Context, db *catalog.Conn, tables, configured []pgsql.Table) error {
	children, err := db.UnpublishedChildren(ctx, tables, configured)
	if err != nil {
		return err
	}
	if len(children) == 0 {
		return nil
	}
	problems := make([]string, len(children))
	steps := make([]fault.Advice, len(children))
	for i, child := range children {
		problems[i], steps[i] = child.Explain()
	}
	return ChildrenError(problems, steps...)
}

// ChildrenError returns the fault for unpublished children, given a clause about each.
func ChildrenError(problems []string, parts ...fault.Advice) error {
	var others fault.Advice
	for _, problem := range problems[1:] {
		others = fault.Join(others, fault.Detail("Also, %s.", problem))
	}
	return fault.New(fault.CodeTableUnusable, fault.ExitConfig, nil, problems[0], others, fault.Join(parts...))
}

// ResumeIfRead returns first, but with StartResume instead of StartSnapshot if the connector's slot has been read. The
// snapshot was then taken long ago, and only the slot has the rows that were deleted since.
//
// An interrupted first start keeps its snapshot, because it may have read the slot itself, to find its late rows.
func ResumeIfRead(ctx context.Context, db *catalog.Conn, first database.First) (database.First, error) {
	if first.Mode != source.StartSnapshot || first.Intended {
		return first, nil
	}
	wasRead, err := db.SlotWasRead(ctx)
	if wasRead {
		first.Mode = source.StartResume
	}
	return first, err
}

// ExaminesRowsWithSlot reports whether a first start looks at the tables' existing rows although its slot exists.
// StartSnapshot publishes them. StartAuto requires that there are none, and an interrupted first start may have created
// the slot before it had verified that.
func (in *Inspector) ExaminesRowsWithSlot(first database.First) bool {
	switch first.Mode {
	case source.StartSnapshot:
		return true
	case source.StartAuto:
		return first.Intended && in.cfg.AutoSetup
	}
	return false
}

// RequireAdoptable fails if a first start must not use a slot that exists already.
func RequireAdoptable(name string, slot *catalog.Slot, first database.First) error {
	if err := rejectSlotWithoutCheckpoint(name, slot, first); err != nil {
		return err
	}
	readByOtherProgram := slot.ActivePID != 0 && !strings.HasPrefix(slot.ActiveApp, session.ApplicationPrefix)
	if first.Mode == source.StartResume && readByOtherProgram {
		// That program would move the slot past the first position.
		return fault.New(fault.CodePositionLost, fault.ExitPosition, nil,
			fmt.Sprintf("there is no checkpoint to resume from, and another program is reading slot %q (pid %d)", name, slot.ActivePID),
			fault.Detail("Nothing was changed."),
			fault.Do("Check OUTBOXD_POSTGRES_SLOT."),
			fault.Do("If outboxd replaces Debezium, stop the connector, and repeat your `outboxd import-debezium` command with --apply, which saves its offset as the checkpoint."),
			fault.Do("Otherwise stop that program, and start outboxd again."))
	}
	if first.Mode == source.StartSnapshot && !first.Intended { // the slot is older than the first start
		return fault.New(fault.CodeStartChoice, fault.ExitConfig, nil,
			fmt.Sprintf("OUTBOXD_START=snapshot must create slot %q to read the rows as of that moment, but the slot already exists", name),
			fixes.CheckNames,
			fault.Do("If they are, set OUTBOXD_START=resume to continue from the slot's position, without the earlier rows."),
			fault.SQL("Only if this is the first start, and the table still has every row written since the slot was created, drop it and start again:", fixes.DropSlotSQL(name)))
	}
	return nil
}

// rejectSlotWithoutCheckpoint prevents exactly-once delivery from resuming a slot whose checkpoint is missing.
func rejectSlotWithoutCheckpoint(name string, slot *catalog.Slot, first database.First) error {
	switch {
	case !first.ExactlyOnce:
		return nil
	case first.Intended: // the slot is taken to be from the interrupted first start, which has delivered nothing
		return nil
	case first.Mode == source.StartNow: // the operator has asked to start without a checkpoint
		return nil
	}
	return fault.New(fault.CodePositionLost, fault.ExitPosition, nil,
		fmt.Sprintf("delivery is exactly-once, and slot %q exists without a checkpoint", name),
		fault.Detail("It is unknown which events after its position %s were delivered.", slot.Confirmed),
		fixes.CheckNames,
		fixes.Recover("If they are, restore the checkpoint, or run"),
		fault.Run("This command loses nothing either, but duplicates the events already delivered after the slot's position:", "outboxd checkpoint set --to slot"))
}
