package e2e

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

//test:tier brokers
func TestPrintedFixShrinksCheckpointSegments(t *testing.T) {
	t.Parallel()
	const warning = "WARN kafka.checkpoint_segments"
	f := newFixture(t, variant{"postgres", inTopic, harness.Plain}).withTopics()
	harness.CreateTopic(t, f.checkpointTopic(), 1, map[string]string{"cleanup.policy": "compact", "segment.bytes": "1073741824"})
	f.paste(problemIn(f.run(0, "check"), "kafka.checkpoint_segments").commands...)
	harness.Eventually(t, "the warning is gone", func() bool { return !strings.Contains(f.run(0, "check"), warning) })
	f.deliverAndStop(5)
}
