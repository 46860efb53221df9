package postgres

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// The warning for the case that attachTraces cannot see.
const (
	attachRiskFound = "an outbox table is partitioned, and PostgreSQL 14 can silently skip the rows of a partition that is created, written to and attached in one transaction"
	attachRiskFix   = "add partitions with CREATE TABLE … PARTITION OF, or upgrade to PostgreSQL 15 or newer"
)

// attachedPartitions finds the partitions of tables $2 that existed before the transaction that attached them.
// The catalog row of a system column (attnum -1) is as old as its table.
const attachedPartitions = `
	SELECT concat('a', i.inhrelid, 'x', i.xmin), format('%I.%I', n.nspname, c.relname), p.pubname::text, p.pubviaroot
	FROM unnest($2::oid[]) t(oid), ` + partitionsOf + `
	JOIN pg_inherits i USING (inhrelid) JOIN pg_class c ON c.oid = i.inhrelid JOIN pg_namespace n ON n.oid = c.relnamespace
	JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = -1 JOIN pg_publication p ON p.oid = $1
	WHERE NOT a.xmin = i.xmin ORDER BY 1`

// attachTraces returns a trace for each attached partition on PostgreSQL 14. That version decides whether to publish a
// table at its first change in a session, and reconsiders only when a publication changes. It silently skips the rows of a table
// that was written to and then attached. The catalog does not show whether a table was written to, so every one is reported.
func attachTraces(ctx context.Context, conn *pgx.Conn, publication uint32, tables []uint32) ([]ddlTrace, error) {
	if !isPostgres14(conn) {
		return nil, nil
	}
	rows, _ := conn.Query(ctx, attachedPartitions, publication, tables) // CollectRows returns the error
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (ddlTrace, error) {
		var id, partition, name string
		var viaRoot bool
		err := row.Scan(&id, &partition, &name, &viaRoot)
		return ddlTrace{
			ID:      id,
			Gap:     fmt.Sprintf("table %s was attached as a partition; PostgreSQL 14 skips its rows if it was written to before that (CREATE TABLE … PARTITION OF avoids this)", partition),
			refresh: fmt.Sprintf("ALTER PUBLICATION %s SET (publish_via_partition_root = %t)", quote(name), viaRoot),
		}, err
	})
}
