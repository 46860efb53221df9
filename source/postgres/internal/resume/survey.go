package resume

import (
	"context"
	"maps"
	"slices"

	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
)

// Survey is the result of comparing a position's tenants with the catalog.
type Survey struct {
	// Pos is the position with the tenants' current names, and without the dropped tenants. A stream still publishes
	// the rows that a dropped tenant has in the log.
	Pos     position.Position
	Listed  catalog.TenantOIDs // the tenants in the catalog
	Dropped []pgsql.Table
	Renamed []pgsql.Table // by their new names

	covered []pgsql.Table // the tenants of Pos, including those that were renamed out of the patterns
}

// SurveyTenants finds out which tenants of pos have been renamed or dropped. A position lists them by name and OID. Say
// that it has a.outbox with OID 7:
//
//	table 7 is now   another a.outbox exists   outcome
//	a.outbox         no                        unchanged
//	gone             either                    dropped
//	b.outbox         either                    renamed, and the position gets the new name
//	a.outbox_old     yes                       swapped, and the new a.outbox continues the tenant
//	a.outbox_old     no                        the position keeps the old name
//	old.archive      yes                       dropped
//
// After a drop, another table of that name counts as a new tenant.
func SurveyTenants(ctx context.Context, db *catalog.Conn, pos position.Position) (s Survey, err error) {
	s.Pos = pos
	s.Pos.Patterns = db.Tenants.Within(pos.Patterns).Encode() // only those that are still configured
	s.Listed, err = db.ListTenants(ctx)
	if err != nil {
		return s, err
	}
	if db.Tenants == nil {
		return s, nil
	}

	oids := pos.FollowedOIDs().ByName()
	fingerprint := pos.PublicationFingerprint() // lists the position's tables
	for _, t := range session.ListedTables(pos) {
		if !db.Tenants.Has(t) || s.isTenantUnchanged(t, oids[t]) {
			continue
		}
		if err := s.recordRenameOrDrop(ctx, db, t, oids[t], fingerprint); err != nil {
			return s, err
		}
	}
	s.forgetGoneTenants(db)
	return s, nil
}

// isTenantUnchanged reports whether the name t still belongs to the same table. oids are the position's OIDs for t.
func (s *Survey) isTenantUnchanged(t pgsql.Table, oids []uint32) bool {
	currentOID := s.Listed[t] // 0 if no table has the name
	if oids == nil {          // there is nothing to compare, so any table of that name will do
		return currentOID != 0
	}
	return slices.Contains(oids, currentOID)
}

// forgetGoneTenants removes the dropped tenants from s.Pos, and lists the remaining ones in s.covered.
func (s *Survey) forgetGoneTenants(db *catalog.Conn) {
	remaining := pgsql.Except(session.ListedTables(s.Pos), s.Dropped)
	s.Pos, _, _ = s.Pos.Restrict(remaining)
	s.covered = session.OnlyTenants(db, session.ListedTables(s.Pos))

	// Remove them from InUse too, the position's list of renamed tables that have received inserts since their rename.
	inUse := s.Pos.InUseOIDs()
	maps.DeleteFunc(inUse, func(_ uint32, t pgsql.Table) bool {
		return db.Tenants.Has(t) && !slices.Contains(s.covered, t)
	})
	s.Pos.InUse = inUse.String()
}

// recordRenameOrDrop finds out what became of the tenant t. oids are the OIDs that the position has for t; none of
// those tables has that name any more.
func (s *Survey) recordRenameOrDrop(ctx context.Context, db *catalog.Conn, t pgsql.Table, oids []uint32, fingerprint position.Fingerprint) error {
	oldNameReused := s.Listed[t] != 0 // another table has the name t now
	for _, oid := range oids {
		newName, err := db.CurrentName(ctx, oid)
		if err != nil {
			return err
		}
		_, newNameInPosition := fingerprint.Tables[newName]
		switch {
		case newName == pgsql.Table{}: // this table was dropped
			continue
		case oldNameReused && newName.Schema == t.Schema:
			// A swap, as in a schema change: a.outbox became a.outbox_old, and a new a.outbox continues the tenant.
			return nil
		case newNameInPosition:
			// The position cannot have two tables of one name, so this one keeps its old name there.
			return nil
		case db.Tenants.Has(newName):
			// A rename within the patterns, as from a.outbox to b.outbox.
			s.Pos.Rename(oid, t, newName)
			s.Renamed = append(s.Renamed, newName)
			return nil
		case oldNameReused:
			// It was moved out of its schema and the patterns, and another table has its name. That counts as a drop.
			continue
		default:
			// It was renamed out of the patterns. The position keeps its old name.
			return nil
		}
	}
	s.Dropped = append(s.Dropped, t)
	return nil
}

// NamedAndTenants returns named, the tables that are configured without a pattern, followed by the position's tenants.
func (s *Survey) NamedAndTenants(named []pgsql.Table) []pgsql.Table {
	return slices.Concat(named, s.covered)
}
