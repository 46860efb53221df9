package carryover

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// mayBeLost reports whether Check must look for signs that the connector is not new, but has lost its checkpoint, so
// that a first start would lose events. That is so if not even an intent is saved.
func mayBeLost(p *wiring.Parts, own checkpoint.Checkpoint) bool {
	return own.Name == "" && p.PublishesToKafka()
}

// CheckCluster is the part of Check that tests whether a connector without a checkpoint has used another Kafka cluster.
func (s Search) CheckCluster(ctx context.Context) error {
	return unlessDeleted(ctx, s.Parts, s.findOtherCluster(ctx))
}

// unlessDeleted returns nil if loss is a fault, but the operator has deleted the checkpoint on purpose. Otherwise it
// returns loss, which is the result of findForgottenLetters or findOtherCluster.
func unlessDeleted(ctx context.Context, p *wiring.Parts, loss error) error {
	if fault.As(loss) == nil { // nothing was found, or the search itself failed
		return loss
	}
	deleted, err := lastDeletion(ctx, p)
	if err != nil || deleted != noDeletion {
		return err
	}
	return loss
}

// findForgottenLetters returns a fault if the connector has events in the dead-letter topic. Only the checkpoint knew
// which of them were still parked. A first start would never publish those, and later events of their aggregates would
// overtake them.
func findForgottenLetters(ctx context.Context, p *wiring.Parts) error {
	found, err := hasLetters(ctx, p)
	switch {
	case kafkaconn.Denied(err):
		return rejectBlindResume(ctx, p)
	case err != nil:
		return fmt.Errorf("look for the connector's dead letters: %w", err)
	case !found:
		return nil
	}

	headline := fmt.Sprintf("connector %q has no checkpoint in %s, but has parked events in topic %q",
		p.Name, p.Checkpoint, p.DeadLetterTopic)
	return fault.New(fault.CodePositionLost, fault.ExitPosition, nil, headline,
		fault.Detail("Those that were not released would be lost."), nothingChanged,
		fault.Do("Check OUTBOXD_NAME and OUTBOXD_CHECKPOINT."),
		fault.Run("If the checkpoint is lost, publish the events that Kafka lacks:", "outboxd recover"),
		fault.Run("To start over without the parked events, set another OUTBOXD_DEAD_LETTER_TOPIC, or run:",
			"outboxd checkpoint delete --parked"))
}

// rejectBlindResume is findForgottenLetters for a dead-letter topic that may not be read. OUTBOXD_START=resume says
// that the connector has run before, so it must not adopt its slot if it may have parked events. With a slot that has
// been read, snapshot says the same.
func rejectBlindResume(ctx context.Context, p *wiring.Parts) error {
	mode := p.StartMode()
	if p.Source.MySQL() || !p.Parks() || mode == source.StartAuto || mode == source.StartNow {
		return nil
	}
	if mode == source.StartSnapshot {
		if activity, err := (Search{Parts: p}).activity(ctx); err != nil || activity == database.NoActivity {
			return err
		}
	}
	headline := fmt.Sprintf("connector %q has no checkpoint in %s, and may have parked events in topic %q, which it may not read",
		p.Name, p.Checkpoint, p.DeadLetterTopic)
	return fault.New(fault.CodePositionLost, fault.ExitPosition, nil, headline, nothingChanged,
		p.Cluster().GrantFix("Read", kafkaconn.Topic, p.DeadLetterTopic),
		fault.Run("If you know that no event is parked, continue from the slot:", "outboxd checkpoint set --to slot"))
}

