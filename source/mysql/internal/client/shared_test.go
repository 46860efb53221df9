package client

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source/login"
)

// lendSharedSession returns a client, and its shared session, which is in use.
func lendSharedSession(t *testing.T) (*Client, *pipedSession) {
	c := &Client{spares: new(spares), kept: new(login.Kept)}
	t.Cleanup(c.KeepSession())
	p := newPipedSession(t, c)
	p.Share()
	return c, p
}

// A server that is slow to answer must not also get more logins.
func TestSharedSessionIsAwaitedDuringASlowStatement(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, p := lendSharedSession(t)
		time.AfterFunc(900*time.Millisecond, p.Disconnect)
		q := c.borrow(t.Context())
		if q == nil {
			t.Fatal("got no session")
		}
		q.Disconnect()
	})
}

func TestSharedSessionIsNotAwaitedIfItWillNotReturn(t *testing.T) {
	t.Parallel()
	for name, use := range map[string]func(*pipedSession){
		"a long step":   func(p *pipedSession) { p.Unshare() },
		"a listing":     func(p *pipedSession) { _ = p.QueryRows(context.Background(), "SELECT refused", nil) },
		"a transaction": func(p *pipedSession) { _, _ = p.Query(context.Background(), "START TRANSACTION") },
	} {
		synctest.Test(t, func(t *testing.T) {
			c, p := lendSharedSession(t)
			defer p.Disconnect()
			use(p)
			began := time.Now()
			expect.Equal(t, name+": the borrowed session", c.borrow(t.Context()), nil)
			expect.Equal(t, name+": the wait", time.Since(began), 0)
		})
	}
}
