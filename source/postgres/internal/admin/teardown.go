package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/fixes"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/provision"
	"github.com/outboxd/outboxd/source/postgres/internal/resume"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Teardown removes a connector's slot and publication. It works even if the outbox tables no longer exist. An object
// can have the configured name and still be another application's, so Inspect says what may be dropped.
type Teardown struct {
	Parts
	Name    string // the connector's
	Locator *Locator
	Log     *zap.Logger
}

// Leftover is an object that exists under the name of the slot or the publication. postgres.Leftover describes the
// fields.
type Leftover struct {
	Keep    string
	Doubt   string
	DropSQL string
}

// isDroppable reports whether the object exists and is the connector's own. l is nil if it does not exist.
func (l *Leftover) isDroppable() bool { return l != nil && l.Keep == "" }

// Inspect returns the slot and the publication; each is nil if it does not exist. It changes nothing. last is the
// connector's last position, if one is known. Inspect fails if last belongs to another server, or if another
// application is reading the slot.
func (t *Teardown) Inspect(ctx context.Context, last source.Position) (slot, publication *Leftover, err error) {
	// The replication connection also tests the privilege that dropping a slot takes.
	c, err := t.Dialer.ConnectBoth(ctx)
	if err != nil {
		return nil, nil, err
	}
	defer c.Close()
	settings, err := c.DB.ReadSettings(ctx)
	if err != nil {
		return nil, nil, err
	}
	if settings.InRecovery {
		return nil, nil, catalog.ErrStandby
	}
	pos, err := ownPosition(c, last)
	if err != nil {
		return nil, nil, err
	}

	slotState, slot, err := t.inspectSlot(ctx, c.DB)
	if err != nil {
		return nil, nil, err
	}
	publication, err = t.inspectPublication(ctx, c.DB, pos.Publication)
	if err != nil {
		return slot, nil, err
	}
	if slot == nil {
		return nil, publication, nil
	}

	if others := t.unconfiguredNames(session.ListedTables(pos)); others != "" {
		slot.Doubt = "the checkpoint also covers " + others + ", which OUTBOXD_TABLES lacks"
	} else if pos.Slot == "" && !t.isDefaultName(c.DB.Slot) {
		slot.Doubt = fmt.Sprintf("slot %q is not named after this connector and no checkpoint refers to it, so it may be another application's",
			c.DB.Slot)
	}
	// outboxd creates no two-phase slot. Such a slot is another application's and stays, so its publication must too.
	if slotState.TwoPhase && publication.isDroppable() {
		publication.Keep = fmt.Sprintf("slot %q may use it", c.DB.Slot)
	}
	return slot, publication, nil
}

var nothingRemoved = fault.Detail("Nothing was removed.")

// ownPosition parses last and verifies that it belongs to the server and the slot. If last is empty or malformed, there
// is nothing to verify, and the result is the zero position.
func ownPosition(c session.Conns, last source.Position) (position.Position, error) {
	fix := fault.Join(
		nothingRemoved,
		fault.Do("Correct OUTBOXD_SOURCE_URL and OUTBOXD_POSTGRES_SLOT."),
		fault.Do("If the checkpoint's server is gone, `outboxd checkpoint delete` removes only the checkpoint."))
	last = snapshot.KnownPosition(last)
	pos, parseErr := position.Parse(last)
	id := c.Repl.Identity
	kind := last.Kind()
	here := position.Position{System: id.System, Database: id.Database, Slot: c.DB.Slot}
	switch {
	case kind != "" && kind != "pg":
		return pos, fault.New(fault.CodeForeign, fault.ExitPosition, nil,
			fmt.Sprintf("the checkpoint belongs to another kind of database (%s), but the source is PostgreSQL", kind), fix)
	case parseErr == nil && !resume.InSameSlot(pos, here):
		return pos, fault.New(fault.CodeForeign, fault.ExitPosition, nil,
			fmt.Sprintf("the checkpoint belongs to slot %q in database %q of cluster %s, but the settings name slot %q in %q of cluster %s",
				pos.Slot, pos.Database, pos.System, c.DB.Slot, id.Database, id.System), fix)
	}
	return pos, nil
}

