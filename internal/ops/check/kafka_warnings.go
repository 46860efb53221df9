package check

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/deadletter"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

const kafkaWarningsTimeout = time.Minute

// LogKafkaWarnings logs, for a connector that is starting, the risky Kafka settings that `outboxd check` would report.
// A topic that cannot be inspected is not reported.
func LogKafkaWarnings(ctx context.Context, p *wiring.Parts, log *zap.Logger) {
	ctx, cancel := context.WithTimeout(ctx, kafkaWarningsTimeout)
	defer cancel()
	var results []preflight.Result
	if p.Parks() {
		if t, err := kafka.Inspect(ctx, p.SinkConfig(), p.DeadLetterTopic); err == nil {
			results = append(results, kafka.CheckDeadLetterRetention(p.SinkConfig(), t))
		}
	}
	load := func() (checkpoint.Checkpoint, error) {
		store := p.NewStore(zap.NewNop())
		defer store.Close() //nolint:errcheck // it was only read
		return store.Load(ctx)
	}
	for _, r := range append(results, kafkaWarnings(ctx, p, load)...) {
		if r.Status != preflight.StatusOK {
			logKafkaWarning(log, r)
		}
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		log.Warn("the Kafka settings were not fully checked, because the brokers are slow",
			zap.Stringer("fix", fault.Run("", "outboxd check")))
	}
}

func logKafkaWarning(log *zap.Logger, r preflight.Result) {
	log.Warn("a Kafka setting needs attention",
		zap.String("check", r.ID), zap.String("found", r.Found), zap.Stringer("fix", r.Fix.Advice()))
}

// kafkaWarnings returns risks that do not prevent a start. Other checks report unreachable brokers and missing ACLs.
func kafkaWarnings(ctx context.Context, p *wiring.Parts, load checkpointLoader) (warnings []preflight.Result) {
	cfg := p.SinkConfig()
	var ownTopics []string
	if p.Checkpoint.Topic != "" {
		ownTopics = append(ownTopics, p.Checkpoint.Topic)
		if t, err := kafka.Inspect(ctx, cfg, p.Checkpoint.Topic); err == nil {
			warnings = append(warnings, singleReplica(ctx, p.Cluster(), p.Checkpoint.Topic, t)...)
			warnings = append(warnings, largeSegments(ctx, p.Cluster(), p.Checkpoint.Topic)...)
		}
	}
	if p.MayPark() {
		ownTopics = append(ownTopics, p.DeadLetterTopic)
		warnings = append(warnings, deadLetterWarnings(ctx, p, load)...)
	}
	return append(warnings, weakReplication(ctx, p.Cluster(), ownTopics)...)
}

// autoCreateWarning warns an operator who may expect the brokers to create the topic of a new kind of event. It is only
// for `outboxd check`, because Kafka's default causes it, and nothing is wrong as long as the topics exist.
func autoCreateWarning(ctx context.Context, p *wiring.Parts) []preflight.Result {
	if !p.PublishesToKafka() || p.Kafka.CreateTopics || !topicsVary(p.Config) || !kafka.BrokersAutoCreate(ctx, p.SinkConfig()) {
		return nil
	}
	return []preflight.Result{preflight.Warn("kafka.create_topics",
		fmt.Sprintf("the brokers have auto.create.topics.enable=true, but outboxd does not use it: an event for a new topic is rejected after %s, and OUTBOXD_ON_REJECT=%s applies",
			p.Kafka.RejectAfter, p.OnReject),
		fault.Do("Set OUTBOXD_KAFKA_CREATE_TOPICS=true, or create each topic before its first event."))}
}

// topicsVary reports whether any topic name is computed rather than fixed.
func topicsVary(c *config.Config) bool {
	varies := func(e config.Event) bool { return e.Route != (config.Route{}) || strings.Contains(e.Topic, "{") }
	overrideVaries := func(override config.TableOverride) bool { return varies(override.Event) }
	return varies(c.Event) || slices.ContainsFunc(c.TableOverrides, overrideVaries)
}

// deadLetterWarnings warns if the dead-letter topic may lose parked events, or has lost some.
func deadLetterWarnings(ctx context.Context, p *wiring.Parts, load checkpointLoader) []preflight.Result {
	t, err := kafka.Inspect(ctx, p.SinkConfig(), p.DeadLetterTopic)
	if err != nil || ctx.Err() != nil {
		return nil
	}
	warnings := singleReplica(ctx, p.Cluster(), p.DeadLetterTopic, t)
	if t.Partitions > 0 && t.MaxBytes == 0 { // it exists, but its settings are unknown
		warnings = append(warnings, preflight.Warn("kafka.dead_letter_settings",
			fmt.Sprintf("cannot read the settings of topic %q: if it has a retention limit or is compacted, Kafka deletes parked events", p.DeadLetterTopic),
			p.Cluster().GrantFix("DescribeConfigs", kafkaconn.Topic, p.DeadLetterTopic)))
	}

	// The checkpoint lists the parked events. Check that the topic still has them.
	saved, err := load()
	if err != nil || len(saved.Parked) == 0 {
		return warnings
	}
	err = deadletter.ValidateEntries(ctx, p.Cluster(), p.DeadLetterTopic, saved.Parked)
	if fault.As(err) != nil {
		warnings = append(warnings, preflight.Of(preflight.StatusWarn, "kafka.parked_events", err))
	}
	return warnings
}

