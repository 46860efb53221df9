package carryover

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app/command"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
)

// NoteDeletion tells a later first start that the connector's dead letters were given up, so that it does not take the
// checkpoint for lost. Call it under the lease, after deleting the checkpoint with the operator's consent.
//
// The note is in the dead-letter topic, because it must last as long as the letters, and a store keeps nothing of a
// deleted checkpoint for that long. Without letters there is no note. A failure is only logged, because a checkpoint
// file can be deleted while the brokers are down.
func NoteDeletion(ctx context.Context, c *config.Config, log *zap.Logger) {
	if c.Sink != "kafka" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, command.LoadTimeout)
	defer cancel()
	found, err := hasLetters(ctx, c)
	if found {
		err = noteUnlessMoved(ctx, c, log)
	}
	if err != nil && (found || components.MayPark(c)) {
		log.Warn("cannot note the deletion in the dead-letter topic, so a first start under this name may be refused",
			zap.Error(err), zap.String("fix", "Before that start, run `outboxd checkpoint delete --parked`."))
	}
}

func noteUnlessMoved(ctx context.Context, c *config.Config, log *zap.Logger) error {
	err := CheckMoved(ctx, c)
	if fault.Is(err, fault.CodeStartChoice) { // the checkpoint lives on in another store, with its parked entries
		return nil
	}
	if err != nil {
		return err
	}

	settings := components.Kafka(c)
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
	producer.Publish(ctx, []sink.Message{components.NewDeadLetters(c).DeletionNote()}, func(err error) { done <- err })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// hasLetters reports whether the connector has dead letters that no operator has given up.
func hasLetters(ctx context.Context, c *config.Config) (found bool, err error) {
	err = components.NewDeadLetters(c).EventsSinceDeletion(ctx, func(string, []byte) { found = true })
	return found, err
}
