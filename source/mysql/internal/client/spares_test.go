package client

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/packet"

	"github.com/outboxd/outboxd/internal/base/lockguard"
)

// pipedSession is a session as Connect returns it. Its server refuses statements with the word "refused".
type pipedSession struct {
	*Session
	server net.Conn
	quit   atomic.Bool // the server has received COM_QUIT
}

func newPipedSession(t *testing.T, c *Client) *pipedSession {
	ours, theirs := net.Pipe()
	t.Cleanup(func() { _ = theirs.Close() })
	socket := lockguard.New(ours)
	conn := &client.Conn{Conn: packet.NewConn(socket)}
	p := &pipedSession{
		Session: &Session{Conn: conn, client: c, Addr: "db:3306", socket: socket, loggedInAt: time.Now(), reusable: true},
		server:  theirs,
	}
	go func() {
		for server := packet.NewConn(theirs); ; server.ResetSequence() {
			command, err := server.ReadPacket()
			switch {
			case err != nil:
				return
			case command[0] == mysql.COM_QUIT:
				p.quit.Store(true)
			case strings.Contains(string(command), "refused"):
				_ = server.WritePacket([]byte{0, 0, 0, 0, mysql.ERR_HEADER, 1, 4, 'n', 'o'})
			default:
				_ = server.WritePacket([]byte{0, 0, 0, 0, mysql.OK_HEADER, 0, 0})
			}
		}
	}()
	return p
}

func TestOnlySessionAsGoodAsNewIsReused(t *testing.T) {
	t.Parallel()
	type step = func(*pipedSession)
	query := func(statement string) step {
		return func(p *pipedSession) { _, _ = p.Query(context.Background(), statement) }
	}
	nothing := func(*pipedSession) {}
	for name, c := range map[string]struct {
		before, after step // Disconnect
		reused        bool
	}{
		"a read":            {query("SELECT 1"), nothing, true},
		"two disconnects":   {nothing, func(p *pipedSession) { p.Disconnect() }, true},
		"a setting":         {query("SET lock_wait_timeout = 1"), nothing, false},
		"a transaction":     {query("START TRANSACTION"), nothing, false},
		"a user lock":       {query("SELECT GET_LOCK('a', 0)"), nothing, false},
		"an error":          {query("SELECT refused"), nothing, false},
		"a limited user":    {func(p *pipedSession) { p.client.spares.limited.Store(true) }, nothing, false},
		"a long use":        {func(*pipedSession) { time.Sleep(MaxSpareAge) }, nothing, false},
		"a long wait":       {nothing, func(*pipedSession) { time.Sleep(MaxSpareAge) }, false},
		"the server closes": {nothing, func(p *pipedSession) { _ = p.server.Close() }, false},
		"another address":   {nothing, func(p *pipedSession) { p.client.Pinned = "other:3306" }, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				owner := &Client{spares: new(spares)}
				defer owner.ReuseSessions()()
				p := newPipedSession(t, owner)
				c.before(p)
				p.Disconnect()
				c.after(p)
				synctest.Wait()

				q := owner.spares.take(t.Context(), owner.Pinned)
				if reused := q != nil; reused != c.reused {
					t.Fatalf("reused: %t", reused)
				}
				if q == nil {
					return
				}
				if _, err := q.Query(t.Context(), "SELECT 2"); err != nil {
					t.Errorf("the next query: %v", err)
				}
				if owner.spares.take(t.Context(), "") != nil {
					t.Error("the session was handed out twice")
				}
			})
		})
	}
}

func TestLastStopEndsSpareSessions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &Client{spares: new(spares)}
		outer, inner := c.ReuseSessions(), c.ReuseSessions()
		idle, late := newPipedSession(t, c), newPipedSession(t, c)
		idle.Disconnect()
		var logins atomic.Int64
		c.spares.fill(idle.Addr, 3, func(context.Context) *Session {
			logins.Add(1)
			time.Sleep(time.Second)
			return late.Session
		})

		inner()
		inner()
		synctest.Wait()
		if idle.quit.Load() {
			t.Error("the idle session ended before the last stop")
		}
		outer()
		synctest.Wait()
		if !idle.quit.Load() {
			t.Error("the idle session is still open")
		}
		time.Sleep(2 * time.Second)
		if !late.quit.Load() {
			t.Error("the login in progress has left a session open")
		}
		if n := logins.Load(); n != 1 {
			t.Errorf("%d logins, want only the one that had begun", n)
		}
	})
}

func TestConnectWaitsForPreparedSession(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &Client{spares: new(spares)}
		defer c.ReuseSessions()()
		prepared := newPipedSession(t, c)
		results := make(chan *Session, 2)
		results <- nil // the first login fails
		results <- prepared.Session
		c.spares.fill(prepared.Addr, 2, func(context.Context) *Session {
			time.Sleep(time.Second)
			return <-results
		})

		clone := c.Clone()
		q, err := clone.Connect(t.Context())
		if q != prepared.Session {
			t.Fatalf("got another session, and error %v", err)
		}
		if q.Server() != &clone.Server {
			t.Error("the session belongs to the client that prepared it")
		}
		if _, err := q.Query(t.Context(), "SELECT 1"); err != nil {
			t.Error(err)
		}
	})
}
