// Package rows reads a source's rows for the commands and background workers that account for delivery, such as verify,
// recover and purge. It confirms nothing, needs no lease, and runs beside the stream.
//
// [Reader.List] reads the tables. Unlike the log, a table may not show when or in what order its rows were committed,
// so a listing has the best substitutes:
//
//   - A row's commit time is known only with track_commit_timestamp. Otherwise its creation time stands in.
//   - A row's rank is its place in the order that tableList.chooseOrder finds. The ranks 1, 2, 2, 3 say that the second
//     and third rows may have been committed in either order.
//
// That order may use a row's header, its system columns: xmin is the transaction that wrote the row, cmin is the
// statement within it, and ctid is the row's place. An UPDATE replaces the header; see the type headers for when it is
// trusted.
//
// [Reader.ScanLog] reads the log from a position to a log end, as a stream would, to learn which rows are still
// pending.
package rows

import (
	"context"
	"fmt"

	"github.com/jackc/pglogrepl"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/listing"
	"github.com/outboxd/outboxd/source/postgres/internal/bypass"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/leftout"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/resume"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	pgsnapshot "github.com/outboxd/outboxd/source/postgres/internal/snapshot"
	"github.com/outboxd/outboxd/source/snapshot"
	"github.com/outboxd/outboxd/source/sortkey"
)

// Reader reads the tables and the log of one source.
type Reader struct {
	Parts
	sortKeys sortkey.Keys
	clocks   listing.Clocks
}

// Parts are what a Reader shares with the rest of its source.
type Parts struct {
	Config    *session.Config
	Order     pgsnapshot.Config // a listing is sorted like a snapshot
	Dialer    *session.Dialer
	Tables    *session.Tables
	Positions *resume.Positions
	LeftOut   leftout.Describer
	Bypasses  *bypass.Watch
	Admit     Admitter
	Log       *zap.Logger
}

// Admitter returns the function that decides about the tenants that a scan from pos meets in the log. It comes from the
// stream, so that a scan finds the rows that a stream would publish.
type Admitter func(ctx context.Context, d session.Dialer, db *catalog.Conn, pos position.Position) (pgoutput.AdmitFunc, error)

// NewReader returns a Reader. It does not connect.
func NewReader(p Parts) *Reader {
	return &Reader{Parts: p, clocks: listing.Clocks{Configured: p.Config.ZoneOf, Log: p.Log}}
}

// SortKeys returns the record of the order in which each table was listed.
func (r *Reader) SortKeys() *sortkey.Keys { return &r.sortKeys }

// A connectFunc opens a session, as session.Dialer.Borrow does.
type connectFunc = func(context.Context) (*catalog.Conn, error)

// connectWith returns session.Dialer.Connect for the given parameters.
func (r *Reader) connectWith(params map[string]string) connectFunc {
	return func(ctx context.Context) (*catalog.Conn, error) { return r.Dialer.Connect(ctx, params) }
}

// open returns a session, which the caller must close, and the tables as they are now.
func (r *Reader) open(ctx context.Context, connect connectFunc) (*catalog.Conn, []pgsql.Table, error) {
	db, err := connect(ctx)
	if err != nil {
		return nil, nil, err
	}
	tables, err := r.Tables.Resolve(ctx, db)
	if err != nil {
		db.Close()
		return nil, nil, err
	}
	return db, tables, nil
}

// LogEnd returns an LSN that follows every commit that is visible now.
func (r *Reader) LogEnd(ctx context.Context) (string, error) {
	db, err := r.Dialer.Borrow(ctx)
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

// HasPassed reports whether at is after every row that was visible when LogEnd returned logEnd. That is never so while
// a snapshot or an addition of tables is unfinished, because earlier rows remain to be published.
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

// Horizon returns the ID before which every transaction has ended, and the OIDs of the outbox tables and their
// partitions.
func (r *Reader) Horizon(ctx context.Context) (xid uint32, relations []uint32, err error) {
	db, tables, err := r.open(ctx, r.connectWith(nil))
	if err != nil {
		return 0, nil, err
	}
	defer db.Close()
	err = db.QueryRow(ctx, `
		SELECT pg_snapshot_xmin(pg_current_snapshot())::xid,
			ARRAY(SELECT coalesce(p.relid, t::regclass)::oid
			      FROM unnest($1::text[]) t LEFT JOIN pg_partition_tree(t::regclass) p ON true)`,
		pgsql.Names(tables)).Scan(&xid, &relations)
	return xid, relations, client.Wrap(err, "find the oldest open transaction")
}

// Definition implements database.TableReader.
func (r *Reader) Definition(ctx context.Context, name source.TableName) (*source.Table, error) {
	db, err := r.Dialer.Borrow(ctx)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	described, err := db.Describe(ctx, pgsql.Table(name))
	return described, err
}
