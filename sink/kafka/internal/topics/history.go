package topics

import (
	"sync/atomic"

	"github.com/outboxd/outboxd/sink"
)

// History knows which topics have acknowledged the connector's events, also before this process started. If such a topic
// does not exist, it was deleted. The zero value and nil know none. It is safe for concurrent use.
type History struct{ source atomic.Pointer[deliveries] }

// deliveries is what the engine's sink.Ends has beyond that interface.
type deliveries interface{ HasDelivered(topic string) bool }

// Follow makes ends the source of the history, if it can tell.
func (h *History) Follow(ends sink.Ends) {
	if source, ok := ends.(deliveries); ok {
		h.source.Store(&source)
	}
}

// HasDelivered reports whether the topic is known to have acknowledged an event.
func (h *History) HasDelivered(topic string) bool {
	if h == nil {
		return false
	}
	source := h.source.Load()
	return source != nil && (*source).HasDelivered(topic)
}
