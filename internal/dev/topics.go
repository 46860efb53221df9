package dev

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/outboxd/outboxd/internal/base/retry"
)

const topicCheckInterval = 500 * time.Millisecond

// topicWatch notices that a topic was deleted or replaced, and so has lost the events that were delivered to it. That
// ends the round, and the next one publishes the table again. A producer would notice only with the next event, and
// would then just create the topic again.
type topicWatch struct {
	lookUp func(ctx context.Context, names []string) (ids map[string]string, err error)

	unreachable atomic.Bool // the last check failed

	mu  sync.Mutex
	ids map[string]string // Kafka's topic IDs, by name; "" until the first check after a delivery
}

// delivered adds a topic to the watch.
func (w *topicWatch) delivered(topic string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, known := w.ids[topic]; !known {
		w.ids[topic] = ""
	}
}

// run returns an error when a topic is gone or replaced, and nil when ctx ends.
func (w *topicWatch) run(ctx context.Context) error {
	for retry.Sleep(ctx, topicCheckInterval) == nil {
		if topic := w.findLost(ctx); topic != "" {
			return fmt.Errorf("topic %q was deleted, or Kafka was replaced", topic)
		}
	}
	return nil
}

// findLost returns a topic that is gone or has another ID, or "".
func (w *topicWatch) findLost(ctx context.Context) string {
	w.mu.Lock()
	names := slices.Sorted(maps.Keys(w.ids))
	w.mu.Unlock()
	current, err := w.lookUp(ctx, names)
	w.unreachable.Store(err != nil)
	if err != nil {
		return ""
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	for _, name := range names {
		id, exists := current[name]
		if !exists || (w.ids[name] != "" && w.ids[name] != id) {
			return name
		}
		w.ids[name] = id
	}
	return ""
}
