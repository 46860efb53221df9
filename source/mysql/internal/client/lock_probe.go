package client

import (
	"context"
	"crypto/tls"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/internal/base/lockguard"
	"github.com/outboxd/outboxd/source/internal/readahead"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Guard ends the session if DDL waits for one of the tables while outboxd is not reading from the session (I10).
func (q *Session) Guard(tables []sqltext.TableName) {
	c := q.client.Clone()
	addr := q.Addr
	connect := func(ctx context.Context) (lockguard.Probe, error) {
		ctx, cancel := context.WithTimeout(ctx, ConnectTimeout)
		defer cancel()
		other, err := c.ConnectTo(ctx, addr)
		if err != nil {
			return nil, err
		}
		if _, err := other.Query(ctx, "SET SESSION lock_wait_timeout = 1"); err != nil {
			other.Disconnect()
			return nil, err
		}
		return lockProbe{session: other, tables: tables}, nil
	}
	q.socket.Guard(connect)
}

// socketOf returns the socket that Client.dial has opened for a new session.
func socketOf(q *Session) *lockguard.Conn {
	conn := q.NetConn()
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	return conn.(*readahead.Conn).Conn.(*lockguard.Conn)
}

// lockProbe implements lockguard.Probe. Listing the sessions that wait takes privileges that outboxd does not ask for,
// so it reads each table instead. The read waits behind DDL, as the application's inserts do.
type lockProbe struct {
	session *Session
	tables  []sqltext.TableName
}

func (p lockProbe) Blocks(ctx context.Context) (bool, error) {
	for _, t := range p.tables {
		queryCtx, cancel := context.WithTimeout(ctx, ConnectTimeout)
		err := p.session.TouchTable(queryCtx, t)
		cancel()
		switch {
		case ErrorCode(err) == mysql.ER_LOCK_WAIT_TIMEOUT:
			return true, nil
		case IsMissingTable(err), IsSelectDenied(err): // a dropped or unreadable table must not hide the others
		case err != nil:
			return false, err
		}
	}
	return false, nil
}

func (p lockProbe) Close() { p.session.Disconnect() }
