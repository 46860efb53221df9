package postgres

import (
	"context"
	"fmt"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// teardown removes a connector's slot and publication. It works even if the outbox tables no longer exist.
type teardown struct {
	name      string // the connector's
	dialer    *dialer
	tables    *tableSet
	locator   *locator
	provision provisionFactory
	log       *zap.Logger
}

// SlotPosition returns the position that the slot has confirmed, for a connector that has no checkpoint.
func (t *teardown) SlotPosition(ctx context.Context) (source.Position, error) {
	db, err := t.dialer.connect(ctx, nil)
	if err != nil {
		return "", err
	}
	defer db.Close()
	if err := t.tables.Refresh(ctx, db); err != nil {
		return "", err
	}
	const noCheckpoint = ""
	return t.locator.locate(ctx, "slot", noCheckpoint) // "slot" is Locate's word for the slot's confirmed LSN
}

// CheckOwner verifies that dropper reaches the same database and may drop the publication. It changes nothing.
func (t *teardown) CheckOwner(ctx context.Context, dropper *teardown) error {
	asSource, err := readDropAccess(ctx, *t.dialer)
	if err != nil {
		return err
	}
	asOwner, err := readDropAccess(ctx, *dropper.dialer)
	if err != nil {
		return err
	}

	name := t.dialer.objects.Publication
	role := asOwner.role
	owner := asOwner.publicationOwner
	switch {
	case asSource.serverStarted != asOwner.serverStarted, asSource.database != asOwner.database:
		return fault.Config(fault.CodeConfig, "Nothing was removed. Correct OUTBOXD_MAINTENANCE_URL.", nil,
			"OUTBOXD_MAINTENANCE_URL names another server or database than OUTBOXD_SOURCE_URL")
	case !asOwner.allowed:
		return fault.Config(fault.CodeGrantMissing,
			fmt.Sprintf("Nothing was removed. Set OUTBOXD_MAINTENANCE_URL to a URL of role %q. "+
				"Or pass --keep-publication, and afterwards run as that role: DROP PUBLICATION %s",
				owner, pgsql.Quote(name)), nil,
			"role %q may not drop publication %q, which role %q owns", role, name, owner)
	}
	return nil
}

// dropAccess says where a session is connected, and whether it may drop the publication.
type dropAccess struct {
	serverStarted    string // distinguishes a server from its copies
	database         string
	role             string
	publicationOwner string // "" if there is no publication
	allowed          bool   // true if there is no publication
}

func readDropAccess(ctx context.Context, d dialer) (a dropAccess, err error) {
	db, err := d.connect(ctx, nil)
	if err != nil {
		return a, err
	}
	defer db.Close()
	// The outer join returns a row even if there is no publication.
	err = db.QueryRow(ctx, `
		SELECT extract(epoch FROM pg_postmaster_start_time())::text, current_database(), current_user,
		       coalesce(pg_get_userbyid(pubowner), ''), coalesce(pg_has_role(pubowner, 'USAGE'), true)
		FROM (SELECT) one LEFT JOIN pg_publication ON pubname = $1`,
		db.Publication).Scan(&a.serverStarted, &a.database, &a.role, &a.publicationOwner, &a.allowed)
	return a, client.Wrap(err, "read the owner of publication %q", db.Publication)
}

// DropSlot drops the slot if it exists and is the connector's. The caller must hold the lease.
func (t *teardown) DropSlot(ctx context.Context) error {
	db, err := t.dialer.connect(ctx, nil)
	if err != nil {
		return err
	}
	defer db.Close()
	slot, leftover, err := t.inspectSlot(ctx, db)
	if err != nil {
		return err
	}
	if !leftover.isDroppable() {
		return nil
	}

	if err := t.provision.On(db).endStaleWalsender(ctx, slot); err != nil {
		return err
	}
	if _, err := db.Exec(ctx, leftover.DropSQL); err != nil {
		return client.Wrap(err, "drop slot %q", db.Slot)
	}
	if patroni, _ := db.ManagedByPatroni(ctx); patroni { // the slot is dropped, so an error only costs the warning
		t.log.Warn("Patroni manages this server: while its configuration lists the slot, it recreates it or keeps its copies on the standbys, and they retain WAL",
			zap.String("slot", db.Slot),
			zap.String("fix", "remove the slot from both slots and ignore_slots, in one patronictl edit-config"))
	}
	return nil
}

// DropPublication drops the publication if it exists. The caller must hold the lease, and Inspect must have found the
// publication to be the connector's.
func (t *teardown) DropPublication(ctx context.Context) error {
	db, err := t.dialer.connect(ctx, nil)
	if err != nil {
		return err
	}
	defer db.Close()
	return dropPublication(ctx, db)
}

func dropPublication(ctx context.Context, db *catalog.Conn) error {
	_, err := db.Exec(ctx, "DROP PUBLICATION IF EXISTS "+pgsql.Quote(db.Publication))
	return client.Wrap(err, "drop publication %q", db.Publication)
}
