package lease_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/source/lease"
)

type fakeSession struct {
	lease.Signaler // nil, because most tests use no signal

	holders   []string // results of successive TryLock calls; the lock is granted after the last
	lockErr   error
	heartbeat func(context.Context) error
	dropped   chan struct{}
	wanted    atomic.Bool
	closed    atomic.Bool
}

func (s *fakeSession) ID() string { return "7" }

func (s *fakeSession) TryLock(context.Context) (holder string, sent time.Time, err error) {
	if len(s.holders) > 0 {
		holder, s.holders = s.holders[0], s.holders[1:]
	}
	return holder, time.Now(), s.lockErr
}

func (s *fakeSession) Idle(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	case <-s.dropped:
		return false
	}
	return true
}

func (s *fakeSession) Heartbeat(ctx context.Context) (wanted bool, _ error) {
	if s.heartbeat == nil {
		return s.wanted.Load(), nil
	}
	return false, s.heartbeat(ctx)
}

func (s *fakeSession) Close() { s.closed.Store(true) }

func acquire(t *testing.T, s *fakeSession, waiting func(string)) *lease.Lease {
	t.Helper()
	l, err := lease.Acquire(t.Context(), s, waiting, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Release(context.Background()) })
	return l
}

// expectCause requires a save under l to be refused with that cause.
func expectCause(t *testing.T, l *lease.Lease, cause string) {
	t.Helper()
	err := checkpoint.CheckLease(l)
	if !errors.Is(err, checkpoint.ErrLeaseLost) || !strings.Contains(err.Error(), cause) {
		t.Errorf("got %v, want a lost lease and %q", err, cause)
	}
}

func TestAcquireReportsEachHolderOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got []string
		l := acquire(t, &fakeSession{holders: []string{"a", "a", "b", "b"}}, func(holder string) { got = append(got, holder) })
		if !slices.Equal(got, []string{"a", "b"}) || !l.Valid() {
			t.Errorf("holders = %q, Valid = %t; want a and b, true", got, l.Valid())
		}
	})
}

func TestFailedAcquireClosesSession(t *testing.T) {
	errStop := errors.New("stop")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(errStop)
	for name, s := range map[string]*fakeSession{"query fails": {lockErr: errStop}, "canceled while waiting": {holders: []string{"a"}}} {
		if _, err := lease.Acquire(ctx, s, nil, nil); !errors.Is(err, errStop) || !s.closed.Load() {
			t.Errorf("%s: err = %v, closed = %t", name, err, s.closed.Load())
		}
	}
}

func TestHeartbeatsRenewUntilRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSession{}
		l := acquire(t, s, nil)
		time.Sleep(time.Hour)
		if !l.Valid() {
			t.Error("the lease expired although heartbeats succeeded")
		}
		if err := l.Release(t.Context()); err != nil || l.Valid() || !s.closed.Load() {
			t.Errorf("after Release: err = %v, Valid = %t, closed = %t", err, l.Valid(), s.closed.Load())
		}
	})
}

func TestHeartbeatsTellWhetherTheLeaseIsWanted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSession{}
		l := acquire(t, s, nil)
		for _, want := range []bool{false, true, false, true} {
			s.wanted.Store(want)
			time.Sleep(lease.HeartbeatInterval + time.Millisecond)
			if l.Wanted() != want {
				t.Errorf("Wanted = %t, want %t", !want, want)
			}
		}
		if err := l.Release(t.Context()); err != nil || l.Wanted() {
			t.Errorf("after Release: err = %v, Wanted = %t", err, l.Wanted())
		}
	})
}

func TestLeaseEnds(t *testing.T) {
	for name, c := range map[string]struct {
		heartbeat func(context.Context) error
		drop      bool
		want      time.Duration
		cause     string
	}{
		"connection closed": {drop: true, cause: "closed its connection"},
		"heartbeat fails":   {heartbeat: func(context.Context) error { return errors.New("read-only") }, want: lease.HeartbeatInterval, cause: "read-only"},
		"heartbeat hangs":   {heartbeat: func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }, want: lease.Validity, cause: "failed after 5s"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, start := &fakeSession{heartbeat: c.heartbeat, dropped: make(chan struct{})}, time.Now()
				l := acquire(t, s, nil)
				if c.drop {
					close(s.dropped)
				}
				<-l.Done()
				expectCause(t, l, c.cause)
				if took := time.Since(start); took != c.want || l.Valid() || !s.closed.Load() {
					t.Errorf("ended after %v, want %v; Valid = %t, closed = %t", took, c.want, l.Valid(), s.closed.Load())
				}
			})
		})
	}
}

// A frozen process reads the response to its heartbeat long after it sent the request.
func TestLateResponseDoesNotRenew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const freeze = time.Minute
		l := acquire(t, &fakeSession{heartbeat: func(context.Context) error { time.Sleep(freeze); return nil }}, nil)
		time.Sleep(lease.HeartbeatInterval + freeze + time.Second)
		if l.Valid() {
			t.Error("the lease is valid after a freeze")
		}
		expectCause(t, l, "suspended")
	})
}
