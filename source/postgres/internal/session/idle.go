package session

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
)

// idleQueryTimeout limits the queries that decide whether a session is kept or reused. A new connection is the better
// choice after that.
const idleQueryTimeout = time.Second

// Idle keeps one SQL session between the calls that borrow it. It does so only while some caller has asked for that
// with Keep, so a source has nothing to close. It is safe for concurrent use, and a nil Idle keeps nothing.
type Idle struct {
	mu      sync.Mutex
	keepers int
	conn    *pgx.Conn
}

// Keep makes i keep a session until stop is called. The last stop closes it. stop may be called more than once.
func (i *Idle) Keep() (stop func()) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.keepers++
	return sync.OnceFunc(func() {
		i.mu.Lock()
		defer i.mu.Unlock()
		i.keepers--
		if i.keepers == 0 && i.conn != nil {
			client.Close(i.conn)
			i.conn = nil
		}
	})
}

// take removes and returns the kept session, or nil.
func (i *Idle) take() *pgx.Conn {
	if i == nil {
		return nil
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	conn := i.conn
	i.conn = nil
	return conn
}

func (i *Idle) hasRoom() bool {
	if i == nil {
		return false
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.keepers > 0 && i.conn == nil
}

// put keeps conn if there is room, and otherwise closes it.
func (i *Idle) put(conn *pgx.Conn) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.keepers == 0 || i.conn != nil {
		client.Close(conn)
		return
	}
	i.conn = conn
}

// Borrow is Connect for a caller that leaves nothing behind in its session, such as a setting or a lock. The session
// may be one that an earlier caller has closed.
func (d Dialer) Borrow(ctx context.Context) (*catalog.Conn, error) {
	if conn := d.takeIdle(ctx); conn != nil {
		return d.lend(conn, func() bool { return true }), nil
	}
	conn, err := d.Client.Connect(ctx, nil)
	if err != nil {
		return nil, err
	}
	return d.lend(conn, func() bool { return hasNoConnectionLimit(conn) }), nil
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
	client.Close(db.Conn)
	db, err = d.Connect(ctx, nil)
	if err != nil {
		repl.Close()
		return Conns{}, err
	}
	return Conns{db, repl}, nil
}

// takeIdle returns the kept session if it still works, and otherwise nil.
func (d Dialer) takeIdle(ctx context.Context) *pgx.Conn {
	conn := d.Idle.take()
	if conn == nil {
		return nil
	}
	pinned := d.Client.PinnedAddr
	if pinned == "" || pinned == conn.PgConn().Conn().RemoteAddr().String() {
		ctx, cancel := context.WithTimeout(ctx, idleQueryTimeout)
		defer cancel()
		// A session outlives its role, which a rotation of the credentials may have dropped. This fails then.
		if _, err := conn.Exec(ctx, "SELECT current_user"); err == nil {
			return conn
		}
	}
	client.Close(conn)
	return nil
}

// lend returns a Conn whose Close offers the session to d.Idle.
func (d Dialer) lend(conn *pgx.Conn, mayKeep func() bool) *catalog.Conn {
	db := catalog.NewConn(conn, d.Objects)
	db.Release = sync.OnceFunc(func() {
		pg := conn.PgConn()
		const outsideTransaction = 'I'
		isReady := !pg.IsClosed() && !pg.IsBusy() && pg.TxStatus() == outsideTransaction
		if isReady && d.Idle.hasRoom() && mayKeep() {
			d.Idle.put(conn)
		} else {
			client.Close(conn)
		}
	})
	return db
}

// hasNoConnectionLimit reports whether both the role and the database allow any number of sessions. Under a limit, a
// kept session could take the place of one that this or another instance needs.
func hasNoConnectionLimit(conn *pgx.Conn) (unlimited bool) {
	ctx, cancel := context.WithTimeout(context.Background(), idleQueryTimeout)
	defer cancel()
	const query = `SELECT rolconnlimit < 0 AND datconnlimit < 0
		FROM pg_roles, pg_database WHERE rolname = session_user AND datname = current_database()`
	err := conn.QueryRow(ctx, query, pgx.QueryExecModeExec).Scan(&unlimited)
	return err == nil && unlimited
}
