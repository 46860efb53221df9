package simulation

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/selftest/simulation/history"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/lease"
)

var errSessionEnded = errors.New("the server closed the session")

// Acquire runs the real lease protocol on a modelled session.
func (s *modelSource) Acquire(ctx context.Context, waiting func(string)) (database.Lease, error) {
	session := &lockSession{p: s.p}
	session.connected, session.disconnect = context.WithCancel(context.Background())
	lease, err := lease.Acquire(ctx, session, waiting, s.offer)
	if err != nil {
		return nil, err
	}
	return &freezableLease{lease, s.p}, nil
}

// freezableLease keeps a frozen process from acting on the expiry of its lease before it wakes.
type freezableLease struct {
	*lease.Lease
	p *process
}

func (l *freezableLease) Valid() bool {
	d := l.p.dice(opHeartbeat)
	l.p.w.locked(func() { l.p.awaitThaw(&d) })
	return l.Lease.Valid()
}

// lockSession is a database session that can hold the connector's lock.
type lockSession struct {
	p          *process
	lastHeard  time.Time       // by the server
	cut        bool            // the network drops its packets
	broken     bool            // a statement about a signal has failed, so the connection is unusable
	connected  context.Context //nolint:containedctx // ends when the client learns that the session has ended
	disconnect context.CancelFunc
}

// holds reports whether the session has the lock, which the server frees after a period of silence.
func (s *lockSession) holds() bool {
	return s != nil && s.p.w.db.holder == s && time.Since(s.lastHeard) < lease.IdleTimeout
}

func (s *lockSession) ID() string { return s.p.name }

func (s *lockSession) TryLock(ctx context.Context) (holder string, sent time.Time, err error) {
	w, db := s.p.w, &s.p.w.db
	sent = time.Now()
	err = s.p.call(ctx, opLock, func() error {
		if s.broken {
			return errSessionEnded
		}
		if borrower := s.otherBorrower(); borrower != nil {
			s.lastHeard = time.Now()
			s.p.standby = true
			holder = database.Borrower + " in " + borrower.p.name
			return nil
		}
		if db.holder.holds() {
			s.lastHeard = time.Now()
			s.p.standby = true
			holder = db.holder.p.name
			return nil
		}
		// A process that has stopped as a standby could not save what it had sent before it lost the lease.
		if old := db.lastHolder; old != nil && old != s.p && !old.lent && (!old.dead || old.standby) {
			old.interrupt(takeover)
			if old.frozen() {
				w.count(old.name, takeoverWhileFrozen)
			}
		}
		if db.lastHolder != s.p {
			db.holderSince = w.now()
		}
		db.holder, db.lastHolder, s.lastHeard = s, s.p, time.Now()
		s.p.lent = false
		w.record(history.Event{Kind: history.Renew, Process: s.p.name, Detail: "(a new one)"})
		return nil
	})
	return holder, sent, err
}

func (s *lockSession) Idle(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-s.connected.Done():
		return false
	case <-s.p.ctx.Done():
		return false
	case <-ctx.Done():
	case <-timer.C:
	}
	return true
}

func (s *lockSession) Heartbeat(ctx context.Context) (wanted bool, _ error) {
	err := s.renew(ctx, func() { wanted = s.otherBorrower() != nil })
	return wanted, err
}

// otherBorrower returns the other session that gives the signal database.Borrowing, or nil. It needs the lock.
func (s *lockSession) otherBorrower() *lockSession {
	for other, signal := range s.p.w.signals {
		if other != s && signal == database.Borrowing && time.Since(other.lastHeard) < lease.IdleTimeout {
			return other
		}
	}
	return nil
}

// renew sends a statement of the holder.
func (s *lockSession) renew(ctx context.Context, effect func()) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.connected, cancel)()
	cut := false
	err := s.p.call(ctx, opHeartbeat, func() error {
		if cut = s.cut; cut || s.broken || !s.holds() {
			return errSessionEnded
		}
		s.lastHeard = time.Now()
		s.p.w.record(history.Event{Kind: history.Renew, Process: s.p.name})
		effect()
		return nil
	})
	if cut {
		<-ctx.Done()
	}
	return s.breakOn(err)
}

func (s *lockSession) breakOn(err error) error {
	s.p.w.locked(func() { s.broken = s.broken || err != nil })
	return err
}

func (s *lockSession) Give(ctx context.Context, signal database.Signal) (granted bool, _ error) {
	err := s.p.call(ctx, opLock, func() error {
		if s.cut || s.broken {
			return errSessionEnded
		}
		if signal == database.Borrowing && s.otherBorrower() != nil {
			return nil
		}
		granted, s.lastHeard = true, time.Now()
		s.p.w.signals[s] = signal
		s.p.w.note(s.p.name, "signals %q", signal)
		return nil
	})
	return granted && err == nil, s.breakOn(err)
}

func (s *lockSession) Withdraw(ctx context.Context, _ database.Signal) error {
	_, err := s.Give(ctx, database.NoSignal)
	return err
}

func (s *lockSession) Signaled(ctx context.Context, signals []database.Signal) (signaled bool, _ error) {
	err := s.renew(ctx, func() {
		for other, signal := range s.p.w.signals {
			signaled = signaled || slices.Contains(signals, signal) && time.Since(other.lastHeard) < lease.IdleTimeout
		}
	})
	return signaled, err
}

func (s *lockSession) Unlock(ctx context.Context) error {
	return s.p.call(ctx, opLock, func() error {
		if s.p.w.db.holder == s {
			s.p.w.db.holder = nil
		}
		return nil
	})
}

// Close frees the lock, unless the server does not learn of it: the network is cut, or the whole host crashed.
func (s *lockSession) Close() {
	w, d := s.p.w, s.p.dice(opLock)
	w.mu.Lock()
	defer w.mu.Unlock()
	s.p.awaitThaw(&d) // a frozen process does not notice that its lease has ended
	if hostCrashed := s.p.dead && d.chance(0.3); s.cut || hostCrashed {
		return
	}
	if delete(w.signals, s); w.db.holder == s {
		w.db.holder = nil
		w.note(s.p.name, "frees the lock")
	}
}

// terminate ends the session on the server. It needs the lock.
func (s *lockSession) terminate() {
	s.p.w.db.holder = nil
	delete(s.p.w.signals, s)
	s.disconnect()
	if s.p.frozen() && s.p.frozenUntil.Sub(s.lastHeard) < lease.Validity { // it wakes with a lease that looks valid
		s.p.w.record(history.Event{Kind: history.SplitBrain, Process: s.p.name})
	}
}
