package cluster

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// createSingleReplicaTopic returns the broker that holds the new topic, and a transactional
// id whose coordinator is a different broker.
func createSingleReplicaTopic(t *testing.T, name string, settings map[string]*string) (broker, id string) {
	t.Helper()
	harness.DeleteTopicsLater(t, name)
	admin(t, func(ctx context.Context, c *kadm.Client) error {
		_, err := c.CreateTopic(ctx, 1, 1, settings, name)
		return err
	})
	waitInSync(t, name)
	broker = leader(t, name)
	harness.Eventually(t, "a coordinator on another broker", func() bool {
		id = harness.Unique("id-")
		return tryAdmin(t, func(ctx context.Context, c *kadm.Client) error {
			coordinator := c.FindTxnCoordinators(ctx, id)[id]
			if coordinator.Err == nil && member(coordinator.NodeID) == broker {
				return errors.New("the coordinator is the partition leader")
			}
			return coordinator.Err
		}) == nil
	})
	return broker, id
}

// waitCompleteCommit waits until the coordinator considers the last transaction committed.
func waitCompleteCommit(t *testing.T, id string) {
	t.Helper()
	harness.Eventually(t, "the coordinator has committed", func() bool {
		state := ""
		err := tryAdmin(t, func(ctx context.Context, c *kadm.Client) error {
			all, err := c.DescribeTransactions(ctx, id)
			state = all[id].State
			return err
		})
		return err == nil && state == "CompleteCommit"
	})
}

// requireCommitted checks the values that a read_committed consumer sees in a topic.
func requireCommitted(t *testing.T, name string, want ...string) {
	t.Helper()
	waitInSync(t, name)
	var seen []string
	for _, r := range harness.RecordsAt(t, checker.Committed, name) {
		seen = append(seen, string(r.Value))
	}
	if !slices.Equal(seen, want) {
		t.Errorf("a read_committed consumer sees %q, want %q", seen, want)
	}
}

// transactionalSinkOpener returns a function that opens a transactional sink with a checkpoint topic.
func transactionalSinkOpener(t *testing.T, id, checkpoints string) func() *kafka.Sink {
	t.Helper()
	store := topic.Open(topic.Config{Conn: kafkaconn.Cluster{Brokers: harness.Brokers(t)}, Topic: checkpoints, Name: "name"}, zap.NewNop())
	t.Cleanup(func() { _ = store.Close() })
	cfg := directConfig(t)
	cfg.TransactionalID, cfg.TransactionTimeout = id, harness.Patience
	cfg.CheckpointTopic, cfg.Checkpoints = checkpoints, store
	return func() *kafka.Sink {
		s, err := kafka.Open(t.Context(), cfg, zap.NewNop())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = s.Close(context.Background()) })
		return s
	}
}

// If a partition's only broker is down during a commit, the coordinator skips that partition's commit
// marker. The marker must be written once the broker is back: by the sink that committed or, if that
// sink was closed, by the next one.
func TestSkippedCommitMarkerIsRewritten(t *testing.T) {
	restartBrokersOnCleanup(t)
	events, checkpoints := harness.Unique("events-"), harness.Unique("checkpoints-")
	harness.DeleteTopicsLater(t, checkpoints)
	harness.CreateTopic(t, checkpoints, 1, map[string]string{"cleanup.policy": "compact"})
	broker, id := createSingleReplicaTopic(t, events, nil)
	open := transactionalSinkOpener(t, id, checkpoints)
	commit := func(ctx context.Context, s *kafka.Sink, event string) <-chan error {
		acknowledged, committed := make(chan error, 1), make(chan error, 1)
		s.Publish(t.Context(), []sink.Message{{Topic: events, Value: []byte(event)}}, func(err error) { acknowledged <- err })
		if err := <-acknowledged; err != nil {
			t.Fatal(err)
		}
		harness.Ctl(t, "stop", broker)
		go func() {
			committed <- s.Commit(ctx, func() []sink.Message {
				return []sink.Message{{Topic: checkpoints, Key: []byte("name/place"), Value: []byte("{}")}}
			})
		}()
		waitCompleteCommit(t, id)
		return committed
	}
	s := open()
	committed := commit(t.Context(), s, "one")
	harness.Ctl(t, "start", broker)
	if err := <-committed; err != nil {
		t.Fatal(err)
	}
	requireCommitted(t, events, "one")

	ctx, cancel := context.WithCancel(t.Context())
	committed = commit(ctx, s, "two")
	cancel()
	if err := <-committed; err == nil {
		t.Error("Commit succeeded although a commit marker is missing")
	}
	_ = s.Close(t.Context())
	harness.Ctl(t, "start", broker)
	waitInSync(t, events)
	open()
	requireCommitted(t, events, "one", "two")
}

// If the checkpoint topic lacks the marker, the checkpoint is unreadable until the next sink writes it.
func TestSkippedCommitMarkerInCheckpointTopicIsRewritten(t *testing.T) {
	restartBrokersOnCleanup(t)
	checkpoints := harness.Unique("checkpoints-")
	compact := "compact"
	broker, id := createSingleReplicaTopic(t, checkpoints, map[string]*string{"cleanup.policy": &compact})
	other, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(t)...), kgo.TransactionalID(id))
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	if err := other.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	if err := other.ProduceSync(t.Context(), &kgo.Record{Topic: checkpoints, Key: []byte("name/place"), Value: []byte("{}")}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	harness.Ctl(t, "stop", broker)
	if err := other.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
		t.Fatal(err)
	}
	waitCompleteCommit(t, id)
	harness.Ctl(t, "start", broker)
	waitInSync(t, checkpoints)
	transactionalSinkOpener(t, id, checkpoints)()
	requireCommitted(t, checkpoints, "{}")
}
