package records

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

const codecWarning = "WARN kafka.compression"

// newCodecFixture has a topic of one partition, with the given compression.type and one record of another producer.
func newCodecFixture(t *testing.T, topicCodec string, theirs sarama.CompressionCodec) *e2e.Fixture {
	t.Helper()
	f := e2e.NewFixture(t, e2e.On("mysql"))
	prefix := harness.Unique("codec-")
	f.Env["OUTBOXD_TOPIC"] = prefix + ".{aggregate_type}"
	f.Topics = []string{prefix + "." + f.Types[0]}
	harness.CreateTopic(t, f.Topics[0], 1, map[string]string{"compression.type": topicCodec})
	harness.ProduceWithSarama(t, f.Topics[0], harness.NumberedKeys(1), []byte("{}"), func(c *sarama.Config) { c.Producer.Compression = theirs })
	return f
}

// codecAt returns the codec of an existing record in partition 0.
func codecAt(t *testing.T, topic string, offset int64) sarama.CompressionCodec {
	t.Helper()
	start := map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(offset)}}
	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(t)...), kgo.ConsumePartitions(start))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	fetches := client.PollRecords(t.Context(), 1)
	if err := fetches.Err(); err != nil {
		t.Fatal(err)
	}
	return sarama.CompressionCodec(fetches.Records()[0].Attrs.CompressionType())
}

//test:tier brokers=snappy
func TestCodecOfExistingTopicIsNamed(t *testing.T) {
	t.Parallel()
	for _, theirs := range []sarama.CompressionCodec{sarama.CompressionNone, sarama.CompressionSnappy} {
		t.Run(theirs.String(), func(t *testing.T) {
			t.Parallel()
			f := newCodecFixture(t, "producer", theirs)
			fix := "Set OUTBOXD_KAFKA_COMPRESSION=" + theirs.String()
			report := f.Run(0, "check")
			e2e.RequireText(t, report, codecWarning, true)
			e2e.RequireText(t, report, fix, true)
			if t.Failed() {
				return
			}
			harness.Eventually(t, "a first start samples the topic within its time limit, and warns", func() bool {
				_ = os.Remove(filepath.Join(f.Dir, e2e.CheckpointFile))
				p := f.StartActive()
				p.Stop(t)
				return strings.Contains(p.Log(), fix)
			})

			f.Env["OUTBOXD_KAFKA_COMPRESSION"] = theirs.String()
			e2e.RequireText(t, f.Run(0, "check"), codecWarning, false)
			f.StartActive()
			f.CommitEvent("customer-0", 1000)
			harness.NewTail(t, f.Topics...).WaitRecords(t, 2)
			if ours := codecAt(t, f.Topics[0], 1); ours != theirs {
				t.Errorf("after the fix, outboxd wrote %s, want %s", ours, theirs)
			}
		})
	}
}

func TestCodecIsNotFlaggedWithoutCause(t *testing.T) {
	t.Parallel()
	t.Run("the brokers recompress", func(t *testing.T) {
		t.Parallel()
		f := newCodecFixture(t, "gzip", sarama.CompressionNone)
		e2e.RequireText(t, f.Run(0, "check"), codecWarning, false)
	})
	t.Run("only commit markers are uncompressed", func(t *testing.T) {
		t.Parallel()
		f := newCodecFixture(t, "producer", sarama.CompressionLZ4).ExactlyOnce()
		f.StartActive()
		f.CommitEvent("customer-0", 10)
		harness.NewTailAt(t, f.Level, f.Topics...).WaitRecords(t, 2)
		e2e.RequireText(t, f.Run(0, "check"), codecWarning, false)
	})
}