const replicationCheck = "kafka.replication"

// singleReplica warns of a topic that has one replica, although the cluster could hold more.
func singleReplica(ctx context.Context, cluster kafkaconn.Cluster, name string, t kafka.Topic) []preflight.Result {
	if t.Replicas != 1 || t.Brokers < 2 || cluster.AutoMQ(ctx, name) {
		return nil
	}
	return []preflight.Result{preflight.Warn(replicationCheck,
		fmt.Sprintf("topic %q has one replica in a cluster of %d brokers: one failed disk loses its records", name, t.Brokers),
		fault.Do("Add replicas with Kafka's partition reassignment tool; do not recreate the topic."),
		fault.Do("For new topics, set OUTBOXD_KAFKA_TOPIC_REPLICATION=%d.", min(t.Brokers, 3)))}
}

// weakReplication warns of the settings under which replicated topics can lose records that they have acknowledged.
// It returns nothing for a topic whose settings cannot be read.
func weakReplication(ctx context.Context, cluster kafkaconn.Cluster, topics []string) []preflight.Result {
	if len(topics) == 0 || cluster.EventHubs() { // Event Hubs replicates below the Kafka protocol
		return nil
	}
	replicated, _ := cluster.ReplicatedTopics(ctx, topics) // other checks report unreachable brokers
	return replicationWarnings(cluster, replicated)
}

func replicationWarnings(cluster kafkaconn.Cluster, replicated []kafkaconn.Replication) (warnings []preflight.Result) {
	var unclean, oneInSync []string
	var firstStep fault.Advice
	for _, t := range replicated {
		if t.UncleanElection {
			unclean = append(unclean, t.Topic)
		}
		if t.MinInSync == 1 {
			oneInSync = append(oneInSync, t.Topic)
			if t.Replicas == 2 {
				firstStep = fault.Do("Add a third replica first, with Kafka's partition reassignment tool. With two, publishing would wait whenever one is down.")
			}
		}
	}
	if len(unclean) > 0 {
		warnings = append(warnings, settingWarning(cluster, unclean,
			kafkaconn.UncleanElectionSetting+"=true, so a replica that lacks acknowledged records can become the leader, and Kafka then loses them",
			kafkaconn.UncleanElectionSetting+"=false"))
	}
	if len(oneInSync) > 0 {
		warning := settingWarning(cluster, oneInSync,
			kafkaconn.MinInSyncSetting+"=1, so Kafka acknowledges records that only one broker has, and loses them if that broker fails",
			kafkaconn.MinInSyncSetting+"=2")
		warnings = append(warnings, withFix(warning, firstStep, warning.Fix.Advice()))
	}
	return warnings
}

// settingWarning returns one warning for all topics that have a risky setting, with a command for each.
func settingWarning(cluster kafkaconn.Cluster, topics []string, risk, safeSetting string) preflight.Result {
	subject := fmt.Sprintf("topic %q has", topics[0])
	if len(topics) > 1 {
		subject = "the topics " + strings.Join(topics, ", ") + " have"
	}
	var commands []string
	for _, topic := range topics {
		commands = append(commands, cluster.AlterCommand(topic, safeSetting))
	}
	return preflight.Warn(replicationCheck, subject+" "+risk,
		fault.Run("", commands...),
		// From Kafka 4.1, a cluster stores a min.insync.replicas that overrides the one in the brokers' files.
		fault.Run("For new topics, change the cluster's default. That also affects every existing topic without its own value:",
			cluster.Command("kafka-configs.sh", "--alter", "--entity-type", "brokers", "--entity-default", "--add-config", safeSetting)))
}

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

	preferred := kafkaconn.CheckpointTopic(topic, 0).Preferred[sizeSetting] // whatever the replication
	return []preflight.Result{preflight.Warn("kafka.checkpoint_segments",
		fmt.Sprintf("topic %q keeps up to %s of old checkpoints before Kafka compacts them, which can slow down a start or a takeover", topic, cmdline.Size(size)),
		fault.Run("Use this size, or the smallest that the brokers allow:", cluster.AlterCommand(topic, sizeSetting+"="+preferred)))}
}

// checkTenantIsolation warns if an event of one tenant can stop them all.
func checkTenantIsolation(p *wiring.Parts) []preflight.Result {
	if !p.HasPatterns() || !p.PublishesToKafka() || p.OnReject != "stop" {
		return nil
	}
	if p.Cluster().EventHubs() { // it cannot keep dead letters
		return nil
	}
	return []preflight.Result{preflight.Warn("table.tenants",
		"with OUTBOXD_ON_REJECT=stop, one tenant that lacks its topic or a column stops all tenants",
		fault.Do("To park such events while the other tenants continue, set OUTBOXD_ON_REJECT=dead-letter."))}
}
