package catalog

import (
	"context"
	"maps"
	"slices"

	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
)

// Version returns a hash of the catalog rows that decide whether the inserts on tables reach the stream. It has each
// row's xmin, so DDL changes it even if it was undone since. Inserts, vacuum and DDL on other tables do not. known is as
// for FindTables.
//
// It also covers synchronous_standby_names.
func (c *Conn) Version(ctx context.Context, tables []pgsql.Table, known position.TableOIDs) (version string, err error) {
	// level has the tables, then their children, and so on. Each level is one array, so that hundreds of partitions are
	// read in one pass over an index. An outbox table that is itself a partition is published through its ancestors, so
	// entries has those too.
	query := `
		WITH RECURSIVE outbox(oids) AS (
			SELECT $3::oid[] || ARRAY(SELECT c.oid FROM ` + namedTables + `)
		), level(oids) AS (
			SELECT oids FROM outbox
			UNION ALL
			SELECT ARRAY(SELECT inhrelid FROM pg_inherits WHERE inhparent = ANY(oids)) FROM level WHERE oids <> '{}'
		), tree AS (
			SELECT oid, xmin, relnamespace, relispartition FROM pg_class WHERE oid = ANY(ARRAY(SELECT unnest(oids) FROM level))
		), publication AS (
			SELECT oid, xmin FROM pg_publication WHERE pubname = $4
		), entries(oids) AS (
			SELECT oids || ARRAY(SELECT a.relid::oid FROM tree t, pg_partition_ancestors(t.oid) a
			                     WHERE t.relispartition AND t.oid = ANY(oids))
			FROM outbox
		)
		SELECT concat_ws(' ', count(*), sum(hashtextextended(fact, 0)), current_setting('synchronous_standby_names'))
		FROM (
			SELECT concat('c', oid, ' ', xmin) FROM tree
			UNION ALL
			SELECT concat('a', attrelid, ' ', attnum, ' ', xmin) FROM pg_attribute
			WHERE attrelid = ANY((SELECT oids FROM outbox)::oid[]) AND attnum > 0
			UNION ALL
			SELECT concat('n', oid, ' ', xmin) FROM pg_namespace WHERE oid = ANY(ARRAY(SELECT DISTINCT relnamespace FROM tree))
			UNION ALL
			SELECT concat('p', oid, ' ', xmin) FROM publication
			UNION ALL
			SELECT concat('r', oid) FROM pg_publication_rel
			WHERE prrelid = ANY((SELECT oids FROM entries)::oid[]) AND prpubid = (SELECT oid FROM publication)
			UNION ALL
			SELECT concat('s', oid) FROM ` + c.dialect().schemas + ` s WHERE pnpubid = (SELECT oid FROM publication)
		) facts(fact)`
	schemas, names := unzip(tables)
	err = c.QueryRow(ctx, query, schemas, names, slices.Collect(maps.Keys(known)), c.Publication).Scan(&version)
	return version, client.Wrap(err, "check the catalog for changes")
}
