package app

import (
	"context"
	"fmt"
	"io"
	"sync"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/deadletter"
	"github.com/outboxd/outboxd/internal/metrics"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/sink/stdout"
)

func openSink(c *config.Config, st components.Store, out io.Writer, m *metrics.Metrics, log *zap.Logger) (func(context.Context) (sink.Sink, error), error) {
	switch c.Sink {
	case "kafka":
		log := log.Named("kafka")
		cfg := components.Kafka(c)
		cfg.PossibleRepeat, cfg.Retried, cfg.Limits = m.PossibleRepeat, m.Retried, kafka.NewLimits()
		if c.Delivery == config.ExactlyOnce {
			cfg.Aside = ops.DeadLetterReadiness(c, log)
			cfg.Last = lastTransaction(c, st)
		}
		var warn sync.Once
		return func(ctx context.Context) (sink.Sink, error) {
			if ops.Parks(c) {
				if err := ops.EnsureDeadLetterTopic(ctx, c, log); err != nil {
					return nil, err
				}
			}
			s, err := kafka.Open(ctx, cfg, log)
			if err != nil {
				return nil, err // not s: a nil *Sink would be no nil Sink
			}
			warn.Do(func() { ops.LogKafkaWarnings(ctx, c, log) })
			return s, nil
		}, nil
	case "stdout":
		output := &stdout.Output{Writer: out}
		return func(context.Context) (sink.Sink, error) { return stdout.New(output), nil }, nil
	default:
		return nil, fmt.Errorf("build sink: %q is not known", c.Sink)
	}
}

// lastTransaction finds what the newest checkpoint tells of the transaction it is in.
func lastTransaction(c *config.Config, st components.Store) func(context.Context) (kafka.Last, error) {
	places, ok := st.(*topic.Store)
	if !ok {
		return nil
	}
	return func(ctx context.Context) (kafka.Last, error) {
		header, open, err := places.Header(ctx, kafka.TransactionHeader)
		return kafka.Last{Topic: c.Checkpoint.Topic, Header: header, Open: open}, err
	}
}

// newTransactions gives nil unless delivery is exactly-once.
func newTransactions(c *config.Config, st components.Store) *pipeline.Transactions {
	places, ok := st.(*topic.Store)
	if c.Delivery != config.ExactlyOnce || !ok { // config has seen to it that it is a topic
		return nil
	}
	return &pipeline.Transactions{
		Interval: c.Transaction.Interval, Timeout: c.Transaction.Timeout,
		Records: func(place checkpoint.Checkpoint) (messages []sink.Message) {
			for _, r := range places.Records(place) {
				messages = append(messages, sink.Message{Topic: c.Checkpoint.Topic, Key: r.Key, Value: r.Value})
			}
			return messages
		},
		Saved: places.Saved,
	}
}

// newDeadLetters gives what keeps parked events; nil where the sink has no topics.
func newDeadLetters(c *config.Config) pipeline.DeadLetters {
	if c.Sink != "kafka" {
		return nil
	}
	return deadletter.New(deadletter.Config{
		Conn: components.KafkaConn(c), Topic: c.DeadLetterTopic, Name: c.Name, MaxBytes: c.Kafka.MaxMessageBytes,
		Limit: func(ctx context.Context) int {
			t, err := kafka.Inspect(ctx, components.Kafka(c), c.DeadLetterTopic)
			if err != nil { // whoever writes to it tells
				return 0
			}
			return t.MaxBytes
		},
		Validate: func(ctx context.Context) error {
			t, _ := kafka.Inspect(ctx, components.Kafka(c), c.DeadLetterTopic) // the write reports an unreachable topic
			if r := ops.DeadLetterRetention(c, t); r.Status == preflight.Fail {
				return fault.Config(fault.CodeServerSetting, r.Fix[0], nil, "cannot park an event: %s; publishing waits and nothing is skipped", r.Found)
			}
			return nil
		},
	})
}
