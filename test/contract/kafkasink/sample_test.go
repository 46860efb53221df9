package kafkasink

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/sink/kafka/partitioner"
	"github.com/outboxd/outboxd/test/support/harness"
)

func sampleTopic(ctx context.Context, t *testing.T, name string) kafkaconn.KeySample {
	t.Helper()
	samples, err := kafkaconn.Cluster{Brokers: harness.Brokers(t)}.SampleKeys(ctx, []string{name})
	if err != nil || len(samples) != 1 {
		t.Fatalf("%d samples, error %v", len(samples), err)
	}
	return samples[0]
}

// A huge record, however well it compresses, must not exhaust the memory of a first start.
func TestSamplingReadsEveryCodecButNoHugeBatch(t *testing.T) {
	t.Parallel()
	for codec := range sarama.CompressionZSTD + 1 {
		t.Run(codec.String(), func(t *testing.T) {
			name := harness.Unique("sampled-")
			harness.DeleteTopicsLater(t, name)
			harness.CreateTopic(t, name, 2, map[string]string{"max.message.bytes": "8000000"})
			harness.ProduceWithSarama(t, name, harness.NumberedKeys(40), make([]byte, 150_000), func(c *sarama.Config) {
				c.Producer.Compression, c.Producer.Flush.MaxMessages = codec, 4
			})
			s := sampleTopic(testContext(t), t, name)
			if got, _ := s.Identify(partitioner.Murmur2); got != partitioner.FNV1a || s.Err != nil {
				t.Errorf("%d keys were taken for %s; error %v", s.Keys(), got, s.Err)
			}

			name += "-huge"
			harness.DeleteTopicsLater(t, name)
			harness.CreateTopic(t, name, 1, map[string]string{"max.message.bytes": "8000000"})
			harness.ProduceWithSarama(t, name, harness.NumberedKeys(1), make([]byte, 3<<20), func(c *sarama.Config) {
				c.Producer.Compression, c.Producer.MaxMessageBytes = codec, 4<<20
			})
			if s = sampleTopic(testContext(t), t, name); s.Keys() != 0 || !strings.Contains(fmt.Sprint(s.Err), "too large") {
				t.Errorf("%d keys, error %v", s.Keys(), s.Err)
			}
		})
	}
}

func TestSamplingReadsOnlyTheLastRecords(t *testing.T) {
	t.Parallel()
	harness.Setenv(t, "OUTBOXD_TEST_KAFKA", fake(t).ListenAddrs()[0])
	keys := harness.NumberedKeys(3000)
	harness.ProduceWithSarama(t, topic, keys, nil, func(c *sarama.Config) { c.Producer.Partitioner = sarama.NewMurmur2Partitioner })
	harness.ProduceWithSarama(t, topic, keys, nil, nil)
	if s := sampleTopic(testContext(t), t, topic); s.Keys() != 100 || s.Matches(partitioner.FNV1a) != 100 {
		t.Errorf("%d keys, %d of them from the last producer", s.Keys(), s.Matches(partitioner.FNV1a))
	}
}

func TestSamplingDoesNotWaitForASilentBroker(t *testing.T) {
	t.Parallel()
	cluster := fake(t)
	harness.Setenv(t, "OUTBOXD_TEST_KAFKA", cluster.ListenAddrs()[0])
	harness.ProduceWithSarama(t, topic, harness.NumberedKeys(60), nil, nil)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	cluster.ControlKey(kmsg.Fetch.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		cancel()
		return nil, nil, true
	})
	if s := sampleTopic(ctx, t, topic); s.Keys() != 0 || s.Err == nil || strings.Contains(s.Err.Error(), "timeout") {
		t.Errorf("%d keys, error %v", s.Keys(), s.Err)
	}
}
