package kafka

import (
	"strings"
	"testing"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/sink"
)

// The sink also creates a missing dead-letter topic, and prints the command for it.
func TestDeadLetterTopicIsNotCreatedAsAnEventTopic(t *testing.T) {
	got := CreateCommand(Config{Brokers: []string{"[::1]:9092"}, DeadLetterTopic: "dead", TopicPartitions: 6}, "dead")
	for _, want := range []string{"'[::1]:9092'", "--partitions 1", "retention.ms=-1", "retention.bytes=-1"} {
		if !strings.Contains(got, want) {
			t.Errorf("no %s in %s", want, got)
		}
	}
}

func TestRefusalPrintsBinaryIDAsSkipAcceptsIt(t *testing.T) {
	err := Config{}.reject(sarama.ErrInvalidRecord, &sink.Message{ID: []byte{1, 0xff}})
	if !strings.Contains(err.Error(), `event "0x01ff"`) {
		t.Errorf("got %v", err)
	}
}
