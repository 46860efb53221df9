package cluster

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/zap/zaptest"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestPartitioningMatchesJavaClient(t *testing.T) {
	comparePartitions(t, "murmur2", produceWithJava)
}

func TestPartitioningMatchesLibrdkafka(t *testing.T) {
	python := harness.Output(t, harness.RequireEnv(t, "OUTBOXD_TEST_CTL"), "tool", "python") + "/bin/python"
	comparePartitions(t, "crc32", func(t *testing.T, keys [][]byte, topics []string) {
		harness.Output(t, python, append([]string{"testdata/parity.py", strings.Join(harness.Brokers(t), ","), writeKeys(t, keys)}, topics...)...)
	})
}

func TestPartitioningMatchesSarama(t *testing.T) {
	comparePartitions(t, "fnv1a", func(t *testing.T, keys [][]byte, topics []string) {
		for _, topic := range topics {
			harness.ProduceWithSarama(t, topic, keys, nil, nil)
		}
	})
}

// comparePartitions requires the sink and another client to assign each of 10,000 keys to the same partition, for
// several partition counts.
func comparePartitions(t *testing.T, partitioner string, produce func(t *testing.T, keys [][]byte, topics []string)) {
	counts := []int32{1, 3, 6, 12, 50}
	keys := distinctKeys(10_000)
	var theirs, ours []string
	for _, n := range counts {
		theirs, ours = append(theirs, harness.Unique("parity-client-")), append(ours, harness.Unique("parity-"))
		harness.CreateTopics(t, n, theirs[len(theirs)-1], ours[len(ours)-1])
	}
	for _, topic := range append(theirs, ours...) {
		waitInSync(t, topic)
	}
	produce(t, keys, theirs)

	cfg := directConfig(t)
	cfg.Partitioner = partitioner
	s, err := kafka.Open(t.Context(), cfg, zaptest.NewLogger(t))
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, len(ours))
	for _, topic := range ours {
		batch := make([]sink.Message, len(keys))
		for i, key := range keys {
			batch[i] = sink.Message{Topic: topic, Key: key, Value: []byte{}}
		}
		s.Publish(t.Context(), batch, func(err error) { done <- err })
	}
	for range ours {
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	for i, n := range counts {
		want, got := partitionsByKey(t, theirs[i]), partitionsByKey(t, ours[i])
		if len(want) != len(keys) || len(got) != len(keys) {
			t.Errorf("%d partitions: the client wrote %d keys and the sink %d, want %d", n, len(want), len(got), len(keys))
		}
		differ := 0
		for key, at := range want {
			if got[key] != at {
				if differ++; differ <= 5 {
					t.Errorf("%d partitions: key %x is in partition %d, the client put it in %d", n, key, got[key], at)
				}
			}
		}
		t.Logf("%d partitions: %d keys, %d assigned differently", n, len(keys), differ)
	}
}

// distinctKeys returns n keys: the empty key, ASCII, UTF-8 and arbitrary bytes.
func distinctKeys(n int) [][]byte {
	random := rand.New(rand.NewPCG(1, 2))
	seen, keys := map[string]bool{"": true}, [][]byte{{}}
	for len(keys) < n {
		var key []byte
		switch len(keys) % 3 {
		case 0:
			key = fmt.Appendf(nil, "order-%d", random.Uint64N(1<<40))
		case 1:
			for range 1 + random.IntN(12) {
				key = append(key, string(rune(0x20+random.IntN(0x2f00)))...)
			}
		case 2:
			for range 1 + random.IntN(40) {
				key = append(key, byte(random.Uint32()))
			}
		}
		if !seen[string(key)] {
			seen[string(key)], keys = true, append(keys, key)
		}
	}
	return keys
}

// writeKeys returns a file that has each key after its length.
func writeKeys(t *testing.T, keys [][]byte) string {
	t.Helper()
	var file bytes.Buffer
	for _, key := range keys {
		_ = binary.Write(&file, binary.BigEndian, uint32(len(key))) // writing to a Buffer cannot fail
		file.Write(key)
	}
	path := filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(path, file.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func produceWithJava(t *testing.T, keys [][]byte, topics []string) {
	t.Helper()
	args := append([]string{
		"-cp", harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA_LIBS") + "/*", "testdata/Parity.java",
		strings.Join(harness.Brokers(t), ","), writeKeys(t, keys),
	}, topics...)
	if out, err := exec.CommandContext(t.Context(), "java", args...).CombinedOutput(); err != nil {
		t.Fatalf("run the Java client (requires JDK 25): %v\n%s", err, out)
	}
}

// partitionsByKey returns the partition of each key in a topic.
func partitionsByKey(t *testing.T, topic string) map[string]int32 {
	t.Helper()
	byKey := make(map[string]int32)
	for _, r := range harness.Records(t, topic) {
		byKey[string(r.Key)] = r.Partition
	}
	return byKey
}
