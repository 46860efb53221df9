// Package lease elects the one active instance of a connector, using a lock that belongs to a
// database session: an advisory lock in PostgreSQL, GET_LOCK in MySQL.
//
// The holder sends a heartbeat every HeartbeatInterval and trusts the lease for Validity after it
// sent the last successful one. The server ends a session that has been idle for IdleTimeout
// (idle_session_timeout, wait_timeout), which frees the lock of a frozen process. Validity is shorter
// than IdleTimeout, so the old holder stops publishing before another instance can take over. In MySQL
// nothing else prevents two readers, because any number of clients may read the binlog.
//
// A standby tries the lock, and learns who holds it. A [Watcher] then looks out for the lock in a cheaper way, twice a
// second, and the next attempt follows when it is free or after 30 s. Any other session tries about once a second.
//
// The lease proves only that its holder reaches the database. So the sessions also carry signals, by which a standby
// offers to publish and a holder gives way to it; see database.Signal. The engine decides when. A command that borrows
// the lease gives a signal too. The heartbeat and the attempts read that one in their own statements, so it costs a
// healthy pair nothing.
//
// A lock exists on one server. After a switchover the old primary may stay up, along with the connections to it, and
// only a new login shows that the address leads elsewhere. So the holder logs in every LoginInterval, and a standby
// does so once it is granted the lock. Either gives the lease up if [RequireServer] fails.
package lease

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/base/timers"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/monotime"
)

// These durations depend on each other, so none is configurable. They are 5, 10 and 15 seconds. In tests, timers.Choose
// shortens the interval to a second. QueryTimeout stays, so that a busy machine does not lose the lease more often.
var (
	// HeartbeatInterval is the time from sending one heartbeat to sending the next.
	HeartbeatInterval = timers.Choose(5*time.Second, time.Second)
	// Validity is how long the lease is trusted after a successful heartbeat was sent.
	Validity = HeartbeatInterval + QueryTimeout
	// IdleTimeout is the idle limit that a Session must set on the server.
	IdleTimeout = Validity + HeartbeatInterval
)

// watchTime is the longest that a standby polls between two attempts.
var watchTime = timers.Choose(30*time.Second, time.Second)

const (
	// QueryTimeout bounds each query on the session, because a dead host never responds. A standby
	// whose query times out reconnects.
	QueryTimeout = 5 * time.Second
	// LoginInterval is how often the holder logs in, to see where the address leads.
	LoginInterval = 30 * time.Second

	attemptInterval = time.Second // the longest pause between two attempts of a standby that does not poll
	// pollInterval adds half of itself to the average takeover. But the polls are most of what an idle pair sends to the
	// database.
	pollInterval = 500 * time.Millisecond
)

// Session is a database connection that can hold the lock. Its methods are never called concurrently.
type Session interface {
	Signaler
	// ID returns the id by which the server shows this session to others.
	ID() string
	// TryLock tries once to take the lock, without waiting on the server, and limits each query to
	// QueryTimeout. On success holder is empty and sent is when the granted request was sent.
	// Otherwise holder describes the session that has the lock. While another session gives the signal
	// database.Borrowing, it does not take the lock, and describes that session with Borrower.
	TryLock(ctx context.Context) (holder string, sent time.Time, err error)
	// Idle watches the connection for d and reports whether it is still open. It returns early if
	// the server closes the connection or ctx ends.
	Idle(ctx context.Context, d time.Duration) (open bool)
	// Heartbeat makes a round trip to the server, and reports whether another session gives the signal
	// database.Borrowing. An error ends the lease.
	Heartbeat(ctx context.Context) (wanted bool, err error)
	// Close ends the session, which frees the lock.
	Close()
}

// Watcher is a Session that can notice between two attempts that the lock has become free.
type Watcher interface {
	// Watch follows a TryLock that found another holder. It returns a function that tells, with one cheap statement,
	// whether the lock may be free or have another holder, or nil if it cannot watch this holder. The function may take
	// the lock, because TryLock or Close is called next, and only TryLock's answer counts.
	Watch(ctx context.Context) (free func(context.Context) (bool, error))
}

