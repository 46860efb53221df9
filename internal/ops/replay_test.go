package ops

import (
	"testing"

	"github.com/outboxd/outboxd/internal/config"
)

func TestReplayRejectsInternalTopics(t *testing.T) {
	c, _, err := config.Load([]string{"OUTBOXD_SOURCE_URL=postgres://cdc@127.0.0.1/shop", "OUTBOXD_KAFKA_BROKERS=127.0.0.1", "OUTBOXD_CHECKPOINT=kafka:positions"})
	if err != nil {
		t.Fatal(err)
	}
	for topic, valid := range map[string]bool{
		"orders": true, "outboxd.checkpoints-archive": true,
		c.Checkpoint.Topic: false, "outboxd.checkpoints.other": false, c.DeadLetterTopic: false, "a b": false,
	} {
		if err := validateReplay(c, topic); (err == nil) != valid {
			t.Errorf("--to-topic %q: error = %v, want it valid: %t", topic, err, valid)
		}
	}
}
