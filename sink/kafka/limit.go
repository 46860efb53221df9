package kafka

import (
	"errors"
	"strconv"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/cmdline"
	"github.com/outboxd/outboxd/sink"
)

// Limits knows what the topics in use take: their max.message.bytes where we may ask
// for it, else what was refused tells. The brokers measure a batch as it is compressed, so
// beyond it a message may be refused and need not be. The sinks of one process share
// it, or each would end by a refusal before it knows.
type Limits struct {
	mu     sync.Mutex
	topics map[string]limit
	warned map[string]bool // tables that came near a limit
}

// limit is what a topic takes in one batch.
type limit struct {
	bytes int
	told  bool // by the brokers' settings
}

// NewLimits knows nothing yet.
func NewLimits() *Limits { return &Limits{topics: map[string]limit{}, warned: map[string]bool{}} }

func (l *Limits) of(topic string) (limit, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	of, known := l.topics[topic]
	return of, known
}

func (l *Limits) set(topic string, of limit) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.topics[topic] = of
}

// refused notes a message that was too large. Others that are smaller, and compress
// less, may be as well.
func (l *Limits) refused(m *sink.Message) {
	if of, known := l.of(m.Topic); !known || onWire(m) < of.bytes {
		l.set(m.Topic, limit{bytes: onWire(m) / 2})
	}
}

// taken notes a message that was tried and is durable, and reports whether it is larger than
// what its topic was known to take.
func (l *Limits) taken(m *sink.Message) bool {
	of, known := l.of(m.Topic)
	size := onWire(m) + batchOverhead
	if !known || size <= of.bytes {
		return false
	}
	if !of.told {
		l.set(m.Topic, limit{bytes: size})
	}
	return true
}

// near reports, once for each table, that one of its events came near a limit.
func (l *Limits) near(table string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.warned[table] {
		return false
	}
	l.warned[table] = true
	return true
}

// small messages are below every limit worth a look: they cost one comparison.
const small = 8 << 10

// learn asks for a topic's limit. Without the right to, it is not known.
func (s *Sink) learn(topic string) {
	admin, err := sarama.NewClusterAdminFromClient(s.client) // closing it would close the client
	if err != nil {
		return
	}
	const name = "max.message.bytes"
	question := []*sarama.ConfigResource{{Type: sarama.TopicResource, Name: topic, ConfigNames: []string{name}}}
	answers, err := admin.DescribeConfigs(question, sarama.DescribeConfigsOptions{})
	for tries := 0; errors.Is(err, sarama.ErrNotConnected) && tries < 5; tries++ { // somebody else is about to open that connection
		select {
		case <-time.After(minPause):
		case <-s.stop:
			return
		}
		answers, err = admin.DescribeConfigs(question, sarama.DescribeConfigsOptions{})
	}
	if err == nil && len(answers) != 1 {
		err = sarama.ErrIncompleteResponse
	}
	if err == nil {
		err = code(answers[0].ErrorCode)
	}
	if err != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.err == nil { // Close does not wait for this goroutine, and the logger may be gone after it
			s.log.Debug("the topic's limit is not known", zap.String("topic", topic), zap.Error(err))
		}
		return
	}
	for _, e := range answers[0].Configs {
		if n, err := strconv.Atoi(e.Value); err == nil && e.Name == name {
			s.cfg.Limits.set(topic, limit{bytes: n, told: true})
		}
	}
}

// Isolate implements sink.Isolator: a message beyond what its topic takes
// uncompressed. It warns once for each table of one that comes near the limit.
func (s *Sink) Isolate(m *sink.Message) bool {
	size := m.Size()
	if size < small {
		return false
	}
	of, known := s.cfg.Limits.of(m.Topic)
	limit := s.cfg.MaxMessageBytes
	if known && of.told {
		limit = min(limit, of.bytes)
	}
	if size >= limit/5*4 && s.cfg.Limits.near(m.Table) {
		s.log.Warn("an event is near the limit of OUTBOXD_KAFKA_MAX_MESSAGE_BYTES or of its topic, or beyond what the topic takes uncompressed; larger ones will be refused",
			zap.String("table", m.Table), zap.String("id", cmdline.EventID(m.ID)), zap.String("topic", m.Topic), zap.Int("bytes", size), zap.Int("limit", limit))
	}
	return known && onWire(m)+batchOverhead > of.bytes
}
