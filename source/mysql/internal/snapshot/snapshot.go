package snapshot

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/leftout"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/replconn"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Config says which rows a snapshot publishes, and in which order.
type Config database.SnapshotConfig

// Snapshotter finds the binlog position at which its tables start, and takes or resumes their snapshot.
type Snapshotter struct {
	Starts   *follow.Starts    // tells the engine where each table has started, and which of its rows were left out
	Progress snapshot.Progress // of the snapshot that is being read

	cfg    Config
	log    *zap.Logger
	client *client.Client
	tables *session.Tables
	reader replconn.Reader
	rows   leftout.Describer // describes the rows that a start leaves out
	view   *View             // of the snapshot in progress, if this process has one
}

// New returns a snapshotter for all the tables. It uses reader's client and logger. columns may be nil.
func New(cfg Config, tables *session.Tables, reader replconn.Reader, columns table.Chooser) *Snapshotter {
	return &Snapshotter{
		Starts: new(follow.Starts),
		cfg:    cfg,
		log:    reader.Log,
		client: reader.Client,
		tables: tables,
		reader: reader,
		rows:   leftout.Describer{Columns: columns, Log: reader.Log},
	}
}

// ForTables returns a snapshotter for other tables. It has a separate client, so another goroutine can use it.
func (s *Snapshotter) ForTables(tables []sqltext.TableName) *Snapshotter {
	c := s.client.Clone()
	reader := s.reader
	reader.Client = c
	return &Snapshotter{
		Starts: s.Starts,
		cfg:    s.cfg,
		log:    s.log,
		client: c,
		tables: s.tables.Only(tables, c),
		reader: reader,
		rows:   s.rows,
	}
}

// ForTenants is ForTables for tenants that have appeared. All their rows are published, whatever the filter says.
func (s *Snapshotter) ForTenants(tenants []sqltext.TableName) *Snapshotter {
	added := s.ForTables(tenants)
	added.cfg.Where = ""
	return added
}

// Tables returns the tables that the snapshotter reads.
func (s *Snapshotter) Tables() []sqltext.TableName { return s.tables.Names }

// View is the session in which a snapshot is read. It stays open when a stream is closed and reopened, because no new
// transaction can see the same moment again.
type View struct {
	*client.Session
	at   position.Position  // the snapshot's position; the view sees every transaction before it
	late *snapshot.LateRows // the rows after at that the view sees too; set only by openNewerView
}

// OpenView starts a consistent snapshot in a session that the server does not time out while Kafka is stalled. It
// gives way to DDL on the tables while it is idle (I10).
func OpenView(ctx context.Context, c *client.Client, tables ...sqltext.TableName) (*client.Session, error) {
	q, err := c.Connect(ctx)
	if err != nil {
		return nil, err
	}
	if err := startSnapshot(ctx, c, q); err != nil {
		q.Disconnect()
		return nil, fmt.Errorf("start a snapshot: %w", err)
	}
	q.Guard(tables)
	return q, nil
}

func startSnapshot(ctx context.Context, c *client.Client, q *client.Session) error {
	if err := c.Server.RequireSame(ctx, q); err != nil {
		return err
	}
	// The timeout is a year, the server's maximum.
	settings := fmt.Sprintf("SET wait_timeout = 31536000, max_sort_length = %d", client.MaxSortLength)
	if _, err := q.Query(ctx, settings); err != nil {
		return err
	}
	_, err := q.Query(ctx, "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY")
	return err
}

// CloseView closes the view, if any. A standby must not keep one, because it prevents the server from purging old row
// versions.
func (s *Snapshotter) CloseView() {
	if s.view != nil {
		s.view.Disconnect()
		s.view = nil
	}
}

// AdoptView takes over the view of added, a result of ForTables, and returns it. It may be nil.
func (s *Snapshotter) AdoptView(added *Snapshotter) *View {
	s.view = added.view
	return s.view
}

// freezeClock makes NOW() in the filter mean the time of the snapshot, so that all its queries select the same rows.
// MariaDB may refuse that (secure_timestamp), which must not prevent the snapshot.
func freezeClock(ctx context.Context, view *client.Session, c *snapshot.Cursor) {
	if c.Where != "" {
		_, _ = view.Query(ctx, fmt.Sprintf("SET timestamp = %d.%06d", c.At.Unix(), c.At.Nanosecond()/1000))
	}
}

// EnsureView returns a view from which to read the rest of the start position's snapshot, or nil if it has none.
// It reuses this process's view if it can, and otherwise opens a newer one.
func (s *Snapshotter) EnsureView(ctx context.Context, start position.Start) (*View, error) {
	cursor := start.At.Snapshot
	if cursor == nil {
		s.CloseView()
		return nil, nil
	}
	start.At.Snapshot = nil // a view's position has no cursor
	if err := s.RequireConfigured(cursor); err != nil {
		return nil, err
	}
	if s.hasLiveView(ctx, start.At) {
		return s.view, nil
	}

	s.CloseView()
	v, err := s.openNewerView(ctx, start, cursor)
	if err != nil {
		return nil, err
	}
	s.view = v
	return v, nil
}

