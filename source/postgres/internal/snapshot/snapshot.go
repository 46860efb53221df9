// Package snapshot deals with the rows that a table already has when it starts. A new slot delivers only the rows that
// commit after its creation, so a [Plan] says whether the earlier ones are published, left out or not allowed.
//
// Publishing them can take hours, so it must be able to resume. Say that the slot starts at LSN 100:
//
//  1. The first view imports the MVCC snapshot that the slot has exported, so it sees exactly the commits before 100.
//  2. The [Snapshotter] reads each table in that view, in an order that preserves each aggregate's commit order. Each
//     position has a cursor, which records the rows that remain.
//  3. If the process restarts, that view is gone for good. A newer one also sees a row that committed at 120, which the
//     slot will deliver too. [ScanLateRows] finds such late rows in the WAL, and the snapshot skips them.
//
// This package has the queries. The code that is shared with MySQL, such as the stream of a snapshot and the choice of
// its order, is in source/snapshot, which the name snapshot refers to here.
package snapshot

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/internal/ordering"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/fixes"
	"github.com/outboxd/outboxd/source/postgres/internal/leftout"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Config says which rows a snapshot publishes, and in which order.
type Config database.SnapshotConfig

// Snapshotter starts and resumes snapshots. It keeps the view open from one stream to the next.
//
// Only Progress and RequireTenantOrder are safe for concurrent use. The rest is used by one goroutine at a time: the
// source's caller or, while tables are being added, the one that finds their boundary.
type Snapshotter struct {
	configured Config // never changes
	cfg        Config // configured, but without the filter while SetFiltered has turned that off
	leftOut    leftout.Describer
	log        *zap.Logger
	progress   snapshot.Progress
	view       *view // nil if no snapshot is in progress
}

type view struct {
	db   *catalog.Conn // in a repeatable-read transaction
	lsn  pglogrepl.LSN // where the slot's stream takes over from the snapshot
	late *LateRows     // nil for the first view, which has no late rows
}

// New returns a Snapshotter that reports with leftOut the rows that it does not publish.
func New(cfg Config, leftOut leftout.Describer, log *zap.Logger) *Snapshotter {
	return &Snapshotter{configured: cfg, cfg: cfg, leftOut: leftOut, log: log}
}

// Progress returns where the snapshots' streams report their progress. It may be used from any goroutine.
func (s *Snapshotter) Progress() *snapshot.Progress { return &s.progress }

// SetFiltered says whether Config.Where applies from now on. It does at first.
func (s *Snapshotter) SetFiltered(filtered bool) {
	s.cfg = s.configured
	if !filtered {
		s.cfg.Where = ""
	}
}

// CloseView ends the view, if there is one. An open view blocks vacuum, so it must not be kept once the snapshot is
// finished, or while another instance is the active one.
func (s *Snapshotter) CloseView() {
	if s.view != nil {
		s.view.db.Close()
		s.view = nil
	}
}

// begin opens the first view of a new slot, and returns a cursor with all the rows to publish. If there are none, it
// closes the view again and returns nil. In either case it calls inspect, so that the caller can run its own queries in
// the view. orders[i] is the order in which to read tables[i].
func (s *Snapshotter) begin(
	ctx context.Context,
	d session.Dialer,
	slot replconn.CreatedSlot,
	tables []pgsql.Table,
	orders []ordering.Order,
	inspect func(*catalog.Conn) error,
) (cursor *snapshot.Cursor, err error) {
	db, err := d.ConnectForReading(ctx)
	if err != nil {
		return nil, err
	}
	defer func() {
		if cursor == nil {
			db.Close()
		}
	}()

	if err := session.ImportSnapshot(ctx, db, slot.Snapshot); err != nil {
		return nil, err
	}
	cursor, err = s.newCursor(ctx, db, tables, orders)
	if err != nil {
		return nil, err
	}
	if err := db.RequireNotRewritten(ctx, tables); err != nil {
		return nil, err
	}
	if err := inspect(db); err != nil {
		return nil, err
	}
	if len(cursor.Tables) == 0 {
		return nil, nil
	}

	s.CloseView()
	s.view = &view{db: db, lsn: slot.Start}
	return cursor, nil
}

