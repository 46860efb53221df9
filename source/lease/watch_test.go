package lease_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/source/lease"
)

// pollingSession is a Watcher whose lock becomes free at a given time.
type pollingSession struct {
	fakeSession
	freeAt   time.Time
	pollErr  error
	attempts int
	polls    int
}

func (s *pollingSession) TryLock(context.Context) (holder string, sent time.Time, err error) {
	s.attempts++
	if time.Now().Before(s.freeAt) {
		holder = "another"
	}
	return holder, time.Now(), nil
}

func (s *pollingSession) Watch(context.Context) func(context.Context) (bool, error) {
	return func(context.Context) (bool, error) {
		s.polls++
		return !time.Now().Before(s.freeAt), s.pollErr
	}
}

func TestStandbyNoticesAFreeLockBetweenAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for held := 59 * time.Second; held < time.Minute; held += 37 * time.Millisecond {
			s := &pollingSession{freeAt: time.Now().Add(held)}
			l, err := lease.Acquire(t.Context(), s, nil, nil)
			if err != nil {
				t.Fatal(err)
			}
			l.Cancel()
			if late := time.Since(s.freeAt); late > 500*time.Millisecond {
				t.Errorf("the lock was free for %v", late)
			}
			if s.attempts > 3 || s.polls > 120 {
				t.Errorf("%d attempts and %d polls in %v, want one every 30 s and two a second", s.attempts, s.polls, held)
			}
		}
	})
}

func TestFailedPollClosesSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &pollingSession{freeAt: time.Now().Add(time.Hour), pollErr: errors.New("connection reset")}
		if _, err := lease.Acquire(t.Context(), s, nil, nil); !errors.Is(err, s.pollErr) || !s.closed.Load() {
			t.Errorf("err = %v, closed = %t", err, s.closed.Load())
		}
	})
}
