package ops

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/preflight"
)

// A checkpoint topic's segments are small enough if they close at this size or age. Hosted services may not allow
// the size that outboxd prefers.
const (
	maxSegmentBytes = 128 << 20
	maxSegmentAge   = 4 * time.Hour
)

// largeSegments warns if the checkpoint topic accumulates saves, because Kafka compacts only closed segments.
// It returns nothing if the settings cannot be read.
func largeSegments(ctx context.Context, cluster kafkaconn.Cluster, topic string) []preflight.Result {
	const sizeSetting, ageSetting = "segment.bytes", "segment.ms"
	if cluster.EventHubs() { // its users cannot change these settings
		return nil
	}

	conf := cluster.SaramaConfig(ctx)
	conf.Metadata.Retry.Max = 0 // the topic may not exist yet
	client, err := cluster.NewClient(conf)
	if err != nil {
		return nil
	}
	defer client.Close()                                //nolint:errcheck // no request is pending
	if _, err := client.Partitions(topic); err != nil { // also discovers the brokers
		return nil
	}

	settings, _ := kafkaconn.TopicSettings(ctx, client, topic, sizeSetting, ageSetting, "cleanup.policy")
	if settings["cleanup.policy"] != "compact" {
		// Another check reports a wrong policy. The topic may be another application's, so advise no change to it.
		return nil
	}
	// A missing setting parses as 0, and so causes no warning.
	size, _ := strconv.Atoi(settings[sizeSetting])
	age, _ := strconv.ParseInt(settings[ageSetting], 10, 64)
	if size <= maxSegmentBytes || age <= maxSegmentAge.Milliseconds() {
		return nil
	}

	const anyReplication = 0
	preferred := kafkaconn.CheckpointTopic(topic, anyReplication).Preferred[sizeSetting]
	return []preflight.Result{{
		Status: preflight.Warn,
		ID:     "kafka.checkpoint_segments",
		Found:  fmt.Sprintf("topic %q keeps up to %s of old checkpoints before Kafka compacts them, which can slow down a start or a takeover", topic, cmdline.Size(size)),
		Fix: []string{"Use this size, or the smallest that the brokers allow: " +
			cluster.AlterCommand(topic, sizeSetting+"="+preferred)},
	}}
}
