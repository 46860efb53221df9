package carryover

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/ownership"
	"github.com/outboxd/outboxd/source"
)

// mayBeLost reports whether Check must look for signs that the connector is not new, but has lost its checkpoint, so
// that a first start would lose events. That is so if not even an intent is saved.
func mayBeLost(c *config.Config, own checkpoint.Checkpoint) bool {
	return own.Name == "" && c.Sink == "kafka"
}

// CheckCluster is the part of Check that tests whether a connector without a checkpoint has used another Kafka cluster.
func CheckCluster(ctx context.Context, c *config.Config) error {
	return unlessDeleted(ctx, c, Search{Config: c}.findOtherCluster(ctx))
}

// unlessDeleted returns nil if loss is a fault, but the operator has deleted the checkpoint on purpose. Otherwise it
// returns loss, which is the result of findForgottenLetters or findOtherCluster.
func unlessDeleted(ctx context.Context, c *config.Config, loss error) error {
	if fault.As(loss) == nil { // nothing was found, or the search itself failed
		return loss
	}
	deleted, err := wasDeleted(ctx, c)
	if err != nil || deleted {
		return err
	}
	return loss
}

// findForgottenLetters returns a fault if the connector has events in the dead-letter topic. Only the checkpoint knew
// which of them were still parked. A first start would never publish those, and later events of their aggregates would
// overtake them.
func findForgottenLetters(ctx context.Context, c *config.Config) error {
	found, err := hasLetters(ctx, c)
	switch {
	case kafkaconn.Denied(err):
		return rejectBlindResume(c)
	case err != nil:
		return fmt.Errorf("look for the connector's dead letters: %w", err)
	case !found:
		return nil
	}

	const fix = "Nothing was changed. Check OUTBOXD_NAME and OUTBOXD_CHECKPOINT. " +
		"If the checkpoint is lost, run `outboxd recover`, which publishes the events that Kafka lacks. " +
		"To start over without the parked events, run `outboxd checkpoint delete --parked`, or set another OUTBOXD_DEAD_LETTER_TOPIC."
	return fault.Position(fault.CodePositionLost, fix, nil,
		"connector %q has no checkpoint in %s, but has parked events in topic %q; those that were not released would be lost",
		c.Name, c.Checkpoint, c.DeadLetterTopic)
}

// rejectBlindResume is findForgottenLetters for a dead-letter topic that may not be read. OUTBOXD_START=resume says
// that the connector has run before, so it must not adopt its slot if it may have parked events.
func rejectBlindResume(c *config.Config) error {
	if source.Start(c.Start) != source.StartResume || c.Source.MySQL() || !components.Parks(c) {
		return nil
	}
	fix := "Nothing was changed. " + components.KafkaConn(c).GrantFix("Read", kafkaconn.Topic, c.DeadLetterTopic).String() +
		" If you know that no event is parked, `outboxd checkpoint set --to slot` continues from the slot."
	return fault.Position(fault.CodePositionLost, fix, nil,
		"connector %q has no checkpoint in %s, and may have parked events in topic %q, which it may not read",
		c.Name, c.Checkpoint, c.DeadLetterTopic)
}

// findOtherCluster returns a fault if the connector's slot has been read, but the Kafka cluster has neither its
// checkpoint nor any event. The earlier events then went to another cluster. Resuming from the slot would publish the
// pending ones here, and that cluster would never get them.
func (s Search) findOtherCluster(ctx context.Context) error {
	c := s.Config
	if c.Source.MySQL() || c.Sink != "kafka" || c.Checkpoint.Topic == "" {
		return nil
	}

	activity, err := s.activity(ctx)
	if err != nil || activity == ownership.NoActivity {
		return err
	}
	published, err := hasEventRecords(ctx, c)
	if err != nil || published {
		return err
	}

	const fix = "Nothing was changed. Check OUTBOXD_KAFKA_BROKERS. " +
		"For a second connector, set another OUTBOXD_NAME; to move this one, see docs/migrate/moving.md. " +
		"If the checkpoint is lost, `outboxd checkpoint set --to slot` continues from the slot."
	return fault.Position(fault.CodePositionLost, fix, nil,
		"slot %q has been read before, but this Kafka cluster has neither the checkpoint of %q nor any event",
		c.Postgres.Slot, c.Name)
}

// hasEventRecords reports whether anything was ever written to a topic that the connector may publish to.
func hasEventRecords(ctx context.Context, c *config.Config) (bool, error) {
	conn := components.KafkaConn(c)
	counts, err := conn.PartitionCounts(ctx)
	if err != nil {
		return false, fmt.Errorf("look for the connector's events: %w", err)
	}

	prefix := components.Kafka(c).TopicPrefix
	var topics []string
	for name := range counts {
		holdsCheckpoints := isDefaultTopic(name) || name == c.Checkpoint.Topic
		internal := holdsCheckpoints || strings.HasPrefix(name, "__") // such as __consumer_offsets
		if strings.HasPrefix(name, prefix) && !internal {
			topics = append(topics, name)
		}
	}
	for _, name := range topics { // one at a time, because the first usually has records
		extents, err := extentsOf(ctx, conn, name)
		if err != nil {
			return false, fmt.Errorf("look for the connector's events: %w", err)
		}
		if slices.ContainsFunc(extents, func(e kafkaconn.Extent) bool { return e.End > 0 }) {
			return true, nil
		}
	}
	return false, nil
}

// wasDeleted reports whether `checkpoint delete` or `teardown` removed the checkpoint. Both commands have then asked
// the operator about parked events. In a checkpoint topic they leave a tombstone, which lasts until compaction removes
// it. The releases up to 0.4.0 leave nothing else; see NoteDeletion.
func wasDeleted(ctx context.Context, c *config.Config) (deleted bool, _ error) {
	if c.Checkpoint.Topic == "" {
		return false, nil
	}
	conn := components.KafkaConn(c)
	extents, err := extentsOf(ctx, conn, c.Checkpoint.Topic)
	if err != nil || len(extents) == 0 {
		return false, err
	}

	// This is the key under which checkpoint/topic saves the position. Its last record decides.
	checkpointKey := c.Name + "/place"
	err = conn.Read(ctx, extents, func(r *kafkaconn.Record) error {
		if string(r.Key) == checkpointKey {
			deleted = r.Value == nil
		}
		return nil
	})
	return deleted, err
}

// extentsOf returns the range of offsets of each partition, or nothing if the topic does not exist.
func extentsOf(ctx context.Context, conn kafkaconn.Cluster, topic string) ([]kafkaconn.Extent, error) {
	return patiently(ctx, func() ([]kafkaconn.Extent, error) {
		extents, _, err := conn.Extents(ctx, []string{topic}, time.Time{})
		return extents, err
	})
}
