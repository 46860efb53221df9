package main

import (
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/support/harness"
)

// warmed holds the clusters that are warm, by their first broker.
var warmed = make(map[string]bool)

// warmBroker sends small requests until the broker's JVM has compiled their code paths.
// Otherwise the compiler would take CPU from whichever contender runs first. It warms each cluster once.
func warmBroker(b *testing.B, options ...kgo.Opt) {
	b.Helper()
	brokers := harness.Brokers(b)
	if warmed[brokers[0]] || *warmFor == 0 {
		return
	}
	warmed[brokers[0]] = true
	const clients = 4
	topic := harness.Unique("warm-")
	harness.CreateTopics(b, partitions, topic)
	options = append([]kgo.Opt{kgo.DefaultProduceTopic(topic), kgo.ConsumeTopics(topic), kgo.ProducerLinger(0)}, options...)
	until := time.Now().Add(*warmFor * time.Duration(len(brokers))) // they share the processors
	var all sync.WaitGroup
	for range clients {
		client := newClient(b, options...)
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
