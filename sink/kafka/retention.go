package kafka

import (
	"context"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/internal/topics"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// hasColumnTimestamp reports whether m keeps its timestamp however old that is. The producer replaces any other.
func hasColumnTimestamp(m *sink.Message) bool { return !m.DefaultTimestamp && !m.Timestamp.IsZero() }

// Retentions is Sink.CheckRetention for a command, which asks before it has a sink. It inspects each topic once.
type Retentions struct {
	cfg     Config
	byTopic map[string]time.Duration // as Topic.Retention
}

// NewRetentions does not connect.
func NewRetentions(cfg Config) *Retentions {
	return &Retentions{cfg: cfg, byTopic: map[string]time.Duration{}}
}

// Check returns a refusal if Kafka could delete m before it is consumed. It returns nil if the topic does not exist, or
// its settings cannot be read.
func (r *Retentions) Check(ctx context.Context, m *sink.Message) *sink.Refusal {
	if !hasColumnTimestamp(m) {
		return nil
	}
	retention, isKnown := r.byTopic[m.Topic]
	if !isKnown {
		topic, _ := Inspect(ctx, r.cfg, m.Topic)
		retention = topic.Retention
		r.byTopic[m.Topic] = retention
	}
	if retention == 0 || !topics.ExpiresOnArrival(time.Since(m.Timestamp), retention) {
		return nil
	}
	return expiryRefusal(r.cfg.Cluster(), m, retention)
}

func expiryRefusal(cluster kafkaconn.Cluster, m *sink.Message, retention time.Duration) *sink.Refusal {
	return &sink.Refusal{
		Reason: ReasonBadTimestamp,
		Detail: fmt.Sprintf("its timestamp is %s, and topic %q keeps a record for only %s after its timestamp",
			m.Timestamp.UTC().Format(time.RFC3339), m.Topic, retention),
		Advice: fault.Join(
			fault.Detail("If it were sent, Kafka could delete the record before any consumer has read it."),
			fault.Run("To keep old records, run this, and restore the retention only once consumers have read them:",
				cluster.AlterCommand(m.Topic, "retention.ms=-1")),
			fault.Run("Or give the topic's records the time of their arrival, in place of the column's:",
				cluster.AlterCommand(m.Topic, "message.timestamp.type=LogAppendTime"))),
	}
}