// newCursor records the last sort key of each non-empty table, at which the snapshot of that table will end. Reading
// the tables also locks them, so TRUNCATE and ALTER TABLE wait until the view ends or gives way (I10).
func (s *Snapshotter) newCursor(ctx context.Context, db *catalog.Conn, tables []pgsql.Table, orders []ordering.Order) (*snapshot.Cursor, error) {
	c := &snapshot.Cursor{Where: s.cfg.Where}
	err := db.QueryRow(ctx, "SELECT date_trunc('milliseconds', transaction_timestamp())").Scan(&c.At)
	if err != nil {
		return nil, client.Wrap(err, "read the server's time")
	}
	c.At = c.At.UTC()
	for i, t := range tables {
		from, err := db.PublishedRows(ctx, t, session.WithoutSystemColumns) // a FROM item
		if err != nil {
			return nil, err
		}
		if err := s.cfg.verifyOrder(ctx, db, t, from, orders[i]); err != nil {
			return nil, err
		}
		last, err := session.QueryText(ctx, db, clause.LastKeyQuery(from, c.Where, orders[i].By))
		if err != nil {
			return nil, s.cfg.explain(db, t, err)
		}
		if len(last) > 0 {
			c.Tables = append(c.Tables, snapshot.Table{
				Schema:  t.Schema,
				Name:    t.Name,
				Order:   orders[i].By,
				Through: toStrings(last[0]),
			})
		}
	}
	if s.cfg.BestEffort {
		return c, nil
	}
	return c, c.Count(ctx, s.cfg.Counter(db))
}

// WithoutLateRows corrects the cursor of pos if its first view, which is still open, is newer than the slot. The counts
// then include late rows. The result is nil if there are no others. The slot must be free.
func (s *Snapshotter) WithoutLateRows(ctx context.Context, d session.Dialer, db *catalog.Conn, pos position.Position) (*snapshot.Cursor, error) {
	late, err := ScanLateRows(ctx, d, db, pos, pos.LSN)
	if err != nil {
		return nil, err
	}
	if err := pos.Snapshot.Count(ctx, counter{db: s.view.db, late: late, cfg: s.cfg}); err != nil {
		return nil, err
	}
	return pos.Snapshot.Without(func(t snapshot.Table) bool { return t.Unread == 0 }), nil
}

func toStrings(values [][]byte) []string {
	out := make([]string, len(values))
	for i, v := range values {
		out[i] = string(v)
	}
	return out
}

// Resume ensures that there is a view for the snapshot at pos. If the previous one has ended, it opens a newer one and
// calls findLate for the late rows in it.
func (s *Snapshotter) Resume(
	ctx context.Context,
	d session.Dialer,
	pos position.Position,
	configured []pgsql.Table,
	findLate func(view *catalog.Conn) (*LateRows, error),
) (err error) {
	if err := s.RequireConfigured(pos.Snapshot, configured); err != nil {
		return err
	}
	if s.reuseView(ctx, pos.LSN) {
		return nil
	}

	s.CloseView()
	db, err := d.ConnectForReading(ctx)
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			db.Close()
		}
	}()
	if err := s.beginNewerView(ctx, db, pos.Snapshot.Tables); err != nil {
		return err
	}
	// A transaction takes its MVCC snapshot at its first query, which locked only the first table. Another table may
	// have been rewritten before its turn came.
	if err := db.RequireNotRewritten(ctx, configured); err != nil {
		return err
	}
	late, err := findLate(db)
	if err != nil {
		return err
	}
	late.rows.LogResume(s.log, pos.Snapshot)
	s.view = &view{db: db, lsn: pos.LSN, late: late}
	return nil
}

// reuseView prepares the open view for another stream, by closing whatever the last one has opened with DECLARE. It
// returns false if there is no view for the snapshot at lsn, or if it has ended.
func (s *Snapshotter) reuseView(ctx context.Context, lsn pglogrepl.LSN) bool {
	if s.view == nil || s.view.lsn != lsn || s.view.db.IsClosed() {
		return false
	}
	_, err := s.view.db.Exec(ctx, "CLOSE ALL") // also fails if the transaction was aborted
	return err == nil
}

