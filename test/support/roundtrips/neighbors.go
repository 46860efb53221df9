package roundtrips

import (
	"fmt"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/test/support/harness"
)

// AddNeighbors gives the broker the state of n connectors of another database, until the end of the test. Each has a
// checkpoint topic of its own, with the default name for exactly-once delivery. Every other test's first start would
// search those topics, so the broker should be exclusive.
func AddNeighbors(t testing.TB, service string, n int) {
	t.Helper()
	position := neighborPosition(t, service)
	for i := range n {
		name := fmt.Sprintf("neighbor-%d", i)
		cfg := topic.Config{Conn: kafka(t), Topic: "outboxd.checkpoints." + name, Name: name, CreateTopic: true}
		harness.DeleteTopicsLater(t, cfg.Topic)
		store := topic.Open(cfg, zap.NewNop())
		harness.Eventually(t, name+" has a checkpoint", func() bool {
			return store.Save(t.Context(), checkpoint.Checkpoint{Name: name, Position: position, SavedAt: time.Now()}) == nil
		})
		if err := store.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// neighborPosition runs a connector on a new database, and returns the position that it has saved.
func neighborPosition(t testing.TB, service string) source.Position {
	t.Helper()
	c := &Connector{outbox: harness.NewOutbox(t, service, 1)}
	name := harness.Unique("neighbor-")
	c.outbox.Env["OUTBOXD_NAME"] = name
	p := harness.Start(t, harness.Command{Env: c.outbox.Env})
	p.WaitActive(t)
	p.Stop(t)

	store := topic.Open(topic.Config{Conn: kafka(t), Topic: c.checkpointTopic(), Name: name}, zap.NewNop())
	defer store.Close() //nolint:errcheck // it was only read
	saved, err := store.Load(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return saved.Position
}

func kafka(t testing.TB) kafkaconn.Cluster {
	t.Helper()
	return kafkaconn.Cluster{Brokers: harness.Brokers(t)}
}
