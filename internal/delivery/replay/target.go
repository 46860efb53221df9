package replay

import (
	"context"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app/command"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
)

// replayTarget is what the records of a replay, which publishes delivered events again, require of their topic.
type replayTarget struct {
	partitions int32 // how many it must have for the records that specify their partition
	keyless    bool  // some record has no key
}

// with returns the requirements after adding those of m.
func (t replayTarget) with(m *sink.Message) replayTarget {
	if m.Pinned {
		t.partitions = max(t.partitions, m.Partition+1)
	}
	t.keyless = t.keyless || m.Key == nil
	return t
}

// checkReplayTarget fails if the named topic would reject the replay, or if the replay could do harm there.
// allowCompacted is the flag --allow-compacted.
func checkReplayTarget(
	ctx context.Context,
	cfg kafka.Config,
	name string,
	needs replayTarget,
	allowCompacted bool,
) error {
	const nothingSent = "Nothing was sent. "
	ctx, cancel := context.WithTimeout(ctx, command.Timeout)
	defer cancel()

	topic, err := kafka.Inspect(ctx, cfg, name)
	if err != nil && !kafkaconn.Denied(err) {
		return command.Unreachable(err, command.BrokersUnreachable, command.BrokersFix)
	}
	inspectionDenied := err != nil
	cluster := kafkaconn.Cluster{Brokers: cfg.Brokers, Security: cfg.Security}
	grant := cluster.GrantFix("Write DescribeConfigs", kafkaconn.Topic, name)
	// If the permissions cannot be read, go ahead: without the ACL, Kafka rejects the first batch anyway.
	permissions, _ := cluster.Permissions(ctx, name)
	if inspectionDenied || len(permissions[name].Missing("Write")) > 0 {
		return fault.Config(fault.CodeGrantMissing, nothingSent+grant, nil,
			"the ACL to write to topic %q is missing", name)
	}

	switch {
	case topic.Partitions == 0:
		fix := nothingSent + "Check the name. To create the topic, run `" + kafka.CreateCommand(cfg, name) + "`."
		return fault.Config(fault.CodeSetupNeeded, fix, nil, "topic %q does not exist", name)
	case topic.Partitions < needs.partitions:
		fix := nothingSent + "To add partitions, run `" + kafka.PartitionsCommand(cfg, name, needs.partitions) + "`."
		return fault.Refused(fix, nil, "an event specifies partition %d, but topic %q has %d partitions",
			needs.partitions-1, name, topic.Partitions)
	case topic.Compacted && needs.keyless:
		return fault.Refused(nothingSent+"Replay to another topic with --to-topic.", nil,
			"topic %q is compacted, so it rejects the events without a key", name)
	}
	if allowCompacted {
		return nil
	}

	const replaces = "a replayed event would replace the newest event of its key"
	const allow = "replay to another topic with --to-topic, or pass --allow-compacted if the selection ends with each key's newest event."
	switch {
	case topic.Compacted:
		return fault.Config(fault.CodeDecisionNeeded, nothingSent+"Either "+allow, nil,
			"topic %q is compacted: %s", name, replaces)
	case topic.MaxBytes == 0: // its settings could not be read
		fix := nothingSent + cluster.GrantFix("DescribeConfigs", kafkaconn.Topic, name) + " Otherwise " + allow
		return fault.Config(fault.CodeDecisionNeeded, fix, nil,
			"the cleanup policy of topic %q cannot be read; if it is compacted, %s", name, replaces)
	}
	return nil
}
