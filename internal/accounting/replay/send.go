package replay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

const (
	batchEvents = 5000
	batchBytes  = 2 << 20
	// rejectAfter limits how long an error such as an unknown topic is retried before the event is rejected. It
	// is short because the target topics were checked, so there is little to wait for.
	rejectAfter = 10 * time.Second
	// ackTimeout outlasts a change of partition leaders.
	ackTimeout = time.Minute
)

// producerConfig returns the settings of an idempotent producer that creates no topic. It must not use the running
// connector's transactional ID, because Kafka would then fence the connector's producer.
func producerConfig(k kafka.Config) kafka.Config {
	k.TransactionalID = ""
	k.CreateTopics = false
	k.ParkRejected = false
	k.CreateDeadLetterTopic = false
	k.RejectAfter = min(k.RejectAfter, rejectAfter)
	return k
}

// send is the second phase. It publishes the spool, one batch at a time.
func (p *plan) send(ctx context.Context) error {
	opening, cancel := context.WithTimeout(ctx, command.Timeout)
	defer cancel()
	producer, err := kafka.Open(opening, p.producer, p.log.Named("kafka"))
	if err != nil {
		return command.BrokersError(err)
	}
	defer func() {
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		_ = producer.Close(closing) // every batch is acknowledged, or the replay has already failed
	}()
	// The guard says whether the producer may send. A connector may only while it holds the lease, but a replay always.
	producer.Guard(func() bool { return true })

	if err := p.sendBatches(ctx, producer); err != nil {
		return p.report.interrupted(err, producer)
	}
	return nil
}

// sendBatches publishes the spool at no more than Options.Rate, and counts the acknowledged events.
func (p *plan) sendBatches(ctx context.Context, producer sink.Sink) error {
	due := time.Now()
	for p.report.Sent < p.report.Replayable {
		batch, err := p.nextBatch()
		if err != nil {
			return err
		}
		if err := retry.Sleep(ctx, time.Until(due)); err != nil {
			return err
		}
		if p.Rate > 0 { // counted from now, so that a stall is not followed by a burst
			due = time.Now().Add(time.Duration(len(batch)) * time.Second / time.Duration(p.Rate))
		}
		if err := publishAndWait(ctx, producer, batch); err != nil {
			return err
		}
		p.report.Sent += int64(len(batch))
		p.Progress("events", p.report.Sent, p.report.Replayable)
	}
	return nil
}

// nextBatch returns the next messages of the spool. With a rate, it returns about a tenth of a second's worth.
func (p *plan) nextBatch() (batch []sink.Message, _ error) {
	limit := min(p.report.Replayable-p.report.Sent, batchEvents)
	if p.Rate > 0 {
		limit = min(limit, int64(max(1, p.Rate/10)))
	}
	size := 0
	for int64(len(batch)) < limit && size < batchBytes {
		m, err := p.spool.next()
		if err != nil {
			return nil, fmt.Errorf("read the temporary file: %w", err)
		}
		batch = append(batch, m)
		size += m.Size()
	}
	return batch, nil
}