// findOtherCluster returns a fault if the connector's slot has been read, but the Kafka cluster has neither its
// checkpoint nor any event. The earlier events then went to another cluster. Resuming from the slot would publish the
// pending ones here, and that cluster would never get them.
func (s Search) findOtherCluster(ctx context.Context) error {
	p := s.Parts
	if p.Source.MySQL() || !p.PublishesToKafka() || p.Checkpoint.Topic == "" {
		return nil
	}

	activity, err := s.activity(ctx)
	if err != nil || activity == database.NoActivity {
		return err
	}
	prefix := p.SinkConfig().TopicPrefix
	written, err := firstWrittenTopic(ctx, p, func(topic string) bool { return strings.HasPrefix(topic, prefix) })
	if err != nil || written != "" {
		return err
	}

	headline := fmt.Sprintf("slot %q has been read before, but this Kafka cluster has neither the checkpoint of %q nor any event",
		p.Postgres.Slot, p.Name)
	return fault.New(fault.CodePositionLost, fault.ExitPosition, nil, headline, nothingChanged,
		fault.Do("Check OUTBOXD_KAFKA_BROKERS."),
		fault.Do("For a second connector, set another OUTBOXD_NAME; to move this one, see %s.", cmdline.Manual("operate/recovery.md#another-server")),
		fault.Run("If the checkpoint is lost, continue from the slot:", "outboxd checkpoint set --to slot"))
}

// firstWrittenTopic returns an event topic that matches and to which anything was ever written, or "".
func firstWrittenTopic(ctx context.Context, p *wiring.Parts, matches func(topic string) bool) (string, error) {
	conn := p.Cluster()
	counts, err := conn.PartitionCounts(ctx)
	if err != nil {
		return "", fmt.Errorf("look for the connector's events: %w", err)
	}
	for _, name := range slices.Sorted(maps.Keys(counts)) { // one at a time, because the first usually has records
		if !matches(name) || p.IsStateTopic(name) {
			continue
		}
		extents, err := extentsOf(ctx, conn, name)
		if err != nil {
			return "", fmt.Errorf("look for the connector's events: %w", err)
		}
		if slices.ContainsFunc(extents, func(e kafkaconn.Extent) bool { return e.End > 0 }) {
			return name, nil
		}
	}
	return "", nil
}

// deletion is what a checkpoint topic shows of the removal of a checkpoint.
type deletion int

const (
	noDeletion deletion = iota
	ofUnknown           // a tombstone; a refused first start leaves one too, when it withdraws its intent
	ofPosition          // a tombstone that follows a position, so only an operator's command can have written it
)

// lastDeletion finds out whether `checkpoint delete` or `teardown` removed the checkpoint. Both commands have then asked
// the operator about parked events. In a checkpoint topic they leave a tombstone, which lasts until compaction removes
// it. It is the only sign if there is no deletion note; see NoteDeletion.
func lastDeletion(ctx context.Context, p *wiring.Parts) (deleted deletion, _ error) {
	if p.Checkpoint.Topic == "" {
		return noDeletion, nil
	}
	conn := p.Cluster()
	extents, err := extentsOf(ctx, conn, p.Checkpoint.Topic)
	if err != nil || len(extents) == 0 {
		return noDeletion, err
	}

	checkpointKey := p.Name + "/place" // under which checkpoint/topic saves the position
	next := ofUnknown                  // what a tombstone would mean
	err = conn.Read(ctx, extents, func(r *kafkaconn.Record) error {
		switch {
		case string(r.Key) != checkpointKey:
		case r.Value == nil:
			deleted = next
		case !isIntent(r.Value):
			deleted, next = noDeletion, ofPosition
		}
		return nil
	})
	return deleted, err
}

// isIntent reports whether the value of a checkpoint record has no position.
func isIntent(value []byte) bool {
	var record struct {
		Position string `json:"position"`
	}
	return json.Unmarshal(value, &record) == nil && record.Position == ""
}

// extentsOf returns the range of offsets of each partition, or nothing if the topic does not exist.
func extentsOf(ctx context.Context, conn kafkaconn.Cluster, topic string) ([]kafkaconn.Extent, error) {
	return patiently(ctx, func() ([]kafkaconn.Extent, error) {
		extents, _, err := conn.Extents(ctx, []string{topic}, time.Time{})
		return extents, err
	})
}