// openNewerView replaces the lost view of the snapshot at start, for example after a restart.
//
// Say that the snapshot began at offset 100, and the binlog now ends at 150. A new view also sees the rows that were
// committed between the two. The binlog will deliver these late rows, so the snapshot must skip them. openNewerView
// reads the binlog from 100 to 150 to find them.
func (s *Snapshotter) openNewerView(ctx context.Context, start position.Start, cursor *snapshot.Cursor) (*View, error) {
	q, err := OpenView(ctx, s.client, s.tables.Names...)
	if err != nil {
		return nil, err
	}
	v := &View{Session: q}
	freezeClock(ctx, v.Session, cursor)
	starts, err := s.rows.OnResume(ctx, v.Session, cursor)
	if err != nil {
		v.Disconnect()
		return nil, err
	}
	s.Starts.Add(starts...)
	end, err := v.BinlogStatus(ctx) // everything in the view is in the binlog by now
	if err != nil {
		v.Disconnect()
		return nil, err
	}
	v.late, err = findLateRows(ctx, s.reader.ForTables(s.tables.Names), cursor, start, end.Coordinates)
	if err != nil {
		v.Disconnect()
		return nil, err
	}

	v.late.LogResume(s.log, cursor)
	v.at = start.At
	return v, nil
}

// hasLiveView reports whether s.view belongs to at and still answers. It must also be on the server where this instance
// holds the lease.
func (s *Snapshotter) hasLiveView(ctx context.Context, at position.Position) bool {
	if s.view == nil {
		return false
	}
	onLeaseServer := s.view.Addr == s.client.Pinned
	if !onLeaseServer || s.view.at.Encode() != at.Encode() {
		return false
	}
	answer, err := s.view.QueryValue(ctx, "SELECT 1")
	return err == nil && answer == "1"
}

// RequireConfigured fails if an unfinished snapshot has a table that is no longer configured.
func (s *Snapshotter) RequireConfigured(cursor *snapshot.Cursor) error {
	return cursor.CheckConfig(s.cfg.Where, func(t snapshot.Table) (string, bool) {
		return session.CursorName(t).String(), slices.Contains(s.tables.Names, session.CursorName(t))
	}, s.log)
}

// Stream reads the rest of at's snapshot from v.
func (s *Snapshotter) Stream(ctx context.Context, at position.Position, v *View, then After) database.Stream {
	cfg := snapshot.Config{
		Reader:   viewReader{view: v.Session, client: s.client.Clone(), cfg: s.cfg},
		Cursor:   at.Snapshot,
		Position: func(c *snapshot.Cursor) source.Position { return at.WithSnapshot(c).Encode() },
		TxID:     at.Coordinates().String() + "/snapshot",
		Late:     v.late,
		Estimate: estimateRows(ctx, v.Session, at.Snapshot),
		Progress: &s.Progress,
		Logger:   s.log,
		Log:      then.Log,
		Reopen:   then.Reopen,
	}
	if v.late != nil && !s.cfg.BestEffort {
		cfg.Counter = counter{view: v.Session, late: v.late, cfg: s.cfg}
	}
	return snapshot.Start(cfg)
}

// After says what follows the last row of a snapshot. With the zero value nothing does. That is for the
// snapshot of an added table, which runs beside the stream of the other tables.
type After struct {
	Log    database.Stream // the binlog from the snapshot's position
	Reopen bool            // end with database.ErrReopen instead, because there are tables to add
}

// estimateRows returns the number of rows left to read, according to the server's statistics.
func estimateRows(ctx context.Context, q *client.Session, cursor *snapshot.Cursor) (rows int64) {
	for i, t := range cursor.Tables {
		text, err := q.TableProperty(ctx, session.CursorName(t), "TABLE_ROWS")
		if err != nil {
			return 0
		}
		n, _ := strconv.ParseInt(text, 10, 64)
		rows += n
		if i == 0 && t.After != nil { // it has been read in part
			rows = max(0, rows-cursor.Done)
		}
	}
	return rows
}

// queryError explains a failed snapshot query.
func (cfg Config) queryError(q *client.Session, t sqltext.TableName, err error) error {
	hasCustomSQL := cfg.Where != "" || cfg.OrderBy != ""
	switch {
	case client.IsSelectDenied(err):
		return q.Server().SelectDeniedError(t, err, ", which OUTBOXD_START=snapshot needs")
	case client.IsInvalidSQL(err) && hasCustomSQL:
		const fix = "Correct OUTBOXD_SNAPSHOT_WHERE or OUTBOXD_SNAPSHOT_ORDER_BY."
		return fault.Config(fault.CodeConfig, fix, client.ServerCause(err),
			"the server rejects the condition or the order for the snapshot of %s", t)
	case fault.As(err) != nil:
		return err
	}
	return fmt.Errorf("read the rows of %s: %w", t, client.Explain(err))
}

// WithSnapshotFix replaces the fix of an error that tells the operator to skip a transaction, if from has an unfinished
// snapshot. The skip would lose the rest of the snapshot too. Any other error is returned unchanged.
func WithSnapshotFix(from source.Position, err error) error {
	f := fault.As(err)
	if f == nil || !errors.As(err, new(*database.SkippableError)) || !IsUnfinished(from) {
		return err
	}
	stop := &fault.Error{Code: f.Code, Exit: f.Exit}
	stop.Advice = f.Advice
	stop.SetFix(position.FixRecover("The initial snapshot is unfinished, so the transaction cannot be skipped. Run"))
	return stop
}

// IsUnfinished reports whether pos is a readable position with rows of a snapshot left to publish.
func IsUnfinished(pos source.Position) bool {
	at, err := position.Parse(pos)
	return err == nil && at.Snapshot != nil
}
