package main

import (
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/harness"
)

var warmed sync.Once

// warmBroker sends small requests until the broker's JVM has compiled their code paths.
// Otherwise the compiler would take CPU from whichever contender runs first.
func warmBroker(b *testing.B) {
	b.Helper()
	const clients = 4
	topic := harness.Unique("warm-")
	harness.CreateTopics(b, partitions, topic)
	until := time.Now().Add(*warmFor)
	var all sync.WaitGroup
	for range clients {
		client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(b)...), kgo.DefaultProduceTopic(topic), kgo.ConsumeTopics(topic), kgo.ProducerLinger(0))
		if err != nil {
			b.Fatal(err)
		}
		defer client.Close()
		all.Go(func() {
			for time.Now().Before(until) {
				if err := client.ProduceSync(b.Context(), kgo.StringRecord("warm")).FirstErr(); err != nil {
					b.Errorf("produce: %v", err)
					return
				}
				client.PollRecords(b.Context(), 0)
			}
		})
	}
	all.Wait()
}
