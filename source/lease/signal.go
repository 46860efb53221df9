package lease

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source/database"
)

// handoverTime is how long a holder that has given way stays away from the lock. A standby polls ten times meanwhile.
const handoverTime = 5 * time.Second

var errGaveWay = errors.New("this instance gave way to a standby")

var _ database.Lease = (*Lease)(nil)

// Signaler is the part of a Session that has the locks of the signals.
type Signaler interface {
	// Give takes a signal's lock without waiting. MySQL grants it to only one session at a time.
	Give(ctx context.Context, s database.Signal) (granted bool, err error)
	// Withdraw releases a lock that Give has taken.
	Withdraw(ctx context.Context, s database.Signal) error
	// Signaled reports whether any session has the lock of one of the signals.
	Signaled(ctx context.Context, signals []database.Signal) (bool, error)
	// Unlock releases the labels and then the lease, and keeps the session with its signal.
	Unlock(ctx context.Context) error
}

// offer keeps a standby's signal up to date. That takes a statement only when the signal changes.
type offer struct {
	wanted  func() database.Signal // may be nil
	given   database.Signal
	retryAt time.Time
}

// update fails only if the server does not answer. A standby works without an offer, and if another error has broken the
// connection, the next poll says so.
func (o *offer) update(ctx context.Context, session Signaler) error {
	if o.wanted == nil || time.Now().Before(o.retryAt) {
		return nil
	}
	wanted := o.wanted()
	if wanted == o.given {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, QueryTimeout)
	defer cancel()
	err := o.withdraw(ctx, session)
	if err == nil && wanted != database.NoSignal {
		var granted bool
		granted, err = session.Give(ctx, wanted)
		if granted {
			o.given = wanted
		}
	}
	if o.given != wanted { // on MySQL another standby may have the lock, and speaks for both until it lets go
		o.retryAt = time.Now().Add(HeartbeatInterval)
	}
	if err != nil && timedOut(ctx) {
		return fmt.Errorf("offer to take over: %w", err)
	}
	return nil
}

// timedOut is also true if a connection has noticed the deadline before ctx has.
func timedOut(ctx context.Context) bool {
	deadline, _ := ctx.Deadline()
	return !time.Now().Before(deadline)
}

func (o *offer) withdraw(ctx context.Context, session Signaler) error {
	if o.given == database.NoSignal {
		return nil
	}
	err := session.Withdraw(ctx, o.given)
	if err == nil {
		o.given = database.NoSignal
	}
	return err
}

// Signaled implements database.Lease.
func (l *Lease) Signaled(ctx context.Context, signals ...database.Signal) bool {
	answer := make(chan bool, 1)
	l.submit(ctx, func(held context.Context) error {
		signaled, err := l.readSignals(held, signals)
		answer <- signaled
		return err
	})
	select {
	case signaled := <-answer:
		return signaled
	case <-l.done:
	case <-ctx.Done():
	}
	return false
}

// readSignals runs on the lease's goroutine. It is a round trip like a heartbeat, so it has the same time limit and
// renews the lease. Otherwise a slow database would cost the lease sooner while Kafka is away.
func (l *Lease) readSignals(ctx context.Context, signals []database.Signal) (signaled bool, _ error) {
	sent := time.Now()
	ctx, cancel := l.limitRoundTrip(ctx)
	defer cancel()
	err := l.offer.withdraw(ctx, l.session)
	if err == nil {
		signaled, err = l.session.Signaled(ctx, signals)
	}
	switch {
	case err == nil:
		l.renewed.Store(sent)
		return signaled, nil
	case timedOut(ctx):
		return false, fmt.Errorf("look for a standby's offer: %w", err)
	}
	return false, nil // the heartbeat that follows shows whether the session has survived
}

// Wanted implements database.Lease.
func (l *Lease) Wanted() bool { return l.wanted.Load() && l.Valid() }

// GiveWay implements database.Lease. If a statement fails, closing the session releases the lease instead.
func (l *Lease) GiveWay(ctx context.Context) {
	defer context.AfterFunc(ctx, l.cancel)()
	l.submit(ctx, func(context.Context) error { return errGaveWay })
	<-l.done
	if errors.Is(l.ended, errGaveWay) { // the lease's goroutine has left the session open
		closeSession := sync.OnceFunc(l.session.Close)
		defer closeSession()
		if err := l.unlock(ctx); err != nil {
			closeSession()
		}
	}
	_ = retry.Sleep(ctx, handoverTime)
}

func (l *Lease) unlock(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, QueryTimeout)
	defer cancel()
	if _, err := l.session.Give(ctx, database.GaveWay); err != nil {
		return err
	}
	return l.session.Unlock(ctx)
}
