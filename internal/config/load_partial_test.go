package config

import (
	"strings"
	"testing"
)

func TestLoadKafkaNamesTheCheckpointTopic(t *testing.T) {
	for settings, want := range map[string]string{
		"":                              DefaultCheckpointTopic,
		"OUTBOXD_CHECKPOINT=kafka:mine": "mine",
		"OUTBOXD_DELIVERY=exactly-once OUTBOXD_NAME=orders":           DefaultCheckpointTopic + ".orders",
		"OUTBOXD_DELIVERY=exactly-once OUTBOXD_CHECKPOINT=kafka:mine": "mine",
		"OUTBOXD_DELIVERY=exactly-once":                               "", // the default needs a connector's name
	} {
		c, _, err := LoadKafka(append(strings.Fields(settings), "OUTBOXD_KAFKA_BROKERS=kafka:9092"))
		if err != nil || c.Checkpoint.Topic != want {
			t.Errorf("%s: topic %q, error %v; want %q", settings, c.Checkpoint.Topic, err, want)
		}
	}
}
