package maintenance

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

const (
	// definitionLifetime bounds how long a new tenant or a change to a table's definition goes unnoticed.
	definitionLifetime = 5 * time.Minute
	// callTimeout ends a call when the server has stopped responding.
	callTimeout = 5 * time.Minute
	// finishGrace is how long a call may go on after its context has ended. Interrupting it would cost the other worker
	// its connection, and leave a line in the server's log.
	finishGrace = 2 * time.Second
)

var errReplaced = errors.New("the database connection was closed")

// Session is the one database session of an instance's workers. It logs in on demand, and then only after a failure.
//
// The workers take turns, one call at a time, so neither holds up the other while it waits for a proof or for Kafka.
// It is safe for concurrent use.
type Session struct {
	// Warn receives the warning of a login that may have reached a replica.
	Warn func(preflight.Result)

	open    func(context.Context) (database.Maintenance, error)
	expired atomic.Bool

	turn     chan struct{} // has an element during a call; it guards the fields below
	conn     *connection   // nil at first
	tables   []*SharedTable
	loadedAt time.Time
}

// connection lasts from one login to the next.
type connection struct {
	database.Maintenance
	closed atomic.Bool
	denied bool // it has lacked a privilege, and on MySQL some grants apply only to later logins
}

// NewSession returns a Session that logs in with open. It does not connect.
func NewSession(open func(context.Context) (database.Maintenance, error)) *Session {
	return &Session{Warn: func(preflight.Result) {}, open: open, turn: make(chan struct{}, 1)}
}

// Tables returns the outbox tables. The elements are the same as before, unless it has read their definitions again.
func (s *Session) Tables(ctx context.Context) (tables []*SharedTable, _ error) {
	err := s.inTurn(ctx, func(ctx context.Context) error {
		if s.expired.Swap(false) || !s.isOpen() || time.Since(s.loadedAt) >= definitionLifetime {
			if err := s.load(ctx); err != nil {
				return err
			}
		}
		tables = s.tables
		return nil
	})
	return tables, err
}

// Expire makes the next call of Tables read the definitions again, which also tests the connection.
func (s *Session) Expire() { s.expired.Store(true) }

// Close waits for the running call, and logs out. The Session can be used again.
func (s *Session) Close() {
	s.turn <- struct{}{}
	defer func() { <-s.turn }()
	s.close()
}

func (s *Session) isOpen() bool { return s.conn != nil && !s.conn.closed.Load() }

func (s *Session) close() {
	if s.isOpen() {
		s.conn.closed.Store(true)
		s.conn.Close()
	}
}

// load reads the tables' definitions. It logs in if the connection is unfit for that, as when it is lost or its server
// has become a replica.
func (s *Session) load(ctx context.Context) error {
	if !s.reopen(ctx) {
		s.close()
		opened, err := s.logIn(ctx)
		if err != nil {
			return err
		}
		s.conn = &connection{Maintenance: opened}
	}
	s.loadedAt = time.Now()
	s.tables = nil
	for _, t := range s.conn.Tables() {
		s.tables = append(s.tables, &SharedTable{MaintainedTable: t, Name: t.Table().String(), session: s, conn: s.conn})
	}
	return nil
}

// logIn opens a session, unless the server may be a stopped replica.
func (s *Session) logIn(ctx context.Context) (database.Maintenance, error) {
	opened, err := s.open(ctx)
	if err != nil {
		return nil, err
	}
	doubt := database.ReplicaDoubtOf(opened)
	if doubt.Wait != nil {
		opened.Close()
		return nil, doubt.Wait
	}
	if doubt.Warning != nil {
		s.Warn(*doubt.Warning)
	}
	return opened, nil
}

func (s *Session) reopen(ctx context.Context) (ok bool) {
	if !s.isOpen() || s.conn.denied {
		return false
	}
	reopened, err := s.conn.Reopen(ctx)
	if err == nil {
		s.conn.Maintenance = reopened
	}
	return err == nil
}

// inTurn runs call while no other uses the connection.
func (s *Session) inTurn(ctx context.Context, call func(context.Context) error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	callCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(finishGrace, cancel) })
	defer stop()
	return call(callCtx)
}

