package rows

import (
	"context"
	"fmt"

	"github.com/jackc/pglogrepl"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
)

// LogEnd implements Source.Mark. It returns an LSN that follows every commit that is visible now.
func (r *Reader) LogEnd(ctx context.Context) (string, error) {
	db, err := r.dialer.Connect(ctx, nil)
	if err != nil {
		return "", err
	}
	defer db.Close()
	lsn, err := db.InsertLSN(ctx)
	if err != nil {
		return "", err
	}
	return lsn.String(), nil
}

// HasPassed implements Source.Passed. It reports whether at is after every row that was visible at logEnd, a result of
// the method logEnd. That is never so while a snapshot or an addition of tables is unfinished, because earlier rows
// remain to be published.
func (r *Reader) HasPassed(at source.Position, logEnd string) (bool, error) {
	if err := at.Unfinished(); err != nil { // at only records that a recovery, teardown or cutover has begun
		return false, err
	}
	if _, addingTables := snapshot.ParsePair(at); addingTables {
		return false, nil
	}
	pos, err := position.Parse(at)
	if err != nil {
		return false, err
	}
	end, err := parseLogEnd(logEnd)
	if err != nil {
		return false, err
	}
	return pos.Snapshot == nil && pos.LSN >= end, nil
}

func parseLogEnd(logEnd string) (pglogrepl.LSN, error) {
	lsn, err := pglogrepl.ParseLSN(logEnd)
	if err != nil {
		return 0, fmt.Errorf("parse the mark: %w", err)
	}
	return lsn, nil
}

// Horizon implements Source.Horizon. It returns the ID before which every transaction has ended, and the OIDs of the
// outbox tables and their partitions.
func (r *Reader) Horizon(ctx context.Context) (xid uint32, relations []uint32, err error) {
	db, err := r.dialer.Connect(ctx, nil)
	if err != nil {
		return 0, nil, err
	}
	defer db.Close()
	tables, err := r.tables.Resolve(ctx, db)
	if err != nil {
		return 0, nil, err
	}
	names := make([]string, len(tables))
	for i, t := range tables {
		names[i] = t.String()
	}
	err = db.QueryRow(ctx, `
		SELECT pg_snapshot_xmin(pg_current_snapshot())::xid,
			ARRAY(SELECT coalesce(p.relid, t::regclass)::oid
			      FROM unnest($1::text[]) t LEFT JOIN pg_partition_tree(t::regclass) p ON true)`,
		names).Scan(&xid, &relations)
	return xid, relations, client.Wrap(err, "find the oldest open transaction")
}
