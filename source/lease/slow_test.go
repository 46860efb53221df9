package lease_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source/lease"
)

// slowSession delays its responses.
type slowSession struct {
	fakeSession
	lockDelay, heartbeatDelay time.Duration
}

func (s *slowSession) TryLock(ctx context.Context) (holder string, sent time.Time, err error) {
	sent = time.Now()
	return "", sent, retry.Sleep(ctx, s.lockDelay)
}

func (s *slowSession) Heartbeat(ctx context.Context) (bool, error) {
	return false, retry.Sleep(ctx, s.heartbeatDelay)
}

func TestResponsesWithinTheTimeoutKeepTheLeaseValid(t *testing.T) {
	const slow = lease.QueryTimeout - 200*time.Millisecond
	for name, session := range map[string]*slowSession{
		"slow lock":                     {lockDelay: slow, heartbeatDelay: time.Second},
		"slow heartbeats":               {heartbeatDelay: slow},
		"both":                          {lockDelay: slow, heartbeatDelay: slow},
		"both, and a dead cluster node": {lockDelay: slow + 3*time.Second, heartbeatDelay: slow},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, err := lease.Acquire(t.Context(), session, nil, nil)
				if err != nil {
					t.Fatal(err)
				}
				defer l.Cancel()
				for acquired := time.Now(); time.Since(acquired) < time.Minute; time.Sleep(100 * time.Millisecond) {
					if !l.Valid() {
						t.Fatalf("the lease is invalid after %v", time.Since(acquired))
					}
				}
			})
		})
	}
}

// eagerSession sends its heartbeats early, as MySQL's does.
type eagerSession struct{ fakeSession }

func (s *eagerSession) Idle(ctx context.Context, _ time.Duration) bool {
	return s.fakeSession.Idle(ctx, 500*time.Millisecond)
}

func TestEarlyHeartbeatMayWaitUntilTheLeaseExpires(t *testing.T) {
	for stall, survives := range map[time.Duration]bool{lease.Validity - time.Second: true, lease.Validity + time.Second: false} {
		synctest.Test(t, func(t *testing.T) {
			stallEnds := time.Now().Add(stall)
			answer := func(ctx context.Context) error { return retry.Sleep(ctx, time.Until(stallEnds)) }
			l, err := lease.Acquire(t.Context(), &eagerSession{fakeSession{heartbeat: answer}}, nil, nil)
			if err != nil {
				t.Fatal(err)
			}
			defer l.Cancel()
			time.Sleep(time.Minute)
			if l.Valid() != survives {
				t.Errorf("after a stall of %v, the lease is valid: %t, want %t", stall, l.Valid(), survives)
			}
		})
	}
}
