package postgres

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/contract/ownership"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/advice"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
	"github.com/outboxd/outboxd/source/postgres/internal/validate"
)

// This file makes the first start of a connector, which has no checkpoint yet. That usually creates the replication
// slot, and the position at which the slot starts becomes the first checkpoint.
//
// The slot delivers only the rows that are committed afterwards. OUTBOXD_START decides about those that the tables
// have already: a snapshot publishes them, or they are left out. Left-out rows are reported to the engine as a
// source.TableStart, so that they are never taken for delivered.

// begin implements Source.Begin. If the slot exists already, it usually continues in existing_slot.go.
func (s *streamer) begin(ctx context.Context, first source.First) (source.Position, error) {
	c, err := s.dialer.connectBoth(ctx)
	if err != nil {
		return "", err
	}
	defer c.close()
	if err := s.inspector.requireStandbyPrivilege(ctx, c.db); err != nil {
		return "", err
	}
	slot, err := s.inspector.inspectFirstStart(ctx, c.db, first, c.repl.Identity.Database)
	if err != nil {
		return "", err
	}

	p := s.provision.On(c.db)
	if slot != nil {
		if !s.replacesSlot(slot, first) {
			return s.beginWithExistingSlot(ctx, c.db, c.repl.Identity, slot, first)
		}
		if err := p.dropSlot(ctx, c.repl); err != nil {
			return "", err
		}
	}

	plan, err := s.snapshots.planFirstStart(ctx, c.db, s.tables.All(), first) // what becomes of the existing rows
	if err != nil {
		return "", err
	}
	pos, err := p.firstPosition(ctx, c.repl.Identity) // still without an LSN
	if err != nil {
		return "", err
	}
	var starts []source.TableStart // for each table, the existing rows that are left out
	// This function runs once the slot exists. If it fails, createSlot tries to drop the slot again.
	finishStart := func(created replconn.CreatedSlot) (err error) {
		// If that drop fails too, the next attempt recognizes the slot by this LSN; see replacesSlot.
		s.abandonedSlotStart = created.Start
		if err := s.AwaitSlotStart(ctx, created); err != nil {
			return err
		}
		pos.LSN = created.Start
		pos.Snapshot, starts, err = plan.apply(ctx, *s.dialer, c.db, created)
		return err
	}
	if err := p.createSlot(ctx, c.repl, finishStart); err != nil {
		return "", err
	}

	s.created = firstStart{pos: pos, starts: starts} // in case begin is called again
	s.abandonedSlotStart = 0
	s.starts.Add(starts...) // the engine collects them with Source.Starts
	return pos.Encode(), nil
}

// replacesSlot reports whether a first start drops the existing slot and creates a new one. It does so with StartNow if
// a failed attempt of this process has left the slot behind. Only at a slot's creation can the tables be read as they
// were at its start, which shows exactly which rows are left out. Nothing has read from the old slot.
func (s *streamer) replacesSlot(slot *catalog.Slot, first source.First) bool {
	abandoned := slot.Confirmed != 0 && slot.Confirmed == s.abandonedSlotStart
	retriesStartNow := first.Intended && first.Mode == source.StartNow // Intended: an earlier attempt was interrupted
	return abandoned && retriesStartNow
}

// firstStart is the result of a Begin that created the slot.
type firstStart struct {
	pos    position.Position
	starts []source.TableStart
}

// inspectFirstStart runs the checks that every first start needs. It returns the slot if it exists.
func (in *inspector) inspectFirstStart(
	ctx context.Context,
	db *catalog.Conn,
	first source.First,
	database string,
) (*catalog.Slot, error) {
	slot, err := db.ReadSlot(ctx)
	if err != nil {
		return nil, err
	}
	if err := rejectUnpublishedChildren(ctx, db, in.tables.All(), in.tables.Configured()); err != nil {
		return nil, err
	}
	if err := in.requireUsableTenants(ctx, db); err != nil { // the tables that match a pattern
		return nil, err
	}

	switch {
	case slot != nil:
		return slot, cmp.Or(validate.SlotUsable(db.Objects, slot, database), in.rejectSharedSlot(slot))
	case first.Mode == source.StartResume:
		return nil, fault.Position(fault.CodePositionLost,
			advice.CheckNames+"and outboxd replaces Debezium, follow the steps that `outboxd import-debezium` prints; for any other first start, set OUTBOXD_START to auto, now or snapshot; otherwise "+
				advice.Recover, nil,
			"OUTBOXD_START is resume, but there is neither a checkpoint nor slot %q", db.Slot)
	}
	return nil, rejectRenamedTable(ctx, db, in.tables.All(), in.cfg.Name)
}

// rejectSharedSlot prevents a first start on a slot that another connector is reading. This connector would get the
// slot as soon as the other one restarts, and would then consume the other's events.
func (in *inspector) rejectSharedSlot(slot *catalog.Slot) error {
	reader, isConnector := strings.CutPrefix(slot.ActiveApp, applicationPrefix)
	if !isConnector || reader == in.cfg.Name {
		return nil
	}
	return ownership.SlotTaken(in.dialer.objects.Slot, reader)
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
	return fault.Config(fault.CodeStartChoice,
		fmt.Sprintf("if that slot is outboxd's and the table was renamed, continue with OUTBOXD_NAME=%s (nothing is lost). "+
			"If it is another program's, or for an additional connector, set OUTBOXD_NAME to a name that does not begin with the database's",
			strings.ReplaceAll(slot, "_", "-")), nil,
		"this is the first start of connector %q, but inactive slot %q already follows table %s and may hold unpublished events",
		connector, slot, tables[0])
}
