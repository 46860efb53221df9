package mysql

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
)

// lease is a session that holds a user lock (GET_LOCK). One goroutine owns its
// connection: it watches for the server's end of it and asks every leasePing.
// The server ends the session of a frozen holder by itself (wait_timeout).
type lease struct {
	session *Session
	server  string       // its identity
	galera  bool         // it is a Galera node
	writes  atomic.Bool  // it has taken writes
	trust   atomic.Int64 // when the last answered question was sent, on the clock of epoch
	epoch   time.Time    // carries the monotonic clock
	done    chan struct{}
	cancel  context.CancelFunc
	ended   sync.WaitGroup
}

// lockName is server-wide, so it names the database as well; 64 characters at most.
func (s *Source) lockName() string {
	h := fnv.New32a()
	h.Write([]byte(s.endpoint.database))
	return fmt.Sprintf("outboxd:%s:%08x", s.cfg.Name, h.Sum32())
}

// Acquire implements source.Source. It polls with a timeout of 0, so that a
// standby holds nothing on the server.
func (s *Source) Acquire(ctx context.Context, waiting func(holder string)) (source.Lease, error) {
	s.held, s.lease = "", nil
	q, err := s.Connect(ctx)
	if err != nil {
		return nil, err
	}
	held := false
	defer func() {
		if !held {
			s.held = ""
			q.Disconnect()
		}
	}()
	s.held = q.addr
	if err := s.examine(ctx, q); err != nil {
		return nil, err
	}
	if _, err := q.Query(ctx, leaseSettings); err != nil {
		return nil, fmt.Errorf("set the lease's idle timeout: %w", err)
	}
	var seen string
	for {
		holder, sent, err := s.tryLock(ctx, q)
		if err != nil {
			return nil, fmt.Errorf("try the lease: %w", err)
		}
		if holder == "" {
			held = true
			s.held, s.lease = q.addr, newLease(q, &s.server, sent)
			return s.lease, nil
		}
		s.dropView()
		if holder != seen && waiting != nil {
			seen = holder
			waiting(holder)
		}
		select {
		case <-time.After(standbyPoll - rand.N(standbyPoll/4)): // instances that backed off together must not collide again
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// tryLock takes the lock and returns when it was requested, or names its holder. In a multi-primary cluster each
// instance locks its own node and then checks the others, so of two that race, at least one backs off.
func (s *Source) tryLock(ctx context.Context, q *Session) (holder string, sent time.Time, err error) {
	// A standby must not lock its node even briefly: the active instance would see that and step down.
	if holder = s.holderElsewhere(ctx); holder == "" {
		sent = time.Now()
		got, err := q.queryPromptly(ctx, "SELECT GET_LOCK(?, 0)", s.lockName())
		if err != nil {
			return "", sent, err
		}
		if got != "1" {
			id, err := q.queryPromptly(ctx, "SELECT IS_USED_LOCK(?)", s.lockName())
			return "connection " + id, sent, err
		}
		if holder = s.holderElsewhere(ctx); holder == "" {
			return "", sent, ctx.Err()
		}
	}
	_, err = q.queryPromptly(ctx, "SELECT RELEASE_LOCK(?)", s.lockName()) // also keeps a standby's session alive
	return holder, sent, err
}

// queryPromptly is value for a server that may be gone: a host that died never answers.
func (q *Session) queryPromptly(ctx context.Context, statement string, args ...any) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, leaseTrust-leasePing)
	defer cancel()
	return q.QueryValue(ctx, statement, args...)
}

func newLease(q *Session, server *Server, sent time.Time) *lease {
	ctx, cancel := context.WithCancel(context.Background())
	l := &lease{session: q, server: server.identity, galera: server.cluster.GaleraUUID != "", epoch: sent, done: make(chan struct{}), cancel: cancel}
	l.writes.Store(!server.readOnly)
	l.ended.Go(func() {
		defer close(l.done)
		l.keep(ctx)
	})
	return l
}

// keep returns when the lease can't be vouched for any more.
func (l *lease) keep(ctx context.Context) {
	defer l.session.Disconnect()
	for {
		if !l.listen(ctx) {
			return
		}
		sent := time.Now()
		ask, cancel := context.WithTimeout(ctx, leaseTrust-leasePing)
		readOnly, err := l.session.IsReadOnly(ask)
		if err == nil && l.galera {
			_, err = l.session.Cluster(ask)
		}
		cancel()
		if errors.Is(err, ErrNotReady) {
			l.session.source.log.Warn("giving up the lease", zap.Error(err))
		}
		if err != nil {
			return
		}
		if l.demoted(readOnly) {
			l.session.source.log.Warn("giving up the lease", zap.Error(errDemoted))
			return
		}
		l.trust.Store(int64(sent.Sub(l.epoch)))
	}
}

// listen waits for the next question. A server that has something to say
// between questions says goodbye, so any byte, and any end, is the end.
func (l *lease) listen(ctx context.Context) bool {
	conn := l.session.Conn.Conn.Conn
	_ = conn.SetReadDeadline(time.Now().Add(leasePing))
	stop := context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	_, err := conn.Read(make([]byte, 1))
	var timeout net.Error
	return ctx.Err() == nil && errors.As(err, &timeout) && timeout.Timeout()
}

// vouched gives what tells whether the lease that is held now still holds.
func (s *Source) vouched() func() bool {
	l := s.lease
	return func() bool { return l != nil && l.Valid() }
}

// errDemoted says that the lease is to be taken on another server.
var errDemoted = errors.New("the server took writes and is read_only now: it is no primary any more")

// demoted reports whether the server has become read-only while the lease was held. One that always was is a replica by decision.
func (l *lease) demoted(readOnly bool) bool {
	if !readOnly {
		l.writes.Store(true)
	}
	return readOnly && l.writes.Load()
}

// checkLease ends the lease when the address it was taken at leads to another server now, or that one is no primary any more.
func (s *Source) checkLease() error {
	if s.lease == nil {
		return nil
	}
	err := s.server.RequireLogging()
	switch {
	case s.server.identity != s.lease.server:
		err = fmt.Errorf("%s leads to another server (%s) than the one the lease was taken on (%s)", s.held, s.server.identity, s.lease.server)
	case s.lease.demoted(s.server.readOnly):
		err = errDemoted
	}
	if err != nil {
		s.lease.cancel()
	}
	return err
}

// Done implements source.Lease.
func (l *lease) Done() <-chan struct{} { return l.done }

// Valid compares on the monotonic clock, from the sending of the last answered
// question: a process that wakes from a freeze may find an old answer waiting.
func (l *lease) Valid() bool {
	select {
	case <-l.done:
		return false
	default:
		return time.Since(l.epoch)-time.Duration(l.trust.Load()) < leaseTrust
	}
}

// Release implements source.Lease.
func (l *lease) Release(ctx context.Context) error {
	l.cancel()
	select {
	case <-l.done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("release lease: %w", context.Cause(ctx))
	}
}