// publishAndWait returns when Kafka has acknowledged the batch, or after ackTimeout.
func publishAndWait(ctx context.Context, producer sink.Sink, batch []sink.Message) error {
	ctx, cancel := context.WithTimeout(ctx, ackTimeout)
	defer cancel()
	done := make(chan error, 1)
	producer.Publish(ctx, batch, func(err error) { done <- err })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// interrupted explains why sending ended early.
func (r *Report) interrupted(err error, producer sink.BlockerReporter) error {
	stopped := fmt.Sprintf("the replay stopped after at least %d of %d events", r.Sent, r.Replayable)
	again := fault.Join(fault.Risk("No event is lost."), fault.Do("The same command sends all selected events again."))
	refusal, rejected := errors.AsType[*sink.Refusal](err)
	switch {
	case rejected && refusal.Message != nil:
		return fault.New(fault.CodeEventRefused, fault.ExitRefused, nil, stopped,
			fault.Detail("Topic %q rejects event %q: %s.", refusal.Message.Topic, cmdline.EventID(refusal.Message.ID), refusal.Detail),
			refusal.FullAdvice(), again)
	case fault.As(err) != nil:
		return err
	case errors.Is(err, context.DeadlineExceeded):
		what, fix := producer.Waiting()
		if len(fix.Fix) == 0 {
			fix = fault.Do(command.BrokersFix)
		}
		return fault.New(fault.CodeNotReached, fault.ExitFailure, nil, stopped+": "+cmp.Or(what, command.BrokersUnreachable), fix, again)
	}
	return fault.New(fault.CodeReplayIncomplete, fault.ExitFailure, err, stopped, again)
}

// topicNeeds is what the records of a replay require of their topic.
type topicNeeds struct {
	partitions int32 // how many it must have for the records that specify their partition
	keyless    bool  // some record has no key
}

// with returns the requirements after adding those of m.
func (t topicNeeds) with(m *sink.Message) topicNeeds {
	if m.Pinned {
		t.partitions = max(t.partitions, m.Partition+1)
	}
	t.keyless = t.keyless || m.Key == nil
	return t
}

// checkTarget fails if the named topic would reject the replay, or if the replay could do harm there.
// allowCompacted is the flag --allow-compacted.
func checkTarget(ctx context.Context, cfg kafka.Config, name string, needs topicNeeds, allowCompacted bool) error {
	ctx, cancel := context.WithTimeout(ctx, command.Timeout)
	defer cancel()

	topic, err := kafka.Inspect(ctx, cfg, name)
	if err != nil && !kafkaconn.Denied(err) {
		return command.BrokersError(err)
	}
	inspectionDenied := err != nil
	cluster := cfg.Cluster()
	// If the permissions cannot be read, go ahead: without the ACL, Kafka rejects the first batch anyway.
	permissions, _ := cluster.Permissions(ctx, name)
	if inspectionDenied || len(permissions[name].Missing("Write")) > 0 {
		return fault.New(fault.CodeGrantMissing, fault.ExitConfig, nil, fmt.Sprintf("the ACL to write to topic %q is missing", name),
			nothingSent, cluster.GrantFix("Write", kafkaconn.Topic, name))
	}

	switch {
	case topic.Partitions == 0:
		return fault.New(fault.CodeSetupNeeded, fault.ExitConfig, nil, fmt.Sprintf("topic %q does not exist", name),
			nothingSent, fault.Run("Check the name. To create the topic, run:", kafka.CreateCommand(cfg, name)))
	case topic.Partitions < needs.partitions:
		return fault.New(fault.CodeEventRefused, fault.ExitRefused, nil,
			fmt.Sprintf("an event specifies partition %d, but topic %q has %d partitions", needs.partitions-1, name, topic.Partitions),
			nothingSent, fault.Run("To add partitions, run:", kafka.PartitionsCommand(cfg, name, needs.partitions)))
	case topic.Compacted && needs.keyless:
		return fault.New(fault.CodeEventRefused, fault.ExitRefused, nil, fmt.Sprintf("topic %q is compacted, so it rejects the events without a key", name),
			nothingSent, fault.Do("Replay to another topic with --to-topic."))
	}
	if allowCompacted {
		return nil
	}

	const replaces = "a replayed event would replace the newest event of its key"
	const allow = "replay to another topic with --to-topic, or pass --allow-compacted if the selection ends with each key's newest event"
	switch {
	case topic.Compacted:
		return fault.New(fault.CodeDecisionNeeded, fault.ExitConfig, nil, fmt.Sprintf("topic %q is compacted: %s", name, replaces),
			nothingSent, fault.Do("Either %s.", allow))
	case topic.MaxBytes == 0: // its settings could not be read
		return fault.New(fault.CodeDecisionNeeded, fault.ExitConfig, nil, fmt.Sprintf("the cleanup policy of topic %q cannot be read", name),
			fault.Detail("If it is compacted, %s.", replaces), nothingSent,
			cluster.GrantFix("DescribeConfigs", kafkaconn.Topic, name), fault.Do("Otherwise %s.", allow))
	}
	return nil
}
