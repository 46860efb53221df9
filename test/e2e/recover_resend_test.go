package e2e

import (
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

// The broker rejects an event after later ones have reached other partitions. The first recovery then resends the earlier
// events and stops, so their keys end in an old event until the second one continues that resend.
func TestRecoverFinishesResend(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withLimitedTopics()
	f.deliverAndStop(5)
	f.commit(200)
	f.commitOversized()
	f.commit(200)
	f.losePosition()
	requireExit(t, f.runProcess(4, "recover", "--yes"), 4, "event_refused")
	harness.SetTopicConfig(t, f.topics[0], "max.message.bytes", "1000000")
	f.run(0, "recover", "--yes")
	f.requireDelivered("recovered in two attempts", f.committedEvents(), 400)
}
