package resume

import (
	"context"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
)

// NewPosition returns a position without an LSN. pub may be nil.
func NewPosition(id replconn.Identity, objects catalog.Objects, pub *catalog.Publication) position.Position {
	pos := position.Position{
		System:        id.System,
		Timeline:      id.Timeline,
		Database:      id.Database,
		Slot:          objects.Slot,
		Patterns:      objects.Tenants.Encode(),
		MessagePrefix: objects.MessagePrefix,
	}
	if pub != nil {
		pos.Publication = pub.OID
		pos.Fingerprint = pub.Fingerprint.String()
	}
	return pos
}

// ValidatedPosition is like newPosition, but also records the current state of tables in the catalog: their OIDs, the
// traces of earlier DDL and the attached partitions. A later validation reports what has changed since then.
func ValidatedPosition(
	ctx context.Context,
	db *catalog.Conn,
	id replconn.Identity,
	pub *catalog.Publication,
	tables []pgsql.Table,
) (position.Position, error) {
	pos := NewPosition(id, db.Objects, pub)
	var noKnownOIDs position.TableOIDs // so the tables are found only by name
	found, err := db.FindTables(ctx, tables, noKnownOIDs)
	if err != nil {
		return pos, err
	}
	pos.Validation, _, err = db.InspectDDL(ctx, pub.OID, found)
	if err != nil {
		return pos, err
	}
	attachments, err := db.Attachments(ctx, tables)
	if err != nil {
		return pos, err
	}
	pos.Attached = catalog.EncodeAttachments(attachments)
	return pos, nil
}

// Describe returns the LSN of p in PostgreSQL's notation, such as 0/2D9DE80, with a note if a
// snapshot is in progress. It returns "" if p is not a PostgreSQL position.
func Describe(p source.Position) string {
	pair, addingTables := snapshot.ParsePair(p)
	if addingTables {
		p = pair.Known
	}
	pos, err := position.Parse(p)
	switch {
	case err != nil:
		return ""
	case addingTables:
		return pos.LSN.String() + " (adding tables)"
	case pos.Snapshot != nil:
		return pos.LSN.String() + " (snapshot in progress)"
	}
	return pos.LSN.String()
}

// Coordinates returns the LSN from which another reader of the slot can continue: everything committed
// before it has been published. It fails for a position that an LSN alone cannot represent.
func Coordinates(pos source.Position) (lsn uint64, err error) {
	if err := pos.Unfinished(); err != nil {
		return 0, err
	}
	p, err := position.Parse(pos)
	if err == nil && p.Snapshot != nil {
		return uint64(p.LSN), fault.Config(fault.CodeStartChoice, "let the snapshot finish first", nil,
			"the initial snapshot is in progress")
	}
	return uint64(p.LSN), err
}

// InSameSlot reports whether two positions belong to the same slot of the same database and cluster.
func InSameSlot(a, b position.Position) bool {
	sameDatabase := a.System == b.System && a.Database == b.Database
	return sameDatabase && a.Slot == b.Slot
}
