package client

import (
	"context"
	"time"
)

// KeepSession keeps the shared session open until stop is called, unless the user may open only a few. The caller must
// log in regularly, because a session shows some things as they were at its login.
func (c *Client) KeepSession() (stop func()) {
	if c.spares.limited.Load() {
		return func() {}
	}
	return c.kept.Keep()
}

// sharedSession is the login.Session of a Client.
type sharedSession struct{ asNew Session }

func (s *sharedSession) Close() { s.asNew.quit() }

// Share offers a result of ConnectAnew to later calls of Connect, if it is as good as new when it is disconnected.
func (q *Session) Share() {
	q.shared = new(sharedSession)
	q.shared.asNew = *q
	q.client.kept.Adopt(q.shared, q.loggedInAt)
}

// Unshare keeps other callers from waiting for the session. Call it before a step that connects too.
func (q *Session) Unshare() { q.client.kept.Return(q.shared, false) }

// useUp makes the session unfit for other callers.
func (q *Session) useUp() {
	q.reusable = false
	q.Unshare()
}

// borrowPatience outlasts a slow statement. It is limited, because the borrower may never return the session.
const borrowPatience = time.Second

// borrow returns the shared session, or nil.
func (c *Client) borrow(ctx context.Context) *Session {
	s, ok := c.kept.Borrow(ctx, borrowPatience).(*sharedSession)
	if !ok {
		return nil
	}
	q := s.asNew
	q.client = c
	if (c.Pinned != "" && c.Pinned != q.Addr) || !q.Watch(ctx, time.Millisecond) { // the server may have closed it
		q.reusable = false
		q.Disconnect()
		return nil
	}
	return &q
}
