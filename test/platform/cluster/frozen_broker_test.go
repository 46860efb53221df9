package cluster

import (
	"context"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/outboxd/outboxd/test/support/harness"
)

// freeze suspends a broker until thaw is called or the test ends.
func freeze(t *testing.T, broker string) (thaw func()) {
	t.Helper()
	thaw = func() { harness.Ctl(t, "thaw", broker) }
	t.Cleanup(thaw)
	harness.Ctl(t, "freeze", broker)
	return thaw
}

// coordinatorOf returns the ctl service name of a transactional id's coordinator.
func coordinatorOf(t *testing.T, id string) (broker string) {
	t.Helper()
	admin(t, func(ctx context.Context, c *kadm.Client) error {
		found := c.FindTxnCoordinators(ctx, id)[id]
		if found.Err == nil {
			broker = member(found.NodeID)
		}
		return found.Err
	})
	return broker
}

// requireNoTimeout fails if the process has waited for a broker until a read timeout.
func requireNoTimeout(t *testing.T, p *harness.Process) {
	t.Helper()
	for _, line := range p.Lines() {
		if strings.Contains(line.Text, "i/o timeout") || strings.Contains(line.Text, "no response within 30s") {
			t.Errorf("a request timed out: %s", line.Text)
		}
	}
}

// Delivery resumes while the broker is still frozen, and a new process starts beside it. Neither waits for a timeout.
func TestPublishesBesideFrozenBroker(t *testing.T) {
	for _, mode := range []string{"at least once", "exactly once"} {
		t.Run(mode, func(t *testing.T) {
			restartBrokersOnCleanup(t)
			o := &loadedConnector{exactlyOnce: mode == "exactly once"}
			if o.exactlyOnce {
				o.Outbox = harness.NewExactlyOnce(t, "postgres", partitions)
			} else {
				o.Outbox = harness.NewOutbox(t, "postgres", partitions)
				o.Env["OUTBOXD_NAME"] = harness.Unique("frozen-")
			}
			start := func() {
				o.p = harness.Start(t, harness.Command{Env: o.Env})
				o.p.WaitActive(t)
			}
			start()
			o.Commit(t, 100)
			o.Tail.WaitEvents(t, 100)
			for _, topic := range o.Topics {
				waitInSync(t, topic)
			}

			victim := leader(t, o.Topics[0])
			if o.exactlyOnce {
				victim = coordinatorOf(t, o.Env["OUTBOXD_NAME"])
			}
			thaw := freeze(t, victim)
			o.Commit(t, 100)
			o.Tail.WaitEvents(t, 200)
			requireNoTimeout(t, o.p)

			o.p.Stop(t)
			start()
			o.Commit(t, 100)
			o.Tail.WaitEvents(t, 300)
			requireNoTimeout(t, o.p)

			thaw()
			startInspection(t, o.Outbox, verify)() // the broker may still believe that it leads
			for _, topic := range o.Topics {
				waitInSync(t, topic)
			}
			o.Finish(t, o.p, "a broker was frozen", 0)
			requireEndsWithoutBreak(t, o.Outbox)
		})
	}
}
