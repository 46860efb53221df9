package validate

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/fixes"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/tenant"
)

// errConcurrentDDL voids a validation, because its queries may have seen different states of the catalog.
var errConcurrentDDL = errors.New("an outbox table was altered while it was being validated")

// Tables verifies that every insert on tables since pos.Validation is in the stream, and returns the Validation that
// can replace it.
//
// If the cause of its error is a tenant.Interruption, only some tenants have a gap, and the results are valid for the
// other tables.
func Tables(ctx context.Context, db *catalog.Conn, pos position.Position, tables []pgsql.Table) (position.Validation, *catalog.Publication, error) {
	found, err := db.FindTables(ctx, tables, pos.FollowedOIDs())
	if err != nil {
		return position.Validation{}, nil, err
	}

	validation, publication, gapErr := findGap(ctx, db, pos, found)
	if fault.As(gapErr) != nil {
		// DDL may have committed between two of the queries, so that they saw only a part of it. The fix in the fault
		// must cover all of it, so look again.
		validation, publication, gapErr = findGap(ctx, db, pos, found)
	}

	// Any DDL on a table since the first lookup makes the second one differ.
	foundAgain, err := db.FindTables(ctx, tables, pos.FollowedOIDs())
	if err != nil {
		return validation, nil, err
	}
	if !slices.Equal(found, foundAgain) {
		return validation, nil, errConcurrentDDL
	}

	// A dropped table is not a gap, because nothing can be inserted until it is recreated. So gapErr takes precedence,
	// unless it concerns only some tenants.
	if tenant.ExceptInterruption(gapErr) == nil && namedTableIsGone(db, tables, found) {
		const fix = "Recreate the table, or remove it from OUTBOXD_TABLES and restart."
		return validation, nil, fault.Config(fault.CodeTableMissing, fix, nil, "one of the outbox tables %v was dropped", tables)
	}
	return validation, publication, gapErr
}

// namedTableIsGone reports whether a table other than a tenant was not found.
func namedTableIsGone(db *catalog.Conn, tables []pgsql.Table, found []catalog.Table) bool {
	for _, name := range tables {
		if db.Tenants.Has(name) {
			continue
		}
		if !slices.ContainsFunc(found, func(t catalog.Table) bool { return t.Configured == name }) {
			return true
		}
	}
	return false
}

// findGap reads the catalog once, and returns a fault if it shows a gap since pos.
func findGap(
	ctx context.Context,
	db *catalog.Conn,
	pos position.Position,
	tables []catalog.Table,
) (position.Validation, *catalog.Publication, error) {
	validation, traces, err := db.InspectDDL(ctx, pos.Publication, tables)
	if err != nil {
		return validation, nil, err
	}

	names := make([]pgsql.Table, len(tables))
	for i, t := range tables {
		names[i] = t.Current
	}
	if err := db.RejectHypertables(ctx, names); err != nil {
		return validation, nil, err
	}

	publication, err := db.ReadEntries(ctx, names)
	if err != nil {
		return validation, nil, err
	}
	exists := publication != nil
	if !exists || publication.OID != pos.Publication {
		return validation, nil, explainPublicationMismatch(ctx, db, pos, exists)
	}

	finder := gapFinder{pos: pos, pub: publication, tables: tables, names: names}
	gaps := slices.Concat(finder.byDDL(traces), finder.byExclusion(), finder.byAlteration()) // a table may have several
	return validation, publication, finder.faultFor(gaps, db.Tenants)
}

// explainPublicationMismatch explains why the configured publication is not the one in pos.
func explainPublicationMismatch(ctx context.Context, db *catalog.Conn, pos position.Position, configuredExists bool) error {
	name, version, err := db.PublicationByOID(ctx, pos.Publication)
	if err != nil {
		return err
	}
	storedExists := name != ""
	fingerprint := pos.PublicationFingerprint()
	unaltered := version == fingerprint.Version || !fingerprint.IsRecorded()

	switch {
	case storedExists && unaltered:
		return fault.New(fault.CodeConfig, fault.ExitConfig, nil,
			fmt.Sprintf("the checkpoint belongs to publication %q, but the settings name %q", name, db.Publication),
			fault.Risk("Nothing is lost."),
			fault.Do("Set %s.", cmdline.Setting("OUTBOXD_POSTGRES_PUBLICATION", name)))
	case storedExists:
		return fault.New(fault.CodePublicationLost, fault.ExitPosition, nil,
			fmt.Sprintf("the checkpoint's publication was altered and is called %q, but the settings name %q", name, db.Publication),
			fault.Do("Set %s.", cmdline.Setting("OUTBOXD_POSTGRES_PUBLICATION", name)),
			fixes.Recover("Then run"))
	case configuredExists:
		return fault.New(fault.CodePublicationLost, fault.ExitPosition, nil,
			fmt.Sprintf("publication %q was dropped and recreated, as in a restore from a dump", db.Publication),
			fault.Detail("Rows committed in between are not in the stream."),
			fixes.Recover("Run"))
	case pos.Publication == 0: // a position given as an LSN
		return fault.New(fault.CodePublicationLost, fault.ExitPosition, nil, fmt.Sprintf("publication %q does not exist", db.Publication),
			fault.Do("Check OUTBOXD_POSTGRES_PUBLICATION."),
			fixes.Recover("If it is correct, run"))
	}
	return fault.New(fault.CodePublicationLost, fault.ExitPosition, nil,
		fmt.Sprintf("publication %q is gone, and its slot cannot decode without it", db.Publication), fixes.Recover("Run"))
}

// Logged returns a fault if the server is still leaving rows of tables out of the stream, as it does for an unlogged
// table. It reports only the causes that neither a new slot nor a change to the publication removes. p may be nil.
func Logged(ctx context.Context, db *catalog.Conn, p *catalog.Publication, tables []pgsql.Table) error {
	var publicationOID uint32
	if p != nil {
		publicationOID = p.OID
	}
	found, err := db.FindTables(ctx, tables, nil) // by name only, without following renames
	if err != nil {
		return err
	}
	_, traces, err := db.InspectDDL(ctx, publicationOID, found)
	if err != nil {
		return err
	}

	for _, trace := range traces {
		if trace.StillHidesRows() {
			return fault.New(fault.CodeTableUnusable, fault.ExitConfig, nil, trace.Gap+", so its new rows would be missing from Kafka too",
				fault.SQL("", traceableRepair(p, trace)...),
				fault.Run("Then run this command again:", "outboxd recover"))
		}
	}
	return nil
}
