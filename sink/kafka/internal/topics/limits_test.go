package topics

import (
	"testing"

	"github.com/IBM/sarama"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/sink"
)

func TestIsolatesMessagesAboveLimitAndWarnsOncePerTable(t *testing.T) {
	t.Parallel()
	core, logs := observer.New(zap.WarnLevel)
	limits := NewLimits()
	c := NewCache(Config{MaxMessageBytes: 1 << 20, Limits: limits}, nil, zap.New(core))
	limits.set("narrow", limit{100_000, true})
	for _, tt := range []struct {
		topic, table string
		size         int
		isolated     bool
		warned       int
	}{
		{"narrow", "a", 100, false, 0},
		{"narrow", "a", 79_000, false, 0},
		{"narrow", "a", 81_000, false, 1},
		{"narrow", "a", 99_999, true, 1},
		{"narrow", "b", 200_000, true, 2},
		{"unknown", "c", 200_000, false, 2},
		{"unknown", "c", 900_000, false, 3},
	} {
		m := sink.Message{Topic: tt.topic, Table: tt.table, Value: make([]byte, tt.size)}
		if isolated := c.IsDoubtful(&m); isolated != tt.isolated || logs.Len() != tt.warned {
			t.Errorf("%s, %d bytes: isolated %t, %d warnings; want %t, %d", tt.topic, tt.size, isolated, logs.Len(), tt.isolated, tt.warned)
		}
	}
	// Without the DescribeConfigs ACL the limit is estimated.
	m := func(size int) *sink.Message {
		return &sink.Message{Topic: "unknown", Table: "c", Value: make([]byte, size)}
	}
	c.RecordRejected(m(200_000), sarama.ErrMessageSizeTooLarge)
	if c.IsDoubtful(m(90_000)) || !c.IsDoubtful(m(110_000)) {
		t.Error("a rejection did not lower the estimate")
	}
	c.RecordAccepted(m(150_000))
	if c.IsDoubtful(m(140_000)) || !c.IsDoubtful(m(160_000)) {
		t.Error("an accepted message did not raise the estimate")
	}
}
