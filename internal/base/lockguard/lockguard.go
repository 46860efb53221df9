// Package lockguard ends a database session that blocks other sessions while outboxd is not reading from it (I10).
//
// A transaction that has read a table keeps a lock on it. DDL waits for that lock, and every later statement on the
// table waits behind the DDL, including the application's inserts. That is acceptable while rows are being read. But
// the transaction may also sit idle because outboxd is paused, or waits for Kafka, or for another of its sessions that
// has itself queued behind the DDL. The server cannot see that deadlock, because part of the cycle is in our process.
//
// The guard therefore works on the socket, where it need not know what outboxd is waiting for. While nothing reads the
// socket, it asks the server whether anyone is blocked, and if so closes the socket. An idle transaction that blocks
// nobody is kept for any length of time.
package lockguard

import (
	"context"
	"errors"
	"io"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/outboxd/outboxd/internal/base/retry"
)

const (
	pollInterval = 500 * time.Millisecond
	// idleLimit is how long a session may go unread before it gives way.
	idleLimit = 2 * time.Second
	// unknownLimit is how long an idle session is kept while the server cannot be asked whether it blocks anyone. The
	// reason may be that blocked inserts have taken all connections.
	unknownLimit = 30 * time.Second
)

// ErrGaveWay is the error of every read and write after the guard has closed the connection. It is transient.
var ErrGaveWay = errors.New("outboxd ended its transaction to release a lock that another session, such as a migration, was waiting for")

// Probe is a second session on the server of the guarded one.
type Probe interface {
	// Blocks reports whether the guarded session makes another one wait. It must return in a limited time.
	Blocks(context.Context) (bool, error)
	Close()
}

// Conn is the socket of a session, below any TLS. Until Guard is called, it only passes calls on.
type Conn struct {
	// The guard refers only to socket, so a Conn that its user has abandoned can be collected.
	*socket
}

type socket struct {
	net.Conn
	reads   atomic.Uint64 // counts both the start and the end of each Read, so it is odd during one
	gaveWay atomic.Bool
	// readsAhead means that reads counts the calls of the reader from Watch, and not those of the socket.
	readsAhead atomic.Bool

	mu        sync.Mutex
	stopGuard func() // nil without a guard
}

// New wraps a socket.
func New(conn net.Conn) *Conn { return &Conn{&socket{Conn: conn}} }

func (s *socket) Read(b []byte) (int, error) {
	if !s.readsAhead.Load() {
		s.reads.Add(1)
		defer s.reads.Add(1)
	}
	n, err := s.Conn.Read(b)
	return n, s.Explain(err)
}

// Watch is for a driver that reads ahead of its user, and so may wait on the socket of an idle session. r is the reader
// of what it has read. The session then counts as being read only while the result is.
func (c *Conn) Watch(r io.Reader) io.Reader {
	c.readsAhead.Store(true)
	return watchedReader{r, &c.reads}
}

type watchedReader struct {
	io.Reader
	reads *atomic.Uint64
}

func (r watchedReader) Read(b []byte) (int, error) {
	r.reads.Add(1)
	defer r.reads.Add(1)
	return r.Reader.Read(b)
}

func (s *socket) Write(b []byte) (int, error) {
	n, err := s.Conn.Write(b)
	return n, s.Explain(err)
}

// Close closes the socket and stops the guard.
func (s *socket) Close() error {
	err := s.Conn.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopGuard != nil {
		s.stopGuard()
	}
	return err
}

// Explain replaces an error with ErrGaveWay if the guard has closed the connection.
func (s *socket) Explain(err error) error {
	if err != nil && s.gaveWay.Load() {
		return ErrGaveWay
	}
	return err
}

// Guard watches the session until it is closed. It calls connect on another goroutine, and only while the session is
// idle. Call it at most once.
func (c *Conn) Guard(connect func(context.Context) (Probe, error)) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	s := c.socket
	running.Go(func() {
		g := guard{conn: s, connect: connect}
		if g.awaitBlocking(ctx) {
			s.gaveWay.Store(true)
			_ = s.Conn.Close()
		}
		g.closeProbe()
	})

	// A source has no Close, so an embedded connector that stops during a snapshot abandons its session. The guard
	// must not keep that open.
	runtime.AddCleanup(c, func(s *socket) { go s.Close() }, s) //nolint:errcheck // nobody is left to tell

	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopGuard = func() {
		cancel()
		running.Wait()
	}
}

// guard is the state of the goroutine that watches a Conn.
type guard struct {
	conn    *socket
	connect func(context.Context) (Probe, error)
	probe   Probe // stays open while the session is idle, because a blocked application may use up the connections
}

// awaitBlocking returns true when the session must give way, or false when ctx ends.
func (g *guard) awaitBlocking(ctx context.Context) bool {
	reads := g.conn.reads.Load()
	activeAt := time.Now()
	harmlessAt := activeAt // when the session was last known to be active, or to block nobody
	for retry.Sleep(ctx, pollInterval) == nil {
		if now := g.conn.reads.Load(); now != reads || now%2 == 1 {
			reads = now
			activeAt = time.Now()
			harmlessAt = activeAt
			g.closeProbe()
			continue
		}
		if time.Since(activeAt) < idleLimit {
			continue
		}

		blocks, err := g.blocks(ctx)
		switch {
		case ctx.Err() != nil || g.conn.reads.Load() != reads: // the answer is out of date
		case blocks:
			return true
		case err == nil:
			harmlessAt = time.Now()
		case time.Since(harmlessAt) >= unknownLimit:
			return true
		}
	}
	return false
}

func (g *guard) blocks(ctx context.Context) (bool, error) {
	if g.probe == nil {
		probe, err := g.connect(ctx)
		if err != nil {
			return false, err
		}
		g.probe = probe
	}
	blocks, err := g.probe.Blocks(ctx)
	if err != nil {
		g.closeProbe()
	}
	return blocks, err
}

func (g *guard) closeProbe() {
	if g.probe != nil {
		g.probe.Close()
		g.probe = nil
	}
}
