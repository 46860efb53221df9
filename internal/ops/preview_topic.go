package ops

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/app/command"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/client/partitioner"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
)

const topicCheck = "kafka.topic"

// isMissing reports whether kafka.Inspect found that the topic does not exist.
func isMissing(t kafka.Topic) bool { return t.Partitions == 0 }

// topicResults checks the topic that m, the message made from a table's newest row, would be sent to.
func topicResults(ctx context.Context, c *config.Config, m *sink.Message) []preflight.Result {
	cfg := components.Kafka(c)
	if acl := kafka.CheckACLs(ctx, cfg, writeCheck, m.Topic, "Write"); acl.Status != preflight.OK {
		return []preflight.Result{acl}
	}
	topic, err := kafka.Inspect(ctx, cfg, m.Topic)
	if err != nil {
		return []preflight.Result{warningFor(topicCheck, err)}
	}
	if isMissing(topic) {
		return missingTopicResults(ctx, c, m.Topic)
	}
	if m.Pinned && m.Partition >= topic.Partitions {
		return []preflight.Result{{
			Status: preflight.Warn,
			ID:     topicCheck,
			Found: fmt.Sprintf("the newest row specifies partition %d, but topic %q has %d partitions",
				m.Partition, m.Topic, topic.Partitions),
			Fix: []string{
				kafka.PartitionsCommand(cfg, m.Topic, m.Partition+1),
				"Or remove the partition from OUTBOXD_COLUMN_PLACEMENT.",
			},
		}}
	}

	results := []preflight.Result{passed(topicCheck, describeDestination(cfg, m, topic))}
	results = append(results, singleReplica(m.Topic, topic)...)
	if topic.Retention > 0 && time.Since(m.Timestamp) > topic.Retention {
		results = append(results, preflight.Result{
			Status: preflight.Warn,
			ID:     "kafka.retention",
			Found: fmt.Sprintf("the newest row's timestamp is %s, but topic %q retains records for only %s: Kafka may delete such a record immediately",
				m.Timestamp.UTC().Format(time.RFC3339), m.Topic, topic.Retention),
			Fix: []string{
				"Unset OUTBOXD_COLUMN_TIMESTAMP to use the commit time.",
				kafka.AlterCommand(cfg, m.Topic, "retention.ms=-1"),
			},
		})
	}
	return results
}

// describeDestination says where in an existing topic m would go.
func describeDestination(cfg kafka.Config, m *sink.Message, topic kafka.Topic) string {
	destination := "any of them, because it has no key"
	switch {
	case m.Pinned:
		destination = fmt.Sprintf("partition %d", m.Partition)
	case m.Key != nil:
		destination = fmt.Sprintf("partition %d", partitioner.Named(cfg.Partitioner).Partition(m.Key, topic.Partitions))
	}
	text := fmt.Sprintf("topic %q has %d partitions; the newest row's record goes to %s",
		m.Topic, topic.Partitions, destination)
	if topic.Compacted {
		text += "; it is compacted, so Kafka keeps only the last event of each aggregate"
	}
	return text
}

// missingTopicResults says what would happen to an event whose topic does not exist.
func missingTopicResults(ctx context.Context, c *config.Config, name string) []preflight.Result {
	if c.Kafka.CreateTopics {
		if denial := checkCreation(ctx, c, name); denial != nil {
			return denial
		}
		found := fmt.Sprintf("topic %q does not exist; it will be created for its first event", name)
		return []preflight.Result{passed(topicCheck, found)}
	}

	r := preflight.Result{
		Status: preflight.Warn,
		ID:     topicCheck,
		Found:  fmt.Sprintf("topic %q does not exist: its events would wait for it and then be rejected", name),
		Fix: []string{
			"To create it, run `outboxd setup --topics " + name + "`.",
			"If outboxd may not create topics, add a Kafka administrator's --command-config and run `" +
				kafka.CreateCommand(components.Kafka(c), name) + "`.",
		},
	}
	if stopsAtMissingTopic(ctx, c) {
		r.Status = preflight.Fail
	}
	return []preflight.Result{r}
}

// stopsAtMissingTopic reports whether the next start is certain to stop at a missing topic. That the topic of a table's
// newest row is missing does not show this, because the row may be old, and no event may need the topic.
func stopsAtMissingTopic(ctx context.Context, c *config.Config) bool {
	if c.OnReject != "stop" || components.MayPark(c) { // the connector would carry on without the event
		return false
	}
	store := components.NewStore(c, zap.NewNop())
	defer func() { _ = store.Close() }() // it was only read
	saved, err := command.LoadCommitted(ctx, store)
	switch {
	case err != nil && !errors.Is(err, checkpoint.ErrNone):
		return false // another check reports that
	case saved.Refused != nil: // publishing has stopped at a rejected event, which the next start tries again
		return saved.Refused.Reason == sink.ReasonUnknownTopic && !saved.Refused.Skip
	}
	publishesAllRows := c.Start == "snapshot" && c.Snapshot.Where == ""
	isFirstStart := saved.Intent() // no position has been saved yet
	return isFirstStart && publishesAllRows
}
