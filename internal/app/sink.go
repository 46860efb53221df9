package app

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/ops/check"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/sink/stdout"
)

// sinkOpener is the type of pipeline.Config.OpenSink.
type sinkOpener = func(context.Context) (sink.Sink, error)

func openSink(p *wiring.Parts, takeover *wiring.Takeover, o Options) (sinkOpener, error) {
	switch p.Sink {
	case "kafka":
		return kafkaOpener(p, takeover, o), nil
	case "stdout":
		output := &stdout.Output{Writer: o.Stdout}
		return func(context.Context) (sink.Sink, error) { return stdout.New(output), nil }, nil
	default:
		return nil, fmt.Errorf("unknown sink %q", p.Sink)
	}
}

// kafkaOpener returns the function that opens a Kafka sink. Its first success also logs the risky Kafka settings.
func kafkaOpener(p *wiring.Parts, takeover *wiring.Takeover, o Options) sinkOpener {
	log := o.Log.Named("kafka")
	cfg := p.SinkConfig()
	cfg.Limits = kafka.NewLimits() // shared, so that a reopened sink still knows what the topics reject
	if o.metrics != nil {
		cfg.PossibleDuplicates = o.metrics.PossibleDuplicates
		cfg.Retried = o.metrics.Retried
	}
	if p.Delivery == config.ExactlyOnce {
		// In a transaction one missing topic would block all events, so its events may go to the dead-letter topic.
		cfg.ParkMissingTopics = true
	}

	var warn sync.Once
	return func(ctx context.Context) (sink.Sink, error) {
		opened, err := takeover.Open(ctx, cfg, log)
		if err != nil {
			return nil, err // a nil *kafka.Sink would be a non-nil sink.Sink
		}
		if o.warnings != nil {
			o.warnings.request()
		} else if !o.Development {
			warn.Do(func() { check.LogKafkaWarnings(ctx, p, log) })
		}
		return opened, nil
	}
}

// transactionalStore is the store of a checkpoint topic, which exactly-once delivery always has.
type transactionalStore interface {
	Records(checkpoint.Checkpoint) []topic.Record
	Saved(checkpoint.Checkpoint)
}

var _ transactionalStore = (*topic.Store)(nil)

// newTransactions returns what the engine needs to commit a checkpoint in the same Kafka transaction as its events.
// It returns nil unless delivery is exactly-once.
func newTransactions(c *config.Config, store checkpoint.Store, takeover *wiring.Takeover) *pipeline.Transactions {
	if c.Delivery != config.ExactlyOnce {
		return nil
	}
	checkpoints := store.(transactionalStore)
	return &pipeline.Transactions{
		Interval: c.Transaction.Interval,
		Timeout:  c.Transaction.Timeout,
		Records: func(saved checkpoint.Checkpoint) (messages []sink.Message) {
			for _, r := range checkpoints.Records(saved) {
				messages = append(messages, sink.Message{Topic: c.Checkpoint.Topic, Key: r.Key, Value: r.Value})
			}
			return messages
		},
		Saved:  checkpoints.Saved,
		Losses: takeover.Losses,
	}
}

// warningsPatience bounds how long collecting warnings can delay publishing.
const warningsPatience = 3 * time.Second

// kafkaWarnings logs risky Kafka settings once, when the first sink is open or a standby has read the checkpoint. The
// connector calls run on a goroutine of its own, so that the startup goes on meanwhile. The engine calls await before
// the first event. With slow brokers, publishing begins before the warnings are complete.
type kafkaWarnings struct {
	log            func(context.Context) // collects the warnings and logs them
	begin, waiting sync.Once
	requested      chan struct{} // closed by request
	logged         chan struct{} // closed when run returns
}

func newKafkaWarnings(log func(context.Context)) *kafkaWarnings {
	return &kafkaWarnings{log: log, requested: make(chan struct{}), logged: make(chan struct{})}
}

// request lets run proceed. Later calls do nothing.
func (w *kafkaWarnings) request() { w.begin.Do(func() { close(w.requested) }) }

// await waits briefly for run, if the warnings were requested. Later calls do nothing.
func (w *kafkaWarnings) await(ctx context.Context) {
	select {
	case <-w.requested:
	default: // the sink is not Kafka
		return
	}
	w.waiting.Do(func() {
		select {
		case <-w.logged:
		case <-time.After(warningsPatience):
		case <-ctx.Done():
		}
	})
}

// run returns when the warnings are logged or ctx ends.
func (w *kafkaWarnings) run(ctx context.Context) {
	defer close(w.logged)
	select {
	case <-w.requested:
		w.log(ctx)
	case <-ctx.Done():
	}
}
