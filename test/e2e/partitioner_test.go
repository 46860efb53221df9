package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/test/support/harness"
)

// withPolledTopic gives the fixture one topic, named by template. Other tests must not sample it, so it lacks their prefix.
func (f *fixture) withPolledTopic(template string) *fixture {
	f.env["OUTBOXD_TOPIC"] = template
	f.types, f.topics = f.types[:1], []string{strings.ReplaceAll(template, "{aggregate_type}", f.types[0])}
	return f.withTopics()
}

// poll produces n keys as a poller with the named partitioner does, and returns their partitions.
func (f *fixture) poll(partitioner string, n int) map[string]int32 {
	f.t.Helper()
	harness.ProduceWithSarama(f.t, f.topics[0], harness.NumberedKeys(n), []byte("{}"), func(c *sarama.Config) {
		if partitioner == "crc32" { // package cluster has the comparison with librdkafka itself
			c.Producer.Partitioner = sarama.NewConsistentCRCHashPartitioner
		}
	})
	placed := map[string]int32{}
	for _, r := range harness.Records(f.t, f.topics...) {
		placed[string(r.Key)] = r.Partition
	}
	return placed
}

func requireText(t *testing.T, output, text string, want bool) {
	t.Helper()
	if strings.Contains(output, text) != want {
		t.Errorf("%q is present: %t, want %t\n%s", text, !want, want, output)
	}
}

//test:tier brokers
func TestPartitionerOfExistingTopicIsNamed(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ template, partitioner string }{
		"fixed":        {harness.Unique("polled-"), "fnv1a"},
		"template":     {harness.Unique("polled-") + ".{aggregate_type}", "crc32"},
		"from the row": {"{aggregate_type}", "crc32"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, on("mysql")).withPolledTopic(c.template)
			f.env["OUTBOXD_START"] = "now"
			if name == "from the row" {
				f.commitEvent("published", 10)
			}
			f.poll(c.partitioner, 5)
			requireText(t, f.run(0, "check"), "no sample has the 20 distinct keys", true)

			f.poll(c.partitioner, 59)
			var p *harness.Process
			harness.Eventually(t, "a first start samples the topic within its time limit", func() bool {
				_ = os.Remove(filepath.Join(f.dir, checkpointFile))
				p = f.startActive()
				p.Stop(t)
				return !strings.Contains(p.Log(), "not compared")
			})
			for _, output := range []string{p.Log(), f.run(0, "check")} {
				requireText(t, output, "Set OUTBOXD_KAFKA_PARTITIONER="+c.partitioner, true)
				requireText(t, output, "customer-", false)
			}
			p = f.startActive()
			p.Stop(t)
			requireText(t, p.Log(), "kafka.partitioner", false)

			f.env["OUTBOXD_KAFKA_PARTITIONER"] = c.partitioner
			requireText(t, f.run(0, "check"), c.partitioner+" explains the sampled keys of "+f.topics[0], true)
		})
	}
}

func TestPreviewNamesNoPartitionForANullKey(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("mysql")).withTopics()
	f.commitEvent("unused", 10)
	f.env["OUTBOXD_START"], f.env["OUTBOXD_COLUMN_AGGREGATE_ID"], f.env["OUTBOXD_ON_NULL_KEY"] = "now", "payload:$.absent", "null"
	requireText(t, f.run(0, "check"), "goes to any of them", true)
}

// Snapshots, the stream, released dead letters, recover and replay all keep a poller's keys on their partitions.
func TestKeysKeepThePollersPartitions(t *testing.T) {
	t.Parallel()
	const keys = 12
	for _, partitioner := range []string{"crc32", "fnv1a"} {
		t.Run(partitioner, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, on("postgres"))
			if partitioner == "fnv1a" {
				f.exactlyOnce()
			}
			f.withDeadLetter()
			f.withPolledTopic(harness.Unique("polled-"))
			f.env["OUTBOXD_KAFKA_PARTITIONER"], f.env["OUTBOXD_START"] = partitioner, "snapshot"
			want := f.poll(partitioner, keys)
			commit := func(bytes int) {
				for _, key := range harness.NumberedKeys(keys) {
					f.commitEvent(string(key), bytes)
				}
			}
			commit(10)
			requireText(t, f.run(0, "check"), fmt.Sprint("goes to partition ", want["customer-11"]), true)
			p := f.startActive("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=20000")
			commit(10)
			commit(30000)
			harness.Eventually(t, "each key has a parked event", func() bool { return len(f.parkedList()) == keys })
			p.Stop(t)
			p = f.startActive()
			f.run(0, "parked", "release", "--all", "--yes")
			f.waitDelivered()
			p.Stop(t)
			commit(10)
			f.losePosition()
			f.runWhenLeaseFree("recover", "--yes")
			f.verify(0)
			f.run(0, "replay", "--yes", "--since", "1d")

			f.tail.WaitRecords(t, (1+2*4)*keys) // the poller's records, and four rounds with their replays
			for _, r := range harness.Records(t, f.topics...) {
				if r.Partition != want[string(r.Key)] {
					t.Errorf("key %s is at %d/%d, want partition %d", r.Key, r.Partition, r.Offset, want[string(r.Key)])
				}
			}
		})
	}
}
