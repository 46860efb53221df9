package records

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// withPolledTopic gives the fixture one topic, named by template. Other tests must not sample it, so it lacks their prefix.
func withPolledTopic(f *e2e.Fixture, template string) *e2e.Fixture {
	f.Env["OUTBOXD_TOPIC"] = template
	f.Types, f.Topics = f.Types[:1], []string{strings.ReplaceAll(template, "{aggregate_type}", f.Types[0])}
	return f.WithTopics()
}

// poll produces n keys as a poller with the named partitioner does, and returns their partitions.
func poll(f *e2e.Fixture, partitioner string, n int) map[string]int32 {
	f.T.Helper()
	harness.ProduceWithSarama(f.T, f.Topics[0], harness.NumberedKeys(n), []byte("{}"), func(c *sarama.Config) {
		if partitioner == "crc32" { // package cluster has the comparison with librdkafka itself
			c.Producer.Partitioner = sarama.NewConsistentCRCHashPartitioner
		}
	})
	placed := map[string]int32{}
	for _, r := range harness.Records(f.T, f.Topics...) {
		placed[string(r.Key)] = r.Partition
	}
	return placed
}

//test:tier brokers=template
func TestPartitionerOfExistingTopicIsNamed(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ template, partitioner string }{
		"fixed":        {harness.Unique("polled-"), "fnv1a"},
		"template":     {harness.Unique("polled-") + ".{aggregate_type}", "crc32"},
		"from the row": {"{aggregate_type}", "crc32"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := withPolledTopic(e2e.NewFixture(t, e2e.On("mysql")), c.template)
			f.Env["OUTBOXD_START"] = harness.DatedNow
			if name != "fixed" { // a row shows that the topic is the connector's
				f.CommitEvent("published", 10)
			}
			poll(f, c.partitioner, 5)
			e2e.RequireText(t, f.Reported("kafka.partitioner"), "no sample has the 20 distinct keys", true)
			p := f.StartActive()
			p.Stop(t)
			e2e.RequireText(t, p.Log(), "distinct keys", false)

			poll(f, c.partitioner, 59)
			fix := "Set OUTBOXD_KAFKA_PARTITIONER=" + c.partitioner
			e2e.RequireText(t, f.Run(0, "check"), fix, true) // a connector that has started goes on
			p = f.StartActive()
			p.Stop(t)
			e2e.RequireText(t, p.Log(), "kafka.partitioner", false)

			if err := os.Remove(filepath.Join(f.Dir, e2e.CheckpointFile)); err != nil {
				t.Fatal(err)
			}
			p = f.Start()
			e2e.RequireExit(t, p, 2, "start_choice_needed")
			for _, output := range []string{p.Log(), f.Run(2, "check")} {
				e2e.RequireText(t, output, fix, true)
				e2e.RequireText(t, output, "customer-", false)
			}
			f.CopyWith("OUTBOXD_KAFKA_PARTITIONER=murmur2").Run(0, "check")

			f.Env["OUTBOXD_KAFKA_PARTITIONER"] = c.partitioner
			e2e.RequireText(t, f.Reported("kafka.partitioner"), "OK "+c.partitioner+" explains the sampled keys of "+f.Topics[0], true)
			f.StartActive().Stop(t)
		})
	}
}

func TestAddedTableIsRefusedIfItsTopicHasAnotherPartitioner(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).WithName()
	withPolledTopic(f, harness.Unique("polled-")+".more")
	f.Env["OUTBOXD_TOPIC"] = strings.TrimSuffix(f.Topics[0], "more") + "{table}"
	poll(f, "crc32", 60)
	active := f.StartActive() // that topic is not yet the connector's

	f.CreateLikeOutbox("more")
	f.Set("OUTBOXD_TABLES=outbox,more")
	const fix = "OUTBOXD_KAFKA_PARTITIONER=murmur2"
	e2e.RequireText(t, f.Run(2, "check"), fix, true)
	standby := f.Start()
	line, _ := standby.WaitLog(t, "this standby could not publish", 0)
	e2e.RequireText(t, line.Text, fix, true)
	standby.Stop(t)
	active.Stop(t)
	e2e.RequireExit(t, f.Start(), 2, "start_choice_needed", "a connector of its own", fix)
	f.StartActive(fix).Stop(t)
}

func TestPreviewNamesNoPartitionForANullKey(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).WithTopics()
	f.CommitEvent("unused", 10)
	f.Env["OUTBOXD_START"], f.Env["OUTBOXD_COLUMN_AGGREGATE_ID"], f.Env["OUTBOXD_ON_NULL_KEY"] = harness.DatedNow, "payload:$.absent", "null"
	e2e.RequireText(t, f.Run(0, "check"), "goes to any partition", true)
}

// Snapshots, the stream, released dead letters, recover and replay all keep a poller's keys on their partitions.
//
//test:tier nightly=fnv1a
func TestKeysKeepThePollersPartitions(t *testing.T) {
	t.Parallel()
	const keys = 12
	for _, partitioner := range []string{"crc32", "fnv1a"} {
		t.Run(partitioner, func(t *testing.T) {
			t.Parallel()
			f := e2e.NewFixture(t, e2e.On("postgres"))
			if partitioner == "fnv1a" {
				f.ExactlyOnce()
			}
			f.WithDeadLetter()
			withPolledTopic(f, harness.Unique("polled-"))
			f.Env["OUTBOXD_KAFKA_PARTITIONER"], f.Env["OUTBOXD_START"] = partitioner, "snapshot"
			want := poll(f, partitioner, keys)
			commit := func(bytes int) {
				for _, key := range harness.NumberedKeys(keys) {
					f.CommitEvent(string(key), bytes)
				}
			}
			commit(10)
			e2e.RequireText(t, f.Run(0, "check"), fmt.Sprint("goes to partition ", want["customer-11"]), true)
			p := f.StartActive("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=20000")
			commit(10)
			commit(30000)
			harness.Eventually(t, "each key has a parked event", func() bool {
				parked, _ := p.Metric("outboxd_parked_events") // cheaper to poll than the command
				return parked >= keys && len(f.ParkedList()) == keys
			})
			p.Stop(t)
			p = f.StartActive()
			f.Run(0, "parked", "release", "--all", "--yes")
			f.WaitDelivered()
			p.Stop(t)
			commit(10)
			f.LosePosition()
			f.RunWhenLeaseFree("recover", "--yes")
			f.Verify(0)
			f.Run(0, "replay", "--yes", "--since", "1d")

			f.Tail.WaitRecords(t, (1+2*4)*keys) // the poller's records, and four rounds with their replays
			for _, r := range harness.Records(t, f.Topics...) {
				if r.Partition != want[string(r.Key)] {
					t.Errorf("key %s is at %d/%d, want partition %d", r.Key, r.Partition, r.Offset, want[string(r.Key)])
				}
			}
		})
	}
}
