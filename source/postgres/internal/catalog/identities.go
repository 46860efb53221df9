package catalog

import (
	"context"

	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// TableIdentities returns what identifies some tables across a rename: their OIDs, and those of their entries in all
// publications. See PublicationEntry.
func (c *Conn) TableIdentities(ctx context.Context, tables []pgsql.Table) (oids []uint32, entries []string, err error) {
	const query = `
		WITH found AS (SELECT c.oid FROM ` + namedTables + `)
		SELECT ARRAY(SELECT oid FROM found),
		       ARRAY(SELECT r.oid::text FROM pg_publication_rel r JOIN found ON found.oid = r.prrelid)`
	schemas, names := unzip(tables)
	err = c.QueryRow(ctx, query, schemas, names).Scan(&oids, &entries)
	return oids, entries, client.Wrap(err, "look up the outbox tables")
}
