package carryover

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
)

// deadLetterName matches the topics that are worth searching for parked events.
var deadLetterName = regexp.MustCompile(`(?i)dead|dlq|dlt|parked|reject`)

// findDeadLetters returns a fault if OUTBOXD_DEAD_LETTER_TOPIC was changed while events are parked in the old topic.
// The later events of a parked aggregate would go to the new topic, and a release would publish them before the
// earlier ones.
//
// If the letters are in no topic, the start is allowed, because only a running instance can drop their entry.
func findDeadLetters(ctx context.Context, p *wiring.Parts, parked []checkpoint.Parked) error {
	if len(parked) == 0 || !p.PublishesToKafka() {
		return nil
	}

	// Search for the entry whose letters begin at the highest offset (Next), because retention deletes those last.
	newest := slices.MaxFunc(parked, func(a, b checkpoint.Parked) int { return cmp.Compare(a.Next, b.Next) })
	if holds(ctx, p, newest) {
		return nil
	}

	topics, err := singlePartitionTopics(ctx, p)
	if err != nil {
		return err
	}
	for _, topic := range topics {
		if topic == p.DeadLetterTopic || !deadLetterName.MatchString(topic) {
			continue
		}
		other := *p.Config
		other.DeadLetterTopic = topic
		if holds(ctx, p.For(&other), newest) {
			headline := fmt.Sprintf("the parked events of connector %q are in topic %q, but OUTBOXD_DEAD_LETTER_TOPIC is %q",
				p.Name, topic, p.DeadLetterTopic)
			return fault.New(fault.CodeConfig, fault.ExitConfig, nil, headline, nothingLost,
				fault.Do("Set OUTBOXD_DEAD_LETTER_TOPIC=%s again, and release or drop the entries (`outboxd parked list`) before you change it.", topic))
		}
	}
	return nil
}

// holds reports whether p's dead-letter topic is known to have a letter of an entry.
func holds(ctx context.Context, p *wiring.Parts, entry checkpoint.Parked) bool {
	ctx, cancel := context.WithTimeout(ctx, command.OpenTransactionWait)
	defer cancel()
	letters, err := parking.FirstLetters(ctx, p.NewDeadLetters(), entry, 1)
	return err == nil && len(letters) > 0
}

// NoteDeletion tells a later first start that the connector's dead letters were given up, so that it does not take the
// checkpoint for lost. Call it under the lease, after deleting the checkpoint with the operator's consent.
//
// The note is in the dead-letter topic, because it must last as long as the letters, and a store keeps nothing of a
// deleted checkpoint for that long. Without letters there is no note. A failure is only logged, because a checkpoint
// file can be deleted while the brokers are down.
func (s Search) NoteDeletion(ctx context.Context, log *zap.Logger) {
	p := s.Parts
	if !p.PublishesToKafka() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, command.LoadTimeout)
	defer cancel()
	found, err := hasLetters(ctx, p)
	if found {
		err = noteUnlessMoved(ctx, p, log)
	}
	if err != nil && (found || p.MayPark()) {
		log.Warn("cannot note the deletion in the dead-letter topic, so a first start under this name may be refused",
			zap.Error(err),
			zap.Stringer("fix", fault.Run("Before that start, run:", "outboxd checkpoint delete --parked")))
	}
}

func noteUnlessMoved(ctx context.Context, p *wiring.Parts, log *zap.Logger) error {
	err := Search{Parts: p}.CheckMoved(ctx)
	if fault.Is(err, fault.CodeStartChoice) { // the checkpoint lives on in another store, with its parked entries
		return nil
	}
	if err != nil {
		return err
	}

	settings := p.SinkConfig()
	settings.TransactionalID = ""
	settings.ParkRejected = false
	producer, err := kafka.Open(ctx, settings, log.Named("kafka"))
	if err != nil {
		return err
	}
	defer func() {
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_ = producer.Close(closing) // the note is acknowledged, or has failed already
	}()
	producer.Guard(func() bool { return true })

	done := make(chan error, 1)
	producer.Publish(ctx, []sink.Message{p.NewDeadLetters().DeletionNote()}, func(err error) { done <- err })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// hasLetters reports whether the connector has dead letters that no operator has given up.
func hasLetters(ctx context.Context, p *wiring.Parts) (found bool, err error) {
	err = p.NewDeadLetters().EventsSinceDeletion(ctx, func(string, []byte) { found = true })
	return found, err
}