// Lease is a held lock. It is safe for concurrent use.
type Lease struct {
	id       string           // of the session
	renewed  *monotime.Atomic // when the last successful heartbeat was sent
	wanted   atomic.Bool      // what it has reported
	requests chan request
	done     chan struct{}
	ended    error // why the lease has ended; set before done is closed
	cancel   context.CancelFunc

	// These belong to the lease's goroutine until done is closed.
	session Session
	offer   offer
}

// A request runs on the lease's goroutine, just before a heartbeat. An error ends the lease.
type request func(context.Context) error

var (
	_ database.Lease = (*Lease)(nil)
)

// The causes of a loss, besides a failed heartbeat.
var (
	errClosed  = errors.New("the database or the network closed its connection")
	errGivenUp = errors.New("this instance gave it up")
	errExpired = fmt.Errorf("no heartbeat succeeded for %s: the database is slow or unreachable, or this process was suspended", Validity)
)

// CheckTimeout limits a source's checks before Acquire, while no heartbeat would notice a silent connection.
const CheckTimeout = 2 * time.Minute

// Acquire polls until session holds the lock. It takes ownership of session and closes it on error
// or when the lease ends. If waiting is not nil, it is called whenever the holder changes. If offered is not nil, the
// session gives the signal that it returns, from before its first attempt.
func Acquire(ctx context.Context, session Session, waiting func(holder string), offered func() database.Signal) (*Lease, error) {
	// The delay does not grow; the Backoff only adds jitter. Two instances may lock different nodes of a cluster at
	// once, and then both give the lock up. The jitter keeps them from colliding again.
	pauses := retry.NewBackoff(attemptInterval, attemptInterval)
	offer := offer{wanted: offered}
	if err := offer.update(ctx, session); err != nil {
		session.Close()
		return nil, err
	}
	var lastHolder string
	for {
		holder, sent, err := session.TryLock(ctx)
		if err != nil {
			session.Close()
			return nil, err
		}
		if holder == "" {
			return hold(ctx, session, offer, sent)
		}
		if holder != lastHolder && waiting != nil {
			lastHolder = holder
			waiting(holder)
		}
		if err := awaitFree(ctx, session, &offer, pauses.Next()); err != nil {
			session.Close()
			return nil, cmp.Or(context.Cause(ctx), err)
		}
	}
}

// awaitFree polls until the lock may be free or watchTime has passed. If the session cannot poll, it waits for pause.
func awaitFree(ctx context.Context, session Session, offer *offer, pause time.Duration) error {
	var free func(context.Context) (bool, error)
	if w, ok := session.(Watcher); ok {
		free = w.Watch(ctx)
	}
	if free == nil {
		if err := offer.update(ctx, session); err != nil {
			return err
		}
		return retry.Sleep(ctx, pause)
	}

	for range watchTime / pollInterval {
		if err := offer.update(ctx, session); err != nil {
			return err
		}
		if err := retry.Sleep(ctx, pollInterval); err != nil {
			return err
		}
		query, cancel := context.WithTimeout(ctx, QueryTimeout)
		isFree, err := free(query)
		cancel()
		if isFree || err != nil {
			return err
		}
	}
	return nil
}

// hold returns the lease for a lock that was requested at sent.
func hold(ctx context.Context, session Session, offer offer, sent time.Time) (*Lease, error) {
	l := &Lease{id: session.ID(), renewed: monotime.New(sent), requests: make(chan request), done: make(chan struct{}), session: session, offer: offer}
	// TryLock may have spent seconds since then on asking other cluster nodes. If a heartbeat is due already, it is
	// sent now, so that the caller does not get a lease that is about to expire.
	if l.untilHeartbeat() <= 0 {
		if err := l.heartbeat(ctx); err != nil {
			session.Close()
			return nil, err
		}
	}

	held, cancel := context.WithCancel(context.Background())
	l.cancel = cancel
	go func() {
		defer close(l.done)
		l.ended = l.renew(held)
		if held.Err() != nil {
			l.ended = errGivenUp
		}
		if !errors.Is(l.ended, errGaveWay) { // GiveWay still needs the session
			session.Close()
		}
	}()
	return l, nil
}

