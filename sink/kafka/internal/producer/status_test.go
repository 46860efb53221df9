package producer

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"
)

func TestReportsLongWaitForBroker(t *testing.T) {
	t.Parallel()
	start := time.Now()
	for _, c := range []struct {
		name     string
		waited   time.Duration
		change   func(*Producer, *partition)
		reported bool
	}{
		{"silent", 6 * time.Second, func(*Producer, *partition) {}, true},
		{"briefly silent", 4 * time.Second, func(*Producer, *partition) {}, false},
		{"throttled", 6 * time.Second, func(p *Producer, _ *partition) { p.throttling.lastEnds = start.Add(time.Minute) }, false},
		{"without the lease", 6 * time.Second, func(p *Producer, _ *partition) { p.guard = func() bool { return false } }, false},
		{"out of reach", 6 * time.Second, func(_ *Producer, part *partition) {
			part.lostBroker, part.sender = part.sender.broker, nil
			part.batch.inFlight, part.batch.lastErr = false, io.EOF
		}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			p := newTestProducer()
			p.openRequests[&Request{}] = struct{}{}
			p.partitions.grow("orders", 1, ID{})
			part := p.partitions.byTopic["orders"][0]
			part.sender = &sender{broker: sarama.NewBroker("kafka-2:9092"), waitingSince: start}
			part.batch = &batch{partition: part, created: start, inFlight: true}
			c.change(p, part)

			r := p.brokerWait(start.Add(c.waited))
			if (r != nil) != c.reported {
				t.Fatalf("blocker = %v, want one: %t", r, c.reported)
			}
			if r != nil && !strings.Contains(r.What, `(kafka-2:9092) has not acknowledged the events for partition 0 of topic "orders"`) {
				t.Errorf("blocker = %q", r.What)
			}
		})
	}
}