// inspectSlot decides whether the slot is the connector's own. Both results are nil if it does not exist.
func (t *Teardown) inspectSlot(ctx context.Context, db *catalog.Conn) (*catalog.Slot, *Leftover, error) {
	slot, err := db.ReadSlot(ctx)
	if err != nil {
		return nil, nil, err
	}
	if slot == nil {
		return nil, nil, nil
	}
	database, err := db.CurrentDatabase(ctx)
	if err != nil {
		return nil, nil, err
	}

	leftover := &Leftover{DropSQL: fixes.DropSlotSQL(db.Slot)}
	switch {
	case slot.Plugin == "":
		leftover.Keep = "it is a physical slot"
	case slot.Database != database:
		leftover.Keep = fmt.Sprintf("it belongs to database %q", slot.Database)
	case slot.Plugin != "pgoutput":
		leftover.Keep = fmt.Sprintf("it uses the plugin %q, so another application created it", slot.Plugin)
	case slot.TwoPhase:
		leftover.Keep = "it decodes two-phase commits, so another application created it"
	case slot.ActivePID != 0 && slot.ActiveApp != "" && slot.ActiveApp != t.Dialer.Client.Application:
		return nil, nil, fault.New(fault.CodeNameTaken, fault.ExitConfig, nil,
			fmt.Sprintf("slot %q is in use by pid %d (application %q)", db.Slot, slot.ActivePID, slot.ActiveApp),
			fault.Detail("The slot was not dropped."),
			fault.Run("If that application has taken it over, remove only the checkpoint, with:", "outboxd checkpoint delete"),
			fault.Do("Otherwise stop the application and run teardown again."))
	}
	return slot, leftover, nil
}

// inspectPublication decides whether the publication is the connector's own. PostgreSQL records neither who created a
// publication nor which slots use it. So it is the connector's if it is exactly what PlanPublication can create for
// the configured tables, has the given oid, and shows no sign of another reader. oid is the one in the connector's last
// position, and is not compared if it is 0. The result is nil if the publication does not exist.
func (t *Teardown) inspectPublication(ctx context.Context, db *catalog.Conn, oid uint32) (*Leftover, error) {
	var (
		current        uint32   // the publication's OID
		asCreated      bool     // it has the options that outboxd sets, and no row filter, column list or schema
		schemas, names []string // of its tables
		otherSlot      string   // another permanent pgoutput slot in this database
		otherReader    string   // such a slot whose START_REPLICATION command names the publication
	)
	hasPatterns := db.Tenants != nil // in OUTBOXD_TABLES; only then does outboxd create a publication FOR ALL TABLES

	// prqual and prattrs are the row filter and the column list. PostgreSQL 14 lacks both, and to_jsonb makes them NULL
	// there. The test of pg_depend finds published schemas: apart from tables, nothing else depends on a publication.
	err := db.QueryRow(ctx, `
		WITH entry AS (
			SELECT n.nspname::text AS schema, c.relname::text AS name,
			       coalesce(to_jsonb(r)->>'prqual', to_jsonb(r)->>'prattrs') IS NOT NULL AS restricted
			FROM pg_publication p
			JOIN pg_publication_rel r ON r.prpubid = p.oid
			JOIN pg_class c ON c.oid = r.prrelid
			JOIN pg_namespace n ON n.oid = c.relnamespace
			WHERE p.pubname = $1),
		other AS (
			SELECT s.slot_name::text AS name, a.query
			FROM pg_replication_slots s LEFT JOIN pg_stat_activity a ON a.pid = s.active_pid
			WHERE s.database = current_database() AND s.plugin = 'pgoutput' AND s.slot_name <> $2 AND NOT s.temporary)
		SELECT p.oid,
		       p.pubinsert AND p.pubviaroot
		         AND NOT ((p.puballtables AND (p.pubupdate OR NOT $3)) OR p.pubdelete OR p.pubtruncate)
		         AND NOT EXISTS (SELECT FROM entry WHERE restricted)
		         AND NOT EXISTS (SELECT FROM pg_depend
		                         WHERE refclassid = 'pg_publication'::regclass AND refobjid = p.oid
		                           AND classid <> 'pg_publication_rel'::regclass),
		       ARRAY(SELECT schema FROM entry ORDER BY schema, name),
		       ARRAY(SELECT name FROM entry ORDER BY schema, name),
		       (SELECT coalesce(min(name), '') FROM other),
		       (SELECT coalesce(min(name), '') FROM other
		        WHERE $1 = ANY(regexp_split_to_array(substring(query FROM 'publication_names"? ''([^'']*)'''),
		                                             '[", ]+')))
		FROM pg_publication p WHERE p.pubname = $1`,
		db.Publication, db.Slot, hasPatterns,
	).Scan(&current, &asCreated, &schemas, &names, &otherSlot, &otherReader)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, nil
	}
	if err != nil {
		return nil, client.Wrap(err, "read publication %q", db.Publication)
	}

	tables := make([]pgsql.Table, len(names))
	for i, name := range names {
		tables[i] = pgsql.Table{Schema: schemas[i], Name: name}
	}
	others := t.unconfiguredNames(tables)
	leftover := &Leftover{DropSQL: "DROP PUBLICATION " + pgsql.Quote(db.Publication)}
	switch {
	case !asCreated:
		leftover.Keep = "outboxd did not create it, or its options were changed"
	case others != "":
		leftover.Keep = "it also publishes " + others
	case oid != 0 && oid != current:
		leftover.Keep = "it is not the publication that the checkpoint refers to"
	case otherReader != "":
		leftover.Keep = fmt.Sprintf("the reader of slot %q uses it", otherReader)
	case otherSlot != "" && !t.isDefaultName(db.Publication):
		leftover.Keep = fmt.Sprintf("it is not named after this connector, and slot %q may use it", otherSlot)
	}
	return leftover, nil
}

