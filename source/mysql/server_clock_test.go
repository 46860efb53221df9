package mysql

import (
	"testing"
	"testing/synctest"
	"time"
)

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
