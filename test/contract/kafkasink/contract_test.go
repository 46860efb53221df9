package kafkasink

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap/zaptest"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/sink/sinktest"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestContractOnFakeKafka(t *testing.T) {
	sinktest.Run(t, func(t *testing.T) sinktest.Rig {
		c := fake(t)
		return sinktest.Rig{
			Sink:  open(t, kafka.Config{Brokers: c.ListenAddrs(), RejectAfter: time.Millisecond}, zaptest.NewLogger(t)),
			Topic: topic,
			Read:  func(t *testing.T) []sink.Message { return messages(read(t, c.ListenAddrs(), topic)) },
			Break: func(*testing.T) {
				c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.TopicAuthorizationFailed, Count: -1})
			},
		}
	})
}

//test:tier core
func TestContractOnKafka(t *testing.T) {
	for _, compression := range []string{"none", "lz4", "zstd", "snappy", "gzip"} {
		t.Run(compression, func(t *testing.T) {
			sinktest.Run(t, func(t *testing.T) sinktest.Rig {
				name, brokers := harness.Unique("kafkasink-"), harness.Brokers(t)
				harness.CreateTopics(t, 6, name)
				return sinktest.Rig{
					Sink:  open(t, kafka.Config{Brokers: brokers, Compression: compression}, zaptest.NewLogger(t)),
					Topic: name,
					Read:  func(t *testing.T) []sink.Message { return messages(read(t, brokers, name)) },
					Break: func(t *testing.T) { harness.SetTopicConfig(t, name, "max.message.bytes", "1") },
				}
			})
		})
	}
}
