package stream

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/login"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// With one day of retention, a stalled reader's position expires a day after its last transaction, once the binlog has
// rotated. A reader that keeps up never loses it.
func TestEstimatesTimeUntilPurge(t *testing.T) {
	t.Parallel()
	const day = 86400
	now := time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)
	at := func(file string, age time.Duration) position.Position {
		return position.Position{File: file, LastCommit: now.Add(-age)}
	}
	for _, c := range []struct {
		name    string
		before  int64 // seconds left a minute ago; 0 if not measured
		saved   position.Position
		left    int64
		seconds float64 // until the position expires; -1 for never
	}{
		{"in the newest file", 0, at("b.2", 2*day*time.Second), day, -1},
		{"first measurement", 0, at("b.1", time.Hour), day - 3600, -1},
		{"stalled", day - 3540, at("b.1", time.Hour), day - 3600, day - 3600},
		{"half as fast as the writer", day - 3570, at("b.1", time.Hour), day - 3600, 2 * (day - 3600)},
		{"catching up", day - 7200, at("b.1", time.Hour), day - 3600, -1},
		{"expired", 60, at("b.1", day*time.Second), 0, 0},
	} {
		w := &retentionTracker{}
		if c.before != 0 {
			w.last.Store(&database.Retention{AskedAt: now.Add(-time.Minute), Limit: &database.Limit{Left: c.before}})
		}
		l := w.limit(now, c.saved, "b.2", day)
		if got := l.Seconds(); l.Left != c.left || got != c.seconds && !(c.seconds < 0 && got > 1e300) {
			t.Errorf("%s: %+v, %v s", c.name, l, got)
		}
	}
}

// An idle connector saves its first checkpoint after a minute. That must not add a login to the periodic ones.
func TestMonitorLogsInOncePerInterval(t *testing.T) {
	t.Parallel()
	for confirmedAfter, want := range map[time.Duration][]time.Duration{
		time.Second:      {time.Second, 31 * time.Second, 61 * time.Second},
		45 * time.Second: {30 * time.Second, 60 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			var logins []time.Duration
			c, err := client.New(client.Config{URL: "mysql://cdc@127.0.0.1/shop", Account: login.Plain("", func() (string, error) {
				logins = append(logins, time.Since(began))
				return "", errors.New("no password, so that nothing is dialed")
			})}, zap.NewNop())
			require.NoError(t, "create the client", err)
			m := &monitor{client: c, log: zap.NewNop(), firstConfirm: make(chan struct{})}
			time.AfterFunc(confirmedAfter, func() { m.confirm("") })

			ctx, cancel := context.WithTimeout(t.Context(), 80*time.Second)
			defer cancel()
			m.run(ctx)
			expect.Equal(t, "logins", fmt.Sprint(logins), fmt.Sprint(want))
		})
	}
}

// A busy server sends no heartbeats, so only the age of its events shows that a stream has caught up.
func TestEventsAreDatedByTheServersClock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, ahead := range []time.Duration{-30 * time.Second, 0, 30 * time.Second} {
			var clock serverClock
			written := time.Now().Add(ahead)
			clock.observe(written)
			if !clock.isCurrent(written) {
				t.Errorf("%v ahead: a new event is not current", ahead)
			}
			time.Sleep(5 * time.Second)
			if clock.isCurrent(written) {
				t.Errorf("%v ahead: an old event is current", ahead)
			}
		}
	})
}
