// Package stored reads what a connector has stored about Kafka's offsets. No command prints the ends, and a test that
// finds no break has shown nothing unless there were some.
package stored

import (
	"context"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Offsets is what a connector's checkpoint and loss note have.
type Offsets struct {
	Ends     evidence.Ends
	HasBreak bool // that nobody has recovered or given up
}

// Total returns the sum of a topic's ends. Each acknowledged event adds at least one to it.
func (o Offsets) Total(topic string) (sum int64) {
	for _, end := range o.Ends[topic] {
		sum += end
	}
	return sum
}

// Load reads the Offsets of the connector with an environment, which must have OUTBOXD_NAME, and a topic in
// OUTBOXD_CHECKPOINT. It outlasts an election or an open transaction.
func Load(t testing.TB, env map[string]string) (offsets Offsets) {
	t.Helper()
	checkpoints, connector := strings.TrimPrefix(env["OUTBOXD_CHECKPOINT"], "kafka:"), env["OUTBOXD_NAME"]
	harness.Eventually(t, "the checkpoint can be read", func() bool {
		cfg := topic.Config{Conn: kafkaconn.Cluster{Brokers: harness.Brokers(t)}, Topic: checkpoints, Name: connector}
		store := topic.Open(cfg, zap.NewNop())
		defer store.Close() //nolint:errcheck // it was only read
		var err error
		if offsets, err = load(t.Context(), store, harness.Brokers(t)); err != nil {
			t.Logf("read the checkpoint of %s: %v", connector, err)
		}
		return err == nil
	})
	return offsets
}

func load(ctx context.Context, store checkpoint.Store, brokers []string) (Offsets, error) {
	saved, err := store.Load(ctx)
	if err != nil {
		return Offsets{}, err
	}
	state, err := evidence.Load(saved)
	if err != nil {
		return Offsets{}, err
	}
	note, err := store.LoadLossNote(ctx)
	if err != nil {
		return Offsets{}, err
	}
	losses, err := evidence.ParseLosses(note)
	if err != nil {
		return Offsets{}, err
	}
	id, err := kafkaconn.Cluster{Brokers: brokers}.ID(ctx) // the connector may know the cluster by a proxy's address
	if err != nil {
		return Offsets{}, err
	}
	today := evidence.Today{Brokers: brokers, ClusterID: func(context.Context) (string, error) { return id, nil }}
	return Offsets{Ends: state.Ends(ctx, today), HasBreak: state.HasOpenBreak(losses)}, nil
}
