package admin

import (
	"context"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/snapshot"
)

// MayCover implements database.Ownership. Loading a position recognizes a table by its name, by its OID, or by its entry
// in a publication. So a position that has none of those covers no configured table.
func (o *OwnerCheck) MayCover(ctx context.Context, positions []source.Position) ([]bool, error) {
	db, err := o.Dialer.Borrow(ctx)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	configured, err := o.Tables.Resolve(ctx, db)
	if err != nil {
		return nil, err
	}
	oids, entries, err := db.TableIdentities(ctx, configured)
	if err != nil {
		return nil, err
	}
	allEntries := strings.Join(entries, "+")

	mayCover := func(stored source.Position) bool {
		pos, err := position.Parse(snapshot.KnownPosition(stored))
		if err != nil {
			return false
		}
		fingerprint, followed := pos.PublicationFingerprint(), pos.FollowedOIDs()
		if !fingerprint.IsRecorded() {
			return true
		}
		if slices.ContainsFunc(oids, func(oid uint32) bool { return followed[oid] != pgsql.Table{} }) {
			return true
		}
		return slices.ContainsFunc(session.ListedTables(pos), func(t pgsql.Table) bool {
			return slices.Contains(configured, t) || db.Tenants.Has(t) || position.ShareEntry(fingerprint.Tables[t], allEntries)
		})
	}
	results := make([]bool, len(positions))
	for i, stored := range positions {
		results[i] = mayCover(stored)
	}
	return results, nil
}
