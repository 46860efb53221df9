package hidden

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

const checkID = "pg.updates"

// Check warns if the publication lacks updates that it could safely have, or has them although one of tables has lost its
// key.
func Check(ctx context.Context, db *catalog.Conn, tables []pgsql.Table) []preflight.Result {
	if len(tables) == 0 {
		return nil
	}
	updates, err := db.ReadUpdates(ctx)
	var results []preflight.Result
	switch {
	case err != nil:
	case updates.Published:
		results, err = checkKeys(ctx, db, tables)
	case updates.AddSQL != "":
		results, err = warnOfInsertsOnly(ctx, db, updates)
	}
	if err != nil {
		return []preflight.Result{preflight.Failed(checkID, err)}
	}
	return results
}

func warnOfInsertsOnly(ctx context.Context, db *catalog.Conn, updates catalog.Updates) ([]preflight.Result, error) {
	r := preflight.Warn(checkID,
		fmt.Sprintf("publication %q has no updates, so an event that its transaction completes after the insert, as ORMs can, is published incomplete", db.Publication),
		addUpdates(updates))
	slot, err := db.ReadSlot(ctx)
	if slot != nil {
		r.Add(fault.Run("Each connector that has started with this publication then stops, until you run this command for it:", "outboxd recover"),
			fault.Run("If the application deletes its rows, a recovery cannot prove that none is missing. The ALTER loses none, so run this instead:", "outboxd recover --accept-gap 'added updates'"))
	}
	return []preflight.Result{r}, err
}

// checkKeys warns of the first relation whose UPDATE fails now. A partitioned table has no rows of its own, and whether a
// generated column matters depends on the server's version and on the publication.
func checkKeys(ctx context.Context, db *catalog.Conn, tables []pgsql.Table) ([]preflight.Result, error) {
	keyless, err := db.FindKeyless(ctx, tables)
	i := slices.IndexFunc(keyless, func(k catalog.Keyless) bool { return !k.Partitioned && !k.HasGenerated })
	if i < 0 {
		return nil, err
	}
	found := fmt.Sprintf("table %s has no usable primary key and publication %q has updates, so Postgres refuses every UPDATE of it", keyless[i].Relation(), db.Publication)
	return []preflight.Result{preflight.Warn(checkID, found, keyless[i].Fix())}, nil
}
