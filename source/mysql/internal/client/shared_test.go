package client

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/contract/login"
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

func TestSharedSessionIsNotAwaitedOnceItListsRows(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, p := lendSharedSession(t)
		defer p.Disconnect()
		_ = p.QueryRows(t.Context(), "SELECT refused", nil)
		began := time.Now()
		expect.Equal(t, "the borrowed session", c.borrow(t.Context()), nil)
		expect.Equal(t, "the wait", time.Since(began), 0)
	})
}
