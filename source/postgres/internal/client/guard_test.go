package client

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/outboxd/outboxd/internal/base/lockguard"
	"github.com/outboxd/outboxd/internal/base/require"
)

// starvedConn returns from a write only after the response has arrived, as in a process that is short of CPU.
type starvedConn struct{ net.Conn }

func (c starvedConn) Write(b []byte) (int, error) {
	defer time.Sleep(time.Second)
	return c.Conn.Write(b)
}

// serveSlowly accepts a session, and answers each query after a delay.
func serveSlowly(conn net.Conn, delay time.Duration) {
	backend := pgproto3.NewBackend(conn, conn)
	_, err := backend.ReceiveStartupMessage()
	backend.Send(&pgproto3.AuthenticationOk{})
	for err == nil {
		backend.Send(&pgproto3.ReadyForQuery{TxStatus: 'T'})
		_ = backend.Flush()
		if _, err = backend.Receive(); err == nil {
			time.Sleep(delay)
		}
	}
}

type blockingProbe struct{}

func (blockingProbe) Blocks(context.Context) (bool, error) { return true, nil }
func (blockingProbe) Close()                               {}

// After a slow write, pgx leaves a read of its own waiting on the socket. That must not hide that the session is idle.
func TestIdleSessionGivesWayAfterASlowWrite(t *testing.T) {
	for _, queryTime := range []time.Duration{0, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			defer near.Close()
			go serveSlowly(far, queryTime)
			c := Client{URL: "postgres://user@127.0.0.1/shop?sslmode=disable"}
			cfg, err := c.config(nil)
			require.NoError(t, "configure", err)
			cfg.ValidateConnect = nil
			cfg.DialFunc = func(context.Context, string, string) (net.Conn, error) { return starvedConn{near}, nil }
			conn, err := c.open(t.Context(), cfg)
			require.NoError(t, "connect", err)
			defer conn.PgConn().Conn().Close()

			Guard(conn.PgConn(), func(context.Context) (lockguard.Probe, error) { return blockingProbe{}, nil })
			require.NoError(t, "a query keeps its lock", conn.PgConn().Exec(t.Context(), "SELECT").Close())
			time.Sleep(time.Minute)
			if _, err := conn.PgConn().Conn().Write([]byte{0}); !errors.Is(err, lockguard.ErrGaveWay) {
				t.Errorf("an idle session that blocks another: %v, want ErrGaveWay", err)
			}
		})
	}
}
