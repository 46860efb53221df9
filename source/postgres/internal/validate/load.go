package validate

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/fixes"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
)

// Load parses a stored position. If a table was renamed both on the server and in the configuration, the result has its
// new name.
func Load(ctx context.Context, db *catalog.Conn, stored source.Position, configured []pgsql.Table) (position.Position, error) {
	if err := stored.Unfinished(); err != nil {
		return position.Position{}, err
	}
	pos, err := position.Parse(stored)
	if err != nil {
		return pos, explainUnreadable(stored, err)
	}
	return followRenames(ctx, db, pos, configured)
}

func explainUnreadable(stored source.Position, cause error) error {
	if kind := stored.Kind(); kind != "" && kind != "pg" {
		return fault.New(fault.CodeForeign, fault.ExitPosition, cause,
			fmt.Sprintf("the checkpoint belongs to another kind of database (%s), but the source is PostgreSQL", kind),
			fault.Do("Use another OUTBOXD_NAME and OUTBOXD_CHECKPOINT for the new connector, or go back to the old source."),
			fixes.NewServer)
	}
	return fault.New(fault.CodeCheckpointUnreadable, fault.ExitPosition, cause, "the stored position cannot be read",
		fault.Run("Use the source and the outboxd version that wrote this checkpoint, or inspect it with:", "outboxd checkpoint show"),
		fixes.Recover("If it is damaged, run"))
}

// followRenames looks for a table that has left the configuration under one name and entered it under another, and
// gives it its new name in pos. It would otherwise count as a new table.
func followRenames(ctx context.Context, db *catalog.Conn, pos position.Position, configured []pgsql.Table) (position.Position, error) {
	_, added, removed := pos.Restrict(configured)
	removed = slices.DeleteFunc(removed, func(t pgsql.Table) bool { return db.Tenants.Has(t) }) // the caller follows those
	if len(added) == 0 || len(removed) == 0 {
		return pos, nil
	}

	candidates, err := db.FindTables(ctx, added, nil)
	if err != nil {
		return pos, err
	}
	followed := pos.FollowedOIDs()
	fingerprint := pos.PublicationFingerprint()
	for _, t := range candidates {
		// t is a removed table if pos has its OID under the old name. A position without OIDs identifies a table by its
		// entry in the publication instead.
		entry, err := db.PublicationEntry(ctx, pos.Publication, t)
		if err != nil {
			return pos, err
		}
		i := slices.IndexFunc(removed, func(old pgsql.Table) bool {
			return followed[t.OID] == old || position.ShareEntry(fingerprint.Tables[old], entry)
		})
		if i >= 0 {
			pos.Rename(t.OID, removed[i], t.Current)
			removed = slices.Delete(removed, i, i+1)
		}
	}
	return pos, nil
}
