package ops

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/deadletter"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka"
)

const kafkaWarningsTimeout = time.Minute

// LogKafkaWarnings logs, for a connector that is starting, the risky Kafka settings that `outboxd check` would report.
// A topic that cannot be inspected is not reported.
func LogKafkaWarnings(ctx context.Context, c *config.Config, log *zap.Logger) {
	ctx, cancel := context.WithTimeout(ctx, kafkaWarningsTimeout)
	defer cancel()
	var results []preflight.Result
	if components.Parks(c) { // rejected events go to the dead-letter topic
		if t, err := kafka.Inspect(ctx, components.Kafka(c), c.DeadLetterTopic); err == nil {
			results = append(results, kafka.CheckDeadLetterRetention(components.Kafka(c), t))
		}
	}
	for _, r := range append(results, kafkaWarnings(ctx, c)...) {
		if r.Status != preflight.OK {
			logKafkaWarning(log, r)
		}
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		log.Warn("the Kafka settings were not fully checked, because the brokers are slow",
			zap.String("fix", "Run outboxd check."))
	}
}

func logKafkaWarning(log *zap.Logger, r preflight.Result) {
	log.Warn("a Kafka setting needs attention",
		zap.String("check", r.ID), zap.String("found", r.Found), zap.String("fix", strings.Join(r.Fix, " ")))
}

// kafkaWarnings returns risks that do not prevent a start. Other checks report unreachable brokers and missing ACLs.
func kafkaWarnings(ctx context.Context, c *config.Config) (warnings []preflight.Result) {
	cfg := components.Kafka(c)
	if c.Sink == "kafka" {
		warnings = autoCreateWarning(ctx, c, cfg)
	}
	var ownTopics []string
	if c.Checkpoint.Topic != "" {
		ownTopics = append(ownTopics, c.Checkpoint.Topic)
		if t, err := kafka.Inspect(ctx, cfg, c.Checkpoint.Topic); err == nil {
			warnings = append(warnings, singleReplica(c.Checkpoint.Topic, t)...)
			warnings = append(warnings, largeSegments(ctx, components.KafkaConn(c), c.Checkpoint.Topic)...)
		}
	}
	if components.MayPark(c) { // the dead-letter topic can be needed
		ownTopics = append(ownTopics, c.DeadLetterTopic)
		warnings = append(warnings, deadLetterWarnings(ctx, c)...)
	}
	return append(warnings, weakReplication(ctx, components.KafkaConn(c), ownTopics)...)
}

// autoCreateWarning warns an operator who may expect the brokers to create the topic of a new kind of event.
func autoCreateWarning(ctx context.Context, c *config.Config, cfg kafka.Config) []preflight.Result {
	if c.Kafka.CreateTopics || !topicsVary(c) {
		return nil
	}
	if !kafka.BrokersAutoCreate(ctx, cfg) {
		return nil
	}
	return []preflight.Result{{
		Status: preflight.Warn,
		ID:     "kafka.create_topics",
		Found: fmt.Sprintf("the brokers have auto.create.topics.enable=true, but outboxd does not use it: an event for a new topic is rejected after %s, and OUTBOXD_ON_REJECT=%s applies",
			c.Kafka.RejectAfter, c.OnReject),
		Fix: []string{"Set OUTBOXD_KAFKA_CREATE_TOPICS=true, or create each topic before its first event."},
	}}
}

// topicsVary reports whether any topic name is computed rather than fixed.
func topicsVary(c *config.Config) bool {
	varies := func(e config.Event) bool { return e.Route != (config.Route{}) || strings.Contains(e.Topic, "{") }
	overrideVaries := func(override config.TableOverride) bool { return varies(override.Event) }
	return varies(c.Event) || slices.ContainsFunc(c.TableOverrides, overrideVaries)
}

// deadLetterWarnings warns if the dead-letter topic may lose parked events, or has lost some.
func deadLetterWarnings(ctx context.Context, c *config.Config) []preflight.Result {
	t, err := kafka.Inspect(ctx, components.Kafka(c), c.DeadLetterTopic)
	if err != nil || ctx.Err() != nil {
		return nil
	}
	warnings := singleReplica(c.DeadLetterTopic, t)
	exists := t.Partitions > 0
	settingsUnknown := t.MaxBytes == 0
	if exists && settingsUnknown {
		warnings = append(warnings, preflight.Result{
			Status: preflight.Warn,
			ID:     "kafka.dead_letter_settings",
			Found:  fmt.Sprintf("cannot read the settings of topic %q: if it has a retention limit or is compacted, Kafka deletes parked events", c.DeadLetterTopic),
			Fix:    []string{components.KafkaConn(c).GrantFix("DescribeConfigs", kafkaconn.Topic, c.DeadLetterTopic)},
		})
	}

	// The checkpoint lists the parked events. Check that the topic still has them.
	store := components.NewStore(c, zap.NewNop())
	defer store.Close() //nolint:errcheck // it was only read
	saved, err := store.Load(ctx)
	if err != nil || len(saved.Parked) == 0 {
		return warnings
	}
	err = deadletter.ValidateEntries(ctx, components.KafkaConn(c), c.DeadLetterTopic, saved.Parked)
	if f := fault.As(err); f != nil {
		warnings = append(warnings, preflight.Result{
			Status: preflight.Warn,
			ID:     "kafka.parked_events",
			Found:  f.Found,
			Fix:    []string{f.Fix},
		})
	}
	return warnings
}