// SharedTable is a table of a Session. It works only on the connection that has described it, so that a row is deleted
// on the server on which it was listed. Partitions and DropPartition must not be called.
type SharedTable struct {
	database.MaintainedTable
	Name string // as by source.Table.String

	session *Session
	conn    *connection
}

// IsOpen reports whether the table's connection is.
func (t *SharedTable) IsOpen() bool { return !t.conn.closed.Load() }

// Do runs call in a turn of its own. A database.Marker of the table must be used in this way.
func (t *SharedTable) Do(ctx context.Context, call func(context.Context) error) error {
	return t.session.inTurn(ctx, func(ctx context.Context) error {
		if !t.IsOpen() {
			return errReplaced
		}
		err := call(ctx)
		if err == nil || errors.Is(err, database.ErrLockTimeout) {
			return err
		}
		if fault.Is(err, fault.CodeGrantMissing) {
			t.conn.denied = true
		}
		if !t.conn.Survives(err) {
			t.session.close()
		}
		return err
	})
}

// get is Do for a call with a result.
func get[T any](ctx context.Context, t *SharedTable, call func(context.Context) (T, error)) (result T, err error) {
	err = t.Do(ctx, func(ctx context.Context) (err error) {
		result, err = call(ctx)
		return err
	})
	return result, err
}

// Candidates implements database.MaintainedTable.
func (t *SharedTable) Candidates(ctx context.Context, q database.CandidateQuery) (database.CandidatePage, error) {
	return get(ctx, t, func(ctx context.Context) (database.CandidatePage, error) { return t.MaintainedTable.Candidates(ctx, q) })
}

// ReadRows implements database.MaintainedTable.
func (t *SharedTable) ReadRows(ctx context.Context, rows []database.Candidate, columns []string, visit func(int, *source.Row) error) error {
	return t.Do(ctx, func(ctx context.Context) error { return t.MaintainedTable.ReadRows(ctx, rows, columns, visit) })
}

// CheckReadable implements database.MaintainedTable.
func (t *SharedTable) CheckReadable(ctx context.Context, columns []string) (denial error) {
	err := t.Do(ctx, func(ctx context.Context) error {
		denial = t.MaintainedTable.CheckReadable(ctx, columns)
		return nil // no statement has failed
	})
	return errors.Join(err, denial)
}

// ReadRange implements database.MaintainedTable.
func (t *SharedTable) ReadRange(ctx context.Context, r database.ColumnRange, limit int) (rows []database.Candidate, ok bool, err error) {
	err = t.Do(ctx, func(ctx context.Context) (err error) {
		rows, ok, err = t.MaintainedTable.ReadRange(ctx, r, limit)
		return err
	})
	return rows, ok, err
}

// CountUndated implements database.MaintainedTable.
func (t *SharedTable) CountUndated(ctx context.Context, examine int) (database.Undated, error) {
	return get(ctx, t, func(ctx context.Context) (database.Undated, error) {
		return t.MaintainedTable.CountUndated(ctx, examine)
	})
}

// Marker implements database.MaintainedTable.
func (t *SharedTable) Marker(ctx context.Context, assignment string, mapped []string) (database.Marker, error) {
	return get(ctx, t, func(ctx context.Context) (database.Marker, error) {
		return t.MaintainedTable.Marker(ctx, assignment, mapped)
	})
}

// Deleter implements database.MaintainedTable.
func (t *SharedTable) Deleter(ctx context.Context, archive string) (database.Deleter, error) {
	d, err := get(ctx, t, func(ctx context.Context) (database.Deleter, error) { return t.MaintainedTable.Deleter(ctx, archive) })
	return sharedDeleter{table: t, deleter: d}, err
}

type sharedDeleter struct {
	table   *SharedTable
	deleter database.Deleter
}

func (d sharedDeleter) Delete(ctx context.Context, rows []database.Candidate) (int, error) {
	return get(ctx, d.table, func(ctx context.Context) (int, error) { return d.deleter.Delete(ctx, rows) })
}
