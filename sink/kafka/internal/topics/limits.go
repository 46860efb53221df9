package topics

import (
	"sync"

	"github.com/outboxd/outboxd/sink"
)

// Upper bounds on the framing in a record batch (KIP-98).
const (
	BatchOverhead  = 61 // the header of a batch
	RecordOverhead = 21 // a record's size, attributes, deltas and lengths
	headerOverhead = 10 // the lengths of a record header's name and value
)

// EncodedSize returns an upper bound on the uncompressed size of m in a record batch.
func EncodedSize(m *sink.Message) int {
	return m.Size() + RecordOverhead + headerOverhead*len(m.Headers)
}

// Limits holds the largest batch that each topic accepts: its max.message.bytes if that can be read, and otherwise an
// estimate from rejected messages. Brokers measure the compressed batch, so a larger message may still be accepted. It
// is safe for concurrent use.
type Limits struct {
	mu     sync.Mutex
	topics map[string]limit
	warned map[string]bool // tables with an event near a limit
}

type limit struct {
	bytes      int
	configured bool // read from the topic's settings, not estimated
}

// NewLimits returns an empty Limits.
func NewLimits() *Limits { return &Limits{topics: map[string]limit{}, warned: map[string]bool{}} }

func (l *Limits) get(topic string) (limit, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	found, ok := l.topics[topic]
	return found, ok
}

func (l *Limits) set(topic string, to limit) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.topics[topic] = to
}

// firstWarning reports true once per table.
func (l *Limits) firstWarning(table string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	first := !l.warned[table]
	l.warned[table] = true
	return first
}

// Configured returns the topic's max.message.bytes, if it has been read.
func (l *Limits) Configured(topic string) (bytes int, ok bool) {
	found, _ := l.get(topic)
	return found.bytes, found.configured
}

// RecordRejected lowers the estimate after a broker rejected m as too large.
// It halves the size, because smaller messages may compress less well.
func (l *Limits) RecordRejected(m *sink.Message) {
	if current, known := l.get(m.Topic); !known || EncodedSize(m) < current.bytes {
		l.set(m.Topic, limit{bytes: EncodedSize(m) / 2})
	}
}

// RecordAccepted raises the estimate after a broker accepted m. It reports whether m exceeded the known limit, which
// suggests that the topic's setting was raised.
func (l *Limits) RecordAccepted(m *sink.Message) bool {
	current, known := l.get(m.Topic)
	size := EncodedSize(m) + BatchOverhead
	if !known || size <= current.bytes {
		return false
	}
	if !current.configured {
		l.set(m.Topic, limit{bytes: size})
	}
	return true
}
