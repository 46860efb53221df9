package lease_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/lease"
)

// fakeSignaler records its statements.
type fakeSignaler struct {
	latency   time.Duration
	err       error
	refuseFor time.Duration // another session has the locks for this long after the first request

	mu         sync.Mutex
	statements []string
	firstGive  time.Time
}

func (s *fakeSignaler) run(ctx context.Context, statement string) error {
	s.mu.Lock()
	s.statements = append(s.statements, statement)
	s.mu.Unlock()
	return errors.Join(retry.Sleep(ctx, s.latency), s.err)
}

func (s *fakeSignaler) history() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.Join(s.statements, "; ")
}

func (s *fakeSignaler) Give(ctx context.Context, signal database.Signal) (bool, error) {
	if s.firstGive.IsZero() {
		s.firstGive = time.Now()
	}
	err := s.run(ctx, "give "+string(signal))
	return err == nil && time.Since(s.firstGive) >= s.refuseFor, err
}

func (s *fakeSignaler) Withdraw(ctx context.Context, signal database.Signal) error {
	return s.run(ctx, "withdraw "+string(signal))
}

func (s *fakeSignaler) Signaled(ctx context.Context, signals []database.Signal) (bool, error) {
	return true, s.run(ctx, fmt.Sprint("read ", signals))
}

func (s *fakeSignaler) Unlock(ctx context.Context) error { return s.run(ctx, "unlock") }

// standBy returns the lease after a minute, in which the standby's offers were those of the map, by second.
func standBy(t *testing.T, signaler *fakeSignaler, offers map[int]database.Signal) *lease.Lease {
	t.Helper()
	began := time.Now()
	var offer database.Signal
	s := &pollingSession{fakeSession: fakeSession{Signaler: signaler}, freeAt: began.Add(time.Minute)}
	l, err := lease.Acquire(t.Context(), s, nil, func() database.Signal {
		if next, changes := offers[int(time.Since(began).Seconds())]; changes {
			offer = next
		}
		return offer
	})
	require.NoError(t, "acquire", err)
	t.Cleanup(func() { _ = l.Release(context.Background()) })
	return l
}

func TestOfferCostsStatementsOnlyWhenItChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSignaler{}
		l := standBy(t, s, map[int]database.Signal{1: "a", 2: "b", 20: database.NoSignal, 40: "b"})
		expect.Equal(t, "the answer", l.Signaled(t.Context(), "b"), true)
		time.Sleep(time.Hour)
		expect.Equal(t, "statements", s.history(), "give a; withdraw a; give b; withdraw b; give b; withdraw b; read [b]")
	})
}

func TestOfferThatAnotherStandbyHasIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSignaler{refuseFor: 8 * time.Second}
		standBy(t, s, map[int]database.Signal{0: "a"})
		expect.Equal(t, "statements", s.history(), "give a; give a; give a")
	})
}

func TestDeniedSignalsDoNotCostTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := standBy(t, &fakeSignaler{err: errors.New("permission denied")}, map[int]database.Signal{0: "a"})
		expect.Equal(t, "the answer", l.Signaled(t.Context(), "a"), false)
		time.Sleep(time.Minute)
		expect.Equal(t, "valid", l.Valid(), true)
	})
}

// The answer might otherwise be taken for that of the next statement.
func TestUnansweredOfferClosesSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSession{Signaler: &fakeSignaler{latency: time.Hour}, holders: []string{"another"}}
		_, err := lease.Acquire(t.Context(), s, nil, func() database.Signal { return "a" })
		expect.Equal(t, "timed out", errors.Is(err, context.DeadlineExceeded), true)
		expect.Equal(t, "closed", s.closed.Load(), true)
	})
}

func TestReadingSignalsFromASlowServerKeepsTheLeaseValid(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const latency = 4500 * time.Millisecond
		l := acquire(t, &fakeSession{
			Signaler:  &fakeSignaler{latency: latency},
			heartbeat: func(ctx context.Context) error { return retry.Sleep(ctx, latency) },
		}, nil)
		var answers atomic.Int32
		go func() {
			for l.Signaled(t.Context(), "a") {
				answers.Add(1)
			}
		}()
		for range 600 {
			time.Sleep(100 * time.Millisecond)
			require.Equal(t, "valid", l.Valid(), true)
		}
		expect.AtLeast(t, "answers", answers.Load(), 5)
	})
}

func TestGiveWayKeepsItsSignalForTheSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		signaler := &fakeSignaler{}
		s := &fakeSession{Signaler: signaler}
		l := acquire(t, s, nil)
		go l.GiveWay(t.Context())
		time.Sleep(4 * time.Second)
		expect.Equal(t, "statements", signaler.history(), "give "+string(database.GaveWay)+"; unlock")
		expect.Equal(t, "valid", l.Valid(), false)
		expect.Equal(t, "closed while a standby may look", s.closed.Load(), false)
		time.Sleep(2 * time.Second)
		expect.Equal(t, "closed afterwards", s.closed.Load(), true)
	})
}

func TestGiveWayClosesASessionThatCannotUnlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSession{Signaler: &fakeSignaler{err: errors.New("permission denied")}}
		go acquire(t, s, nil).GiveWay(t.Context())
		time.Sleep(time.Millisecond)
		expect.Equal(t, "closed", s.closed.Load(), true)
	})
}
