package postgres

import (
	"context"

	"github.com/outboxd/outboxd/source/postgres/internal/client"
)

// Horizon returns the id before which every transaction has ended, and the OIDs of the outbox tables and their
// partitions. A row that becomes visible later has no earlier xmin, or is in another relation.
func (s *Source) Horizon(ctx context.Context) (xid uint32, relations []uint32, err error) {
	db, err := s.dialer.connect(ctx, nil)
	if err != nil {
		return 0, nil, err
	}
	defer db.Close()
	tables, err := s.resolveTables(ctx, db)
	if err != nil {
		return 0, nil, err
	}
	names := make([]string, len(tables))
	for i, t := range tables {
		names[i] = t.String()
	}
	err = db.QueryRow(ctx, `
		SELECT pg_snapshot_xmin(pg_current_snapshot())::xid,
			ARRAY(SELECT coalesce(p.relid, t::regclass)::oid FROM unnest($1::text[]) t LEFT JOIN pg_partition_tree(t::regclass) p ON true)`,
		names).Scan(&xid, &relations)
	return xid, relations, client.Wrap(err, "find the oldest open transaction")
}
