package session

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
)

// reuseTimeout limits the wait for the kept session, and its test. A new connection is the better choice after that.
const reuseTimeout = time.Second

// keptSession is the login.Session of a Dialer.
type keptSession struct {
	conn   *pgx.Conn
	server string // as in client.Session
}

func (s *keptSession) Close() { client.Close(s.conn) }

// Borrow is Connect for a brief caller that leaves nothing behind in its session, such as a setting or a lock. The
// session may be one that an earlier caller has closed.
func (d Dialer) Borrow(ctx context.Context) (*catalog.Conn, error) {
	if db := d.BorrowUntested(ctx); db != nil {
		testing, cancel := context.WithTimeout(ctx, reuseTimeout)
		defer cancel()
		// A session outlives its role, which a rotation of the credentials may have dropped. This fails then.
		if _, err := db.Conn.Exec(testing, "SELECT current_user"); err == nil {
			return db, nil
		}
		db.Discard()
	}
	db, err := d.Connect(ctx, nil)
	if err == nil && d.Kept.IsWanted() && hasNoConnectionLimit(ctx, db) {
		d.Share(db)
	}
	return db, err
}

// BorrowUntested returns the kept session, which may no longer work, or nil.
func (d Dialer) BorrowUntested(ctx context.Context) *catalog.Conn {
	s, ok := d.Kept.Borrow(ctx, reuseTimeout).(*keptSession)
	if !ok {
		return nil
	}
	db := catalog.NewConn(s.conn, d.Objects)
	d.returnAtClose(db, s)
	if pinned := d.Client.PinnedAddr; pinned != "" && pinned != db.PgConn().Conn().RemoteAddr().String() {
		db.Discard()
		return nil
	}
	return db
}

// Share makes a result of Connect the session that later callers borrow, once it is closed.
func (d Dialer) Share(db *catalog.Conn) {
	s := &keptSession{conn: db.Conn, server: client.SessionOf(db.PgConn()).Server}
	d.Kept.Adopt(s, time.Now())
	d.returnAtClose(db, s)
}

func (d Dialer) returnAtClose(db *catalog.Conn, s *keptSession) {
	db.Release = sync.OnceFunc(func() {
		pg := db.PgConn()
		const outsideTransaction = 'I'
		isReady := !pg.IsClosed() && !pg.IsBusy() && pg.TxStatus() == outsideTransaction
		if !d.Kept.Return(s, isReady) {
			s.Close()
		}
	})
}

// BorrowBoth is ConnectBoth with the SQL session of Borrow.
func (d Dialer) BorrowBoth(ctx context.Context) (Conns, error) {
	db, err := d.Borrow(ctx)
	if err != nil {
		return Conns{}, err
	}
	repl, err := d.ConnectReplication(ctx)
	if err != nil {
		db.Close()
		return Conns{}, err
	}
	if s := client.SessionOf(db.PgConn()); s.Server == repl.Session().Server && s.User == repl.Session().User {
		return Conns{db, repl}, nil
	}

	// Since the session was opened, the credentials have changed or the address has moved to another server. What the
	// old server says of the slot and the tables would prove nothing about the stream.
	db.Discard()
	db, err = d.Connect(ctx, nil)
	if err != nil {
		repl.Close()
		return Conns{}, err
	}
	return Conns{db, repl}, nil
}

// ConnectionLimit implements database.Checker.
func (d *Dialer) ConnectionLimit(ctx context.Context) (database.ConnectionLimit, error) {
	db, err := d.Borrow(ctx)
	if err != nil {
		return database.ConnectionLimit{}, err
	}
	defer db.Close()
	return db.ReadConnectionLimit(ctx)
}

// hasNoConnectionLimit reports whether both the role and the database allow any number of sessions. Under a limit, a
// kept session could take the place of one that this or another instance needs.
func hasNoConnectionLimit(ctx context.Context, db *catalog.Conn) bool {
	limit, err := db.ReadConnectionLimit(ctx)
	return err == nil && limit.Allowed == 0
}
