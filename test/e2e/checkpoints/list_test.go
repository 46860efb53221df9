package checkpoints

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

type listed struct {
	Name, Topic, Position, PositionText, Code string
	AgeSeconds, ParkedEntries, ParkedEvents   int
	Paused                                    *checkpoint.Paused
}

// list runs outboxd list with no settings but the brokers.
func list(t *testing.T, brokers []string, args ...string) ([]listed, *harness.Process) {
	t.Helper()
	p := harness.Start(t, harness.Command{
		Args: append([]string{"list", "--json"}, args...), Env: map[string]string{"OUTBOXD_KAFKA_BROKERS": strings.Join(brokers, ",")},
	})
	p.Wait(t)
	var result struct{ Connectors []listed }
	if err := json.Unmarshal([]byte(p.Stdout()), &result); err != nil {
		t.Fatalf("list: %v\n%s%s", err, p.Stdout(), p.Log())
	}
	return result.Connectors, p
}

func TestListShowsRunningConnectors(t *testing.T) {
	t.Parallel()
	parking := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}).ExactlyOnce()
	parking.WithDeadLetter()
	parking.WithLimitedTopics().StartActive()
	paused := e2e.NewFixture(t, e2e.Variant{Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain})
	paused.EnableCommands()
	paused.WithTopics().StartActive()

	parking.CommitEvent("poison", 30000)
	parking.CommitEvent("poison", 10)
	paused.Commit(10)
	paused.WaitRecords(10)
	paused.Run(0, "pause", "--yes", "--reason", "migration")
	byTopic := map[string]listed{}
	harness.Eventually(t, "list shows the parked events", func() bool {
		all, _ := list(t, harness.Brokers(t), "--topic", parking.CheckpointTopic(), "--topic", paused.CheckpointTopic())
		for _, c := range all {
			byTopic[c.Topic] = c
		}
		return byTopic[parking.CheckpointTopic()].ParkedEvents == 2
	})
	if c := byTopic[parking.CheckpointTopic()]; c.ParkedEntries != 1 || c.Paused != nil || !strings.Contains(c.PositionText, "/") {
		t.Errorf("the parking connector: %+v", c)
	}
	var shown listed
	if err := json.Unmarshal([]byte(paused.Run(0, "checkpoint", "show", "--json")), &shown); err != nil {
		t.Fatal(err)
	}
	if c := byTopic[paused.CheckpointTopic()]; c.Name != shown.Name || c.Position != shown.Position || c.Paused == nil || c.Paused.Why != "migration" {
		t.Errorf("the paused connector is %+v, but checkpoint show has %+v", c, shown)
	}
}

// The topics with default names need a cluster of their own.
func TestListFindsDefaultTopics(t *testing.T) {
	t.Parallel()
	const shared = "outboxd.checkpoints"
	cluster, err := kfake.NewCluster(kfake.SeedTopics(3, shared+".partitioned"))
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	brokers := cluster.ListenAddrs()
	for name, topicName := range map[string]string{
		"orders": shared, "deleted": shared, "lost": shared, "damaged": shared, "invoices": shared + ".invoices", "custom": shared + "-custom",
	} {
		s := topic.Open(topic.Config{Conn: kafkaconn.Cluster{Brokers: brokers}, Topic: topicName, Name: name, CreateTopic: true}, zap.NewNop())
		err := s.Save(t.Context(), checkpoint.Checkpoint{Name: name, Position: "1", SavedAt: time.Now().Add(-time.Hour)})
		if err == nil && name == "deleted" {
			err = s.Delete(t.Context())
		}
		if _ = s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.DefaultProduceTopic(shared))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if err := client.ProduceSync(t.Context(), &kgo.Record{Key: []byte("lost/place")}, kgo.KeyStringRecord("damaged/place", "{")).FirstErr(); err != nil {
		t.Fatal(err)
	}

	all, p := list(t, brokers)
	var got []string
	for _, c := range all {
		got = append(got, fmt.Sprintf("%s %s %dh %s", c.Name, c.Topic, c.AgeSeconds/3600, c.Code))
	}
	want := []string{
		"damaged " + shared + " 0h checkpoint_unreadable", "invoices " + shared + ".invoices 1h ", "lost " + shared + " 0h position_lost", "orders " + shared + " 1h ",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	e2e.RequireExit(t, p, 2, "config_invalid", shared+".partitioned", "3 partitions")

	if all, p = list(t, brokers, "--topic", shared+"-custom"); len(all) != 1 || all[0].Name != "custom" || p.Wait(t) != 0 {
		t.Errorf("--topic: %+v\n%s", all, p.Log())
	}
	_, p = list(t, brokers, "--topic", "mistyped")
	e2e.RequireExit(t, p, 2, "config_invalid", "mistyped", "does not exist")
}
