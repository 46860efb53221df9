package topics

import (
	"sync"
	"sync/atomic"
	"time"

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

// smallMessage is below any usual limit.
const smallMessage = 8 << 10

// Limits holds what is known about the messages that each topic accepts, and outlives a Cache. It is safe for
// concurrent use.
//
// The largest batch is the topic's max.message.bytes if that can be read, and otherwise an estimate from rejected
// messages. Brokers measure the compressed batch, so a larger message may still be accepted.
type Limits struct {
	// These spare the usual message a lookup under mu.
	smallUpTo   atomic.Int64 // smallMessage, or a lower limit that has rejected a message
	anyRejected atomic.Bool  // rejected is not empty

	mu            sync.Mutex
	topics        map[string]limit
	warned        map[string]bool        // tables with an event near a limit
	rejected      map[string]*rejections // by topic
	rejectedUntil time.Time              // when all of those are out of date
}

type limit struct {
	bytes      int
	configured bool // read from the topic's settings, not estimated
}

// NewLimits returns an empty Limits.
func NewLimits() *Limits {
	l := &Limits{topics: map[string]limit{}, warned: map[string]bool{}, rejected: map[string]*rejections{}}
	l.smallUpTo.Store(smallMessage)
	return l
}

// isSmall reports whether no topic is expected to reject m for its size.
func (l *Limits) isSmall(m *sink.Message) bool {
	return int64(EncodedSize(m)+BatchOverhead) <= l.smallUpTo.Load()
}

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

// recordTooLarge lowers the estimate after a broker rejected m as too large.
// It halves the size, because smaller messages may compress less well.
func (l *Limits) recordTooLarge(m *sink.Message) {
	l.mu.Lock()
	defer l.mu.Unlock()
	current, known := l.topics[m.Topic]
	if !known || EncodedSize(m) < current.bytes {
		current = limit{bytes: EncodedSize(m) / 2}
		l.topics[m.Topic] = current
	}
	l.smallUpTo.Store(min(l.smallUpTo.Load(), int64(current.bytes)))
}

// recordSize raises the estimate after a broker accepted m. It reports whether m exceeded the known limit.
func (l *Limits) recordSize(m *sink.Message) bool {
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
