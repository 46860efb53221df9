package postgres

import (
	"context"

	"github.com/outboxd/outboxd/internal/xidhorizon"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
)

// Horizon returns the present moment of the outbox tables. It serves outboxd's own recovery.
func (s *Source) Horizon(ctx context.Context) (*xidhorizon.Horizon, error) {
	db, err := s.dialer.connect(ctx, nil)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	tables, err := s.resolveTables(ctx, db)
	if err != nil {
		return nil, err
	}
	names := make([]string, len(tables))
	for i, t := range tables {
		names[i] = t.String()
	}
	var h xidhorizon.Horizon
	err = db.QueryRow(ctx, `
		SELECT pg_snapshot_xmin(pg_current_snapshot())::xid,
			ARRAY(SELECT coalesce(p.relid, t::regclass)::oid FROM unnest($1::text[]) t LEFT JOIN pg_partition_tree(t::regclass) p ON true)`,
		names).Scan(&h.XID, &h.Relations)
	return &h, client.Wrap(err, "find the oldest open transaction")
}
