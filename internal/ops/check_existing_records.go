package ops

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
)

const (
	sampleCheckTimeout = 10 * time.Second
	sampleStartTimeout = 3 * time.Second // it delays a first start
	maxExaminedTopics  = 50              // including those that turn out to be empty
)

// LogExistingRecords logs whether the configured partitioner and codec fit the records that the topics already have.
// A first start calls it before it publishes any record.
func LogExistingRecords(ctx context.Context, c *config.Config, db source.Sampler, log *zap.Logger) {
	timeout := sampleStartTimeout
	if c.StartTimeout > 0 {
		timeout = min(timeout, c.StartTimeout/4)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	topics := configuredTopics(c)
	if topics.namedByRows { // a topic template has no fixed text, so only rows can show the topics' names
		topics.addNewestRows(ctx, c, db, timeout/2) // the other half is for Kafka
	}
	for _, r := range compareExistingRecords(ctx, c, topics) {
		if r.Status == preflight.OK {
			log.Info("partitioner", zap.String("check", r.ID), zap.String("found", r.Found))
		} else {
			logKafkaWarning(log, r)
		}
	}
}

// checkEventTopics returns the results of `outboxd check` for the event topics: first their ACLs, and then the same
// comparison as in LogExistingRecords. db is nil if the database failed its own checks.
func checkEventTopics(ctx context.Context, c *config.Config, db source.Sampler) []preflight.Result {
	results := checkEventACLs(ctx, c)
	ctx, cancel := context.WithTimeout(ctx, sampleCheckTimeout)
	defer cancel()
	topics := configuredTopics(c)
	topics.addNewestRows(ctx, c, db, sampleCheckTimeout/2)
	return append(results, compareExistingRecords(ctx, c, topics)...)
}

// compareExistingRecords samples the topics, and compares their records with the configured partitioner and codec.
// It also examines the topics' replication. An error is not even a warning, because publishing needs no Read ACL, and
// other checks report unreachable brokers.
func compareExistingRecords(ctx context.Context, c *config.Config, topics eventTopics) []preflight.Result {
	conn := components.KafkaConn(c)
	// After an error, counts has no topics and nothing is sampled. comparePartitioner gives err as the reason.
	counts, err := conn.PartitionCounts(ctx)
	partitioned, single := topics.existing(counts)
	names := slices.Concat(partitioned, single)
	var samples []kafkaconn.KeySample
	if len(names) > 0 {
		samples, err = conn.SampleKeys(ctx, names[:min(len(names), maxExaminedTopics)])
	}

	// The partitioner matters only with several partitions. Those topics come first, in names and so in samples.
	ofPartitioned := samples[:min(len(samples), len(partitioned))]
	results := comparePartitioner(ctx, c, topics, partitioned, ofPartitioned, err)
	results = append(results, compareCodecs(c, samples)...)
	return append(results, weakReplication(ctx, conn, names)...)
}
