package pipeline

import (
	"sync"
	"time"

	"github.com/outboxd/outboxd/sink"
)

// deliveryCounter counts events once consumers can see them: on acknowledgement or, with exactly-once delivery, on
// commit. It is safe for concurrent use.
type deliveryCounter struct {
	hooks       *Hooks
	status      *statusBoard
	exactlyOnce bool

	mu          sync.Mutex
	uncommitted []delivery
}

// delivery summarizes an acknowledged batch without retaining its messages.
type delivery struct {
	runs         []topicRun
	oldestCommit time.Time // when its first row committed in the database
}

// topicRun counts consecutive messages with the same table and topic.
type topicRun struct {
	table, topic string
	events       int
}

func (c *deliveryCounter) acknowledged(messages []sink.Message, oldestCommit time.Time) {
	c.add(summarize(messages, oldestCommit))
}

// summarize groups messages into runs, so that the Delivered hook is called once per run and not per event.
func summarize(messages []sink.Message, oldestCommit time.Time) delivery {
	d := delivery{oldestCommit: oldestCommit}
	for start := 0; start < len(messages); {
		first := &messages[start]
		end := start + 1
		for end < len(messages) && sameRun(first, &messages[end]) {
			end++
		}
		d.runs = append(d.runs, topicRun{table: first.Table, topic: first.Topic, events: end - start})
		start = end
	}
	return d
}

func sameRun(a, b *sink.Message) bool { return a.Topic == b.Topic && a.Table == b.Table }

// add counts d now or, with exactly-once delivery, keeps it for takeUncommitted.
func (c *deliveryCounter) add(d delivery) {
	if !c.exactlyOnce {
		c.count(d)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.uncommitted = append(c.uncommitted, d)
}

// takeUncommitted returns the deliveries since its last call. The saver passes them to count if its commit succeeds.
func (c *deliveryCounter) takeUncommitted() []delivery {
	c.mu.Lock()
	defer c.mu.Unlock()
	deliveries := c.uncommitted
	c.uncommitted = nil
	return deliveries
}

// count reports deliveries to the hooks and the status.
func (c *deliveryCounter) count(deliveries ...delivery) {
	now := time.Now()
	events := 0
	for _, d := range deliveries {
		for _, run := range d.runs {
			events += run.events
			c.hooks.Delivered(run.table, run.topic, run.events)
		}
		c.hooks.Latency(now.Sub(d.oldestCommit))
	}
	c.status.update(func(s *Status) {
		s.EventsDelivered += uint64(events)
		s.LastDelivered = now
	})
}