// unconfiguredNames joins the names of the tables that the connector is not configured for. It returns "" for none.
func (t *Teardown) unconfiguredNames(tables []pgsql.Table) string {
	isConfigured := func(table pgsql.Table) bool {
		withoutSchema := pgsql.Table{Name: table.Name}
		named := slices.Contains(t.Tables.Configured(), table) || slices.Contains(t.Tables.Configured(), withoutSchema)
		return named || t.Dialer.Objects.Tenants.Has(table)
	}
	return pgsql.Join(slices.DeleteFunc(tables, isConfigured), ", ")
}

// isDefaultName reports whether a slot or publication has the name that is derived from the connector's.
func (t *Teardown) isDefaultName(name string) bool {
	return name == strings.ReplaceAll(t.Name, "-", "_")
}

// SlotPosition returns the position that the slot has confirmed, for a connector that has no checkpoint.
func (t *Teardown) SlotPosition(ctx context.Context) (source.Position, error) {
	db, err := t.Dialer.Connect(ctx, nil)
	if err != nil {
		return "", err
	}
	defer db.Close()
	if err := t.Tables.Refresh(ctx, db); err != nil {
		return "", err
	}
	return t.Locator.Locate(ctx, "slot", "")
}

// CheckOwner verifies that dropper reaches the same database and may drop the publication. It changes nothing.
func (t *Teardown) CheckOwner(ctx context.Context, dropper *Teardown) error {
	asSource, err := readDropAccess(ctx, *t.Dialer)
	if err != nil {
		return err
	}
	asOwner, err := readDropAccess(ctx, *dropper.Dialer)
	if err != nil {
		return err
	}

	name := t.Dialer.Objects.Publication
	role := asOwner.role
	owner := asOwner.publicationOwner
	switch {
	case asSource.serverStarted != asOwner.serverStarted, asSource.database != asOwner.database:
		return fault.New(fault.CodeConfig, fault.ExitConfig, nil,
			"OUTBOXD_MAINTENANCE_URL names another server or database than OUTBOXD_SOURCE_URL",
			nothingRemoved, fault.Do("Correct OUTBOXD_MAINTENANCE_URL."))
	case !asOwner.allowed:
		return fault.New(fault.CodeGrantMissing, fault.ExitConfig, nil,
			fmt.Sprintf("role %q may not drop publication %q, which role %q owns", role, name, owner),
			nothingRemoved,
			fault.Do("Set OUTBOXD_MAINTENANCE_URL to a URL of role %q.", owner),
			fault.SQL("Or pass --keep-publication, and afterwards run as that role:", "DROP PUBLICATION "+pgsql.Quote(name)))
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

func readDropAccess(ctx context.Context, d session.Dialer) (a dropAccess, err error) {
	db, err := d.Connect(ctx, nil)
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
func (t *Teardown) DropSlot(ctx context.Context) error {
	db, err := t.Dialer.Connect(ctx, nil)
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

	if err := t.Provision.On(db).EndStaleWalsender(ctx, slot); err != nil {
		return err
	}
	if _, err := db.Exec(ctx, leftover.DropSQL); err != nil {
		return client.Wrap(err, "drop slot %q", db.Slot)
	}
	if patroni, _ := db.ManagedByPatroni(ctx); patroni { // the slot is dropped, so an error only costs the warning
		t.Log.Warn("Patroni manages this server: while its configuration lists the slot, it recreates it or keeps its copies on the standbys, and they retain WAL",
			zap.String("slot", db.Slot),
			zap.String("fix", "Remove the slot from both slots and ignore_slots, in one patronictl edit-config."))
	}
	return nil
}

// DropPublication drops the publication if it exists. The caller must hold the lease, and Inspect must have found the
// publication to be the connector's.
func (t *Teardown) DropPublication(ctx context.Context) error {
	db, err := t.Dialer.Connect(ctx, nil)
	if err != nil {
		return err
	}
	defer db.Close()
	return provision.DropPublication(ctx, db)
}
