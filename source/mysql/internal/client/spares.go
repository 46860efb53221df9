package client

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// MaxSpareAge is how long after its login a session may be handed to another caller. A session shows some things as
	// they were at the login: the user's global privileges, the server's defaults, and the server that the address led
	// to. The limit is far below the interval at which a stream's monitor looks at the address again.
	MaxSpareAge = 5 * time.Second

	// minConnectionsForSpares is the lowest max_user_connections at which sessions are kept. Below it, an idle one could
	// take the place that a standby or a command needs.
	minConnectionsForSpares = 10
)

// ReuseSessions makes Disconnect keep a session for the next Connect, of c or a clone, which saves the five or more
// round trips of a login. That lasts until every caller has called its stop, and the last of them ends the idle
// sessions. stop may be called repeatedly.
//
// A session is kept only while it is as good as new: it has run nothing but reads, and none of them has failed.
func (c *Client) ReuseSessions() (stop func()) {
	c.spares.enter()
	return sync.OnceFunc(c.spares.leave)
}

// PrepareSessions logs in to q's address in the background, until there are n sessions for the next calls of Connect.
// It does nothing outside ReuseSessions. A failure is not reported, because Connect then logs in itself.
func (q *Session) PrepareSessions(n int) {
	c, addr := q.client.Clone(), q.Addr
	c.spares.fill(addr, n, func(wanted context.Context) *Session {
		// A login that has begun is completed. The server blocks a host that breaks off too many.
		prepared, err := c.connectInTurn(wanted, context.WithoutCancel(wanted), addr)
		if err != nil {
			return nil
		}
		prepared.reusable = true
		return prepared
	})
}

// spares has the idle sessions of a Client and its clones. It is safe for concurrent use.
type spares struct {
	limited atomic.Bool // the user may open only a few connections

	mu    sync.Mutex
	users int      // the calls of ReuseSessions that have not been stopped
	list  []*spare // those that have logged in come first
}

// spare is an idle session, or a login in progress. Its goroutine watches the connection, so that a session which the
// server has closed is not handed out.
type spare struct {
	addr     string
	loggedIn atomic.Bool
	cancel   context.CancelFunc // gives up a login that has not begun
	wake     context.CancelFunc // ends the watch
	result   chan *Session      // receives the session after wake, or nil if there is none
}

func (s *spares) enter() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.users++
}

func (s *spares) leave() {
	var unused []*spare
	s.mu.Lock()
	s.users--
	if s.users == 0 {
		unused, s.list = s.list, nil
	}
	s.mu.Unlock()
	for _, e := range unused {
		e.discard()
	}
}

// accepts reports whether sessions are wanted. s.mu must be held.
func (s *spares) accepts() bool { return s.users > 0 && !s.limited.Load() }

// put takes over q's connection, or returns false.
func (s *spares) put(q Session) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.accepts() || q.untilTooOld() <= 0 {
		return false
	}
	e := s.start(q.Addr, func(context.Context) *Session { return &q })
	e.loggedIn.Store(true)
	s.list = slices.Insert(s.list, 0, e)
	return true
}

// fill starts logins until the list has n entries.
func (s *spares) fill(addr string, n int, logIn func(context.Context) *Session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// The logins of a process take turns. Each of these waits for the one before, so they finish in the list's order.
	var previous chan struct{}
	for s.accepts() && len(s.list) < n {
		before, done := previous, make(chan struct{})
		previous = done
		s.list = append(s.list, s.start(addr, func(ctx context.Context) *Session {
			defer close(done)
			if before != nil {
				<-before
			}
			if ctx.Err() != nil {
				return nil
			}
			return logIn(ctx)
		}))
	}
}

// start returns a spare for the session that open returns.
func (s *spares) start(addr string, open func(context.Context) *Session) *spare {
	wanted, cancel := context.WithCancel(context.Background())
	idle, wake := context.WithCancel(wanted)
	e := &spare{addr: addr, cancel: cancel, wake: wake, result: make(chan *Session, 1)}
	go func() {
		defer cancel()
		q := open(wanted)
		e.loggedIn.Store(true)
		if q != nil && (!q.Watch(idle, q.untilTooOld()) || q.untilTooOld() <= 0) {
			q.quit()
			q = nil
		}
		s.removeFirst(func(other *spare) bool { return other == e })
		e.result <- q
	}()
	return e
}

// take returns a session on addr, or on any address if addr is "". It waits for a login in progress, which will finish
// sooner than a new one. The result is nil if there is no session, or if ctx has ended.
func (s *spares) take(ctx context.Context, addr string) *Session {
	for ctx.Err() == nil {
		e := s.removeFirst(func(e *spare) bool { return addr == "" || e.addr == addr })
		if e == nil {
			break
		}
		e.wake()
		select {
		case q := <-e.result:
			if q != nil {
				return q
			}
		case <-ctx.Done():
			e.discard()
		}
	}
	return nil
}

func (s *spares) removeFirst(matches func(*spare) bool) *spare {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.IndexFunc(s.list, matches)
	if i < 0 {
		return nil
	}
	e := s.list[i]
	s.list = slices.Delete(s.list, i, i+1)
	return e
}

// discard ends a spare that is no longer in the list. An idle session has ended when it returns, so a process may then
// exit without the server logging an aborted connection. It does not wait for a login, which the server could delay.
func (e *spare) discard() {
	e.cancel()
	quit := func() {
		if q := <-e.result; q != nil {
			q.quit()
		}
	}
	if e.loggedIn.Load() {
		quit()
	} else {
		go quit()
	}
}

func (q *Session) untilTooOld() time.Duration { return MaxSpareAge - time.Since(q.loggedInAt) }