// RequireConfigured fails if an unfinished snapshot has a table that is not among the configured ones.
func (s *Snapshotter) RequireConfigured(cursor *snapshot.Cursor, configured []pgsql.Table) error {
	return cursor.CheckConfig(s.cfg.Where, func(t snapshot.Table) (string, bool) {
		return session.TableOf(t).String(), slices.Contains(configured, session.TableOf(t))
	}, s.log)
}

// beginNewerView begins a transaction and locks the tables. Without the lock, a table could be rewritten, for example
// by a column type change, and would then appear empty.
func (s *Snapshotter) beginNewerView(ctx context.Context, db *catalog.Conn, tables []snapshot.Table) error {
	if _, err := session.QueryText(ctx, db, session.BeginView); err != nil {
		return client.Wrap(err, "begin a new snapshot transaction")
	}
	for _, t := range tables {
		// Unlike LOCK TABLE, this needs no privilege on the whole table.
		if _, err := session.QueryText(ctx, db, fmt.Sprintf("SELECT FROM %s LIMIT 0", session.TableOf(t))); err != nil {
			return s.cfg.explain(db, session.TableOf(t), err)
		}
	}
	return nil
}

// StreamConfig describes a stream of the rows that remain at pos, read from the current view. db must be another
// session, because an error while estimating would abort the view's transaction.
func (s *Snapshotter) StreamConfig(ctx context.Context, db *catalog.Conn, pos position.Position) snapshot.Config {
	cfg := snapshot.Config{
		Reader:   &viewReader{view: s.view, cfg: s.cfg},
		Cursor:   pos.Snapshot,
		TxID:     pos.LSN.String() + "/snapshot",
		Position: func(c *snapshot.Cursor) source.Position { return pos.WithSnapshot(c).Encode() },
		Estimate: estimateRows(ctx, db, pos.Snapshot),
		Progress: &s.progress,
		Logger:   s.log,
	}
	if s.view.late != nil {
		cfg.Late = &s.view.late.rows
		if !s.cfg.BestEffort {
			cfg.Counter = counter{db: s.view.db, late: s.view.late, cfg: s.cfg}
		}
	}
	return cfg
}

// estimateRows returns the planner's estimate of the remaining rows, or 0 on error.
func estimateRows(ctx context.Context, db *catalog.Conn, c *snapshot.Cursor) (rows int64) {
	for _, t := range c.Tables {
		from, err := db.PublishedRows(ctx, session.TableOf(t), session.WithoutSystemColumns)
		if err != nil {
			return 0
		}
		var text []byte
		query := fmt.Sprintf("EXPLAIN (FORMAT JSON) SELECT FROM %s WHERE %s", from, table.Remaining(t, c.Where))
		if err := db.QueryRow(ctx, query, pgx.QueryExecModeSimpleProtocol).Scan(&text); err != nil {
			return 0
		}
		var plan []struct {
			Plan struct {
				Rows int64 `json:"Plan Rows"`
			}
		}
		if err := json.Unmarshal(text, &plan); err == nil && len(plan) == 1 {
			rows += plan[0].Plan.Rows
		}
	}
	return rows
}

// explain turns an error from a snapshot query into a fault if privileges or the operator's SQL in c are the likely
// cause.
func (c Config) explain(db *catalog.Conn, t pgsql.Table, err error) error {
	syntaxOrData := client.HasCode(err, "42", "22")
	hasCustomSQL := c.Where != "" || c.OrderBy != ""
	switch {
	case client.PermissionDenied(err):
		return fault.New(fault.CodeGrantMissing, fault.ExitConfig, err,
			fmt.Sprintf("role %q may not read %s, which OUTBOXD_START=snapshot requires", db.Role(), t),
			fixes.GrantSelect(db.Provider(), t, db.Role(), db.ColumnList(t)))
	case syntaxOrData && hasCustomSQL:
		return fault.Config(fault.CodeConfig, "Correct OUTBOXD_SNAPSHOT_WHERE or OUTBOXD_SNAPSHOT_ORDER_BY.", err,
			"the server rejects the condition or the order of the snapshot of %s", t)
	}
	return client.Wrap(err, "read the rows of %s", t)
}
