package evidence

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
)

// otherWrites is a log that has no event after any position.
type otherWrites struct{ *world }

func (otherWrites) ScanLog(context.Context, source.Position, string, func([]source.Row) error) error {
	return nil
}

func TestCommandDoesNotWaitForProgressWithoutEvents(t *testing.T) {
	t.Parallel()
	const wait = 3 * time.Second
	for name, c := range map[string]struct {
		age     time.Duration
		tables  int
		pending bool
		want    time.Duration
	}{
		"the connector is idle":      {age: time.Minute},
		"it has just saved":          {want: idleAfter},
		"an event is pending":        {age: time.Minute, pending: true, want: wait},
		"its snapshot is unfinished": {age: time.Minute, tables: 4, want: wait},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				began, saved := time.Now(), savedAt(1)
				saved.SavedAt = began.Add(-c.age)
				w := &world{end: 2, loads: []checkpoint.Checkpoint{saved}}
				cfg := w.config()
				cfg.Wait, cfg.Tables = wait, c.tables
				if !c.pending {
					cfg.Log = otherWrites{w}
				}
				proof := prove(t, New(cfg))
				expect.Equal(t, "the wait", time.Since(began), c.want)
				expect.Equal(t, "an event is pending", proof.PendingEvents > 0, c.pending)
			})
		})
	}
}
