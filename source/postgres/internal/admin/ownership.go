package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/validate"
	"github.com/outboxd/outboxd/source/snapshot"
	"github.com/outboxd/outboxd/source/tenant"
)

// OwnerCheck implements database.Ownership. A checkpoint is found by the connector's name. So if an operator copies the
// settings of one connector for a second one and forgets to change the name, the second would take over the checkpoint
// of the first. OwnerCheck detects that by comparing the checkpoint's position with the settings.
type OwnerCheck struct {
	Name   string // the connector's
	Dialer *session.Dialer
	Tables *session.Tables
}

// VerifyOwner returns a fault if stored belongs to another database, message prefix or set of tables in the same
// cluster. It accepts a position of another cluster, because validating the position reports that.
func (o *OwnerCheck) VerifyOwner(ctx context.Context, stored source.Position) error {
	stored = snapshot.KnownPosition(stored)
	pos, err := position.Parse(stored)
	if err != nil {
		return nil // validating the position reports it
	}
	conflict := o.findConflict(ctx, pos)
	if !fault.Is(conflict, fault.CodeForeign) {
		return conflict // nil, or the check itself has failed
	}

	// The conflict is real only if the position is this cluster's. That is checked last, because it takes one of the
	// cluster's few replication connections.
	c, err := o.Dialer.BorrowBoth(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	if c.Repl.Identity.System != pos.System {
		return nil
	}
	return conflict
}

// findConflict returns a fault with CodeForeign if pos has another database, message prefix or set of tables than the
// settings. It assumes that pos is this cluster's.
func (o *OwnerCheck) findConflict(ctx context.Context, pos position.Position) error {
	prefix := o.Dialer.Objects.MessagePrefix
	db, err := o.Dialer.Borrow(ctx)
	if err != nil {
		return err
	}
	defer db.Close()
	dbName, err := db.CurrentDatabase(ctx)
	if err != nil {
		return err
	}
	if pos.Database != dbName {
		return o.rejectOtherDatabase(ctx, db, dbName, pos)
	}
	oldPrefix := cmdline.Setting("OUTBOXD_POSTGRES_MESSAGE_PREFIX", pos.MessagePrefix)
	if pos.MessagePrefix != "" && prefix != "" && pos.MessagePrefix != prefix {
		return fault.New(fault.CodeForeign, fault.ExitPosition, nil,
			fmt.Sprintf("the checkpoint of connector %q belongs to the messages with prefix %q, but the settings name %q", o.Name, pos.MessagePrefix, prefix),
			fault.Detail("Nothing was changed."),
			fault.Do("A new prefix needs a connector of its own, or this one would skip the old prefix's unread messages."),
			fault.Do("Start this one with %s again.", oldPrefix),
			fault.Do("Start a second one with the new prefix, another OUTBOXD_NAME, OUTBOXD_TABLES=none and OUTBOXD_START=auto, and with a slot and a publication of its own if the settings name them."),
			fault.Do("Then let the application use the new prefix."),
			fault.Do("Once the old messages are published, unset this connector's prefix."),
			fault.Run("If it has no tables, stop it instead, and run this command with its settings:", "outboxd teardown"))
	}
	replaced, err := o.replacedTables(ctx, db, pos)
	if err != nil {
		return err
	}
	if len(replaced) == 0 {
		return nil
	}
	f := database.Replaced(o.Name, replaced)
	if pos.MessagePrefix != "" && prefix == "" {
		f.Add(fault.Do("For the messages, set %s instead of adding a table, and unset it at the later restart.", oldPrefix))
	}
	return f
}

// rejectOtherDatabase handles a position that names another database than the configured one. It returns a fault only
// if the position's slot still exists in that other database, where another connector may depend on it.
func (o *OwnerCheck) rejectOtherDatabase(ctx context.Context, db *catalog.Conn, dbName string, pos position.Position) error {
	slot, err := db.ReadNamedSlot(ctx, pos.Slot)
	if err != nil {
		return err
	}
	if slot == nil || slot.Database != pos.Database {
		return nil
	}
	return fault.New(fault.CodeForeign, fault.ExitPosition, nil,
		fmt.Sprintf("the checkpoint of connector %q belongs to slot %q in database %q, but the settings name database %q", o.Name, pos.Slot, pos.Database, dbName),
		fault.Detail("Nothing was changed."),
		fault.Do("For a second connector, set another OUTBOXD_NAME."),
		fault.Do("Otherwise go back to database %q in OUTBOXD_SOURCE_URL.", pos.Database),
		fault.Do("If the outbox was moved, see %s for `outboxd recover --new-server`.", cmdline.Manual("operate/recovery.md#another-server")))
}

// replacedTables describes the inputs of pos that the settings would replace with others. An input is a table, a
// pattern of tables, or the logical messages with some prefix. Merely removing some of the inputs is normal, and is not
// reported. If pos has the tables orders and payments, the result depends on the configured tables:
//
//	orders            nothing, because this is a plain removal
//	orders, refunds   payments
//	refunds           orders and payments
//
// A table that no longer exists is left out of the result.
func (o *OwnerCheck) replacedTables(ctx context.Context, db *catalog.Conn, pos position.Position) ([]string, error) {
	configured, err := o.Tables.Resolve(ctx, db)
	if err != nil {
		return nil, err
	}
	pos, err = validate.Load(ctx, db, pos.Encode(), configured)
	if err != nil {
		return nil, err
	}
	_, added, removed := pos.Restrict(configured)
	// Tenants come and go without a change of the settings. So a tenant never counts as removed, and counts as added
	// only if its pattern is new.
	removed = session.WithoutTenants(db, removed)
	keptPatterns := db.Tenants.Within(pos.Patterns) // those in both the settings and the position
	added = slices.DeleteFunc(added, func(t pgsql.Table) bool { return keptPatterns.Has(t) })

	oldTableCount := len(pos.Tables(configured))
	keepsPattern := keptPatterns != nil
	readsMessages := db.MessagePrefix != ""
	keepsSomeInput := len(removed) < oldTableCount || keepsPattern || readsMessages
	if len(added) == 0 && keepsSomeInput { // nothing has changed, or this is a plain removal
		return nil, nil
	}

	var names []string
	// A position without tables may still be in use: a table that matches one of its patterns can appear at any time.
	if oldTableCount == 0 && !keepsPattern {
		names = tenant.FormatPatterns(pos.Patterns)
	}
	if pos.MessagePrefix != "" && !readsMessages {
		names = append(names, fmt.Sprintf("the messages with prefix %q", pos.MessagePrefix))
	}
	if len(removed) == 0 {
		return names, nil
	}
	existing, err := db.FindTables(ctx, removed, nil) // by name only; no OIDs are given to follow renames
	for _, t := range existing {
		names = append(names, session.EventTableName(t.Current))
	}
	return names, err
}

// Activity reports whether a connector is reading the slot, or has done so.
func (o *OwnerCheck) Activity(ctx context.Context) (database.Activity, error) {
	db, err := o.Dialer.Borrow(ctx)
	if err != nil {
		return database.NoActivity, err
	}
	defer db.Close()
	dbName, err := db.CurrentDatabase(ctx)
	if err != nil {
		return database.NoActivity, err
	}
	slot, err := db.ReadSlot(ctx)
	switch {
	case err != nil:
		return database.NoActivity, err
	case slot == nil, slot.Database != dbName:
		return database.NoActivity, nil
	case slot.ActiveApp == o.Dialer.Client.Application:
		return database.Reading, nil
	}
	wasRead, err := db.SlotWasRead(ctx)
	if err != nil {
		return database.NoActivity, err
	}
	if !wasRead {
		return database.NoActivity, nil
	}
	return database.ReadEarlier, nil
}