// untilHeartbeat returns the time until the next heartbeat is due. Like Validity, it counts from the last request.
// If it counted from the response, one that took 4.5 s would delay the next heartbeat to 9.5 s, only 0.5 s before the
// lease expires.
func (l *Lease) untilHeartbeat() time.Duration {
	return HeartbeatInterval - time.Since(l.renewed.Load())
}

// renew sends heartbeats until one fails, the connection closes or ctx ends.
func (l *Lease) renew(ctx context.Context) error {
	for {
		next, open := l.idle(ctx)
		if !open {
			return errClosed
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if next != nil {
			if err := next(ctx); err != nil {
				return err
			}
		}
		if err := l.heartbeat(ctx); err != nil {
			return err
		}
	}
}

// idle watches the connection until a heartbeat is due, or until there is a request, which it returns.
func (l *Lease) idle(ctx context.Context) (_ request, open bool) {
	wait := l.untilHeartbeat()
	if wait <= 0 {
		return nil, true
	}
	ctx, wake := context.WithCancel(ctx)
	received := make(chan request, 1)
	go func() {
		defer close(received)
		select {
		case r := <-l.requests:
			received <- r
			wake()
		case <-ctx.Done():
		}
	}()
	open = l.session.Idle(ctx, wait)
	wake()
	return <-received, open
}

// submit waits until the lease's goroutine has taken r, the lease has ended or ctx ends.
func (l *Lease) submit(ctx context.Context, r request) {
	select {
	case l.requests <- r:
	case <-l.done:
	case <-ctx.Done():
	}
}

// limitRoundTrip counts the timeout from when the next heartbeat is due, so that an early one does not end the lease
// sooner.
func (l *Lease) limitRoundTrip(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, max(l.untilHeartbeat(), 0)+QueryTimeout)
}

func (l *Lease) heartbeat(ctx context.Context) error {
	sent := time.Now()
	ctx, cancel := l.limitRoundTrip(ctx)
	defer cancel()
	wanted, err := l.session.Heartbeat(ctx)
	if err != nil {
		return fmt.Errorf("a heartbeat failed after %s: %w", time.Since(sent).Round(time.Second), err)
	}
	l.renewed.Store(sent)
	l.wanted.Store(wanted)
	return nil
}

// LossCause implements database.Lease.
func (l *Lease) LossCause() error {
	select {
	case <-l.done:
		return l.ended
	default: // the session is still open, so the lease can only have been lost by outliving Validity
		return errExpired
	}
}

// Session implements database.Lease.
func (l *Lease) Session() string { return l.id }

// Done implements database.Lease.
func (l *Lease) Done() <-chan struct{} { return l.done }

// Valid implements database.Lease. It measures from when the heartbeat was sent, not from when the
// response was read: a process that resumes after a freeze may find an old response waiting.
func (l *Lease) Valid() bool {
	select {
	case <-l.done:
		return false
	default:
		return time.Since(l.renewed.Load()) < Validity
	}
}

// Cancel gives up the lease without waiting for the session to close.
func (l *Lease) Cancel() { l.cancel() }

// Release implements database.Lease.
func (l *Lease) Release(ctx context.Context) error {
	l.cancel()
	select {
	case <-l.done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("release lease: %w", context.Cause(ctx))
	}
}

// RequireServer fails unless the server that a new login has reached is the one that granted the lease.
func RequireServer(reached, granting string) error {
	if reached != granting {
		return fmt.Errorf("the address now leads to another server (%s) than the one that holds the lease (%s)", reached, granting)
	}
	return nil
}

// Holder describes the instance that has a lease. instance is what it calls itself and address is where the database
// sees it; either may be unknown.
func Holder(instance, address, session string) string {
	if instance == "" {
		instance = "the instance"
		if address != "" {
			instance = "the instance at " + address
		}
	}
	return fmt.Sprintf("%s (database session %s)", instance, session)
}

// Borrower is Holder for a command that gives the signal database.Borrowing.
func Borrower(process, address, session string) string {
	command := database.Borrower
	if process != "" {
		command += " in " + process
	} else if address != "" {
		command += " at " + address
	}
	return Holder(command, address, session)
}
