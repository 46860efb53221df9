package topics

import (
	"context"
	"errors"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

const (
	// Forever is the retention of a topic that never deletes a record because the producer's timestamp is old.
	Forever = time.Duration(math.MaxInt64)
	// AssumedRetention stands in for a retention that cannot be read. It is the shortest that
	// log.retention.hours can set.
	AssumedRetention = time.Hour
)

// Retention is how long after its timestamp a topic keeps a record.
type Retention struct {
	Time time.Duration
	Err  error // why Time is only AssumedRetention
}

// Retentions reads the retention of topics. It fails if no broker responds.
func (c *Cache) Retentions(ctx context.Context, topics []string) (map[string]Retention, error) {
	all, err := kafkaconn.SettingsOfTopics(ctx, c.client, topics,
		"retention.ms", "cleanup.policy", "message.timestamp.type")
	if kafkaconn.Unreachable(err) {
		return nil, err
	}
	retentions := make(map[string]Retention, len(topics))
	for _, topic := range topics {
		if cause := errors.Join(err, all[topic].Err); cause != nil {
			retentions[topic] = Retention{Time: AssumedRetention, Err: cause}
		} else {
			retentions[topic] = retentionOf(all[topic].Values)
		}
	}
	return retentions, nil
}

func retentionOf(settings map[string]string) Retention {
	policy := settings["cleanup.policy"]
	onlyCompacted := strings.Contains(policy, "compact") && !strings.Contains(policy, "delete")
	if onlyCompacted || settings["message.timestamp.type"] == "LogAppendTime" {
		return Retention{Time: Forever}
	}
	ms, err := strconv.ParseInt(settings["retention.ms"], 10, 64)
	switch {
	case err != nil:
		return Retention{Time: AssumedRetention, Err: sarama.ErrIncompleteResponse}
	case ms < 0 || ms > Forever.Milliseconds():
		return Retention{Time: Forever}
	}
	return Retention{Time: time.Duration(ms) * time.Millisecond}
}

// DescribeFix returns the fix that lets outboxd read a topic's settings.
func (c *Cache) DescribeFix(topic string) fault.Advice {
	return c.cfg.Cluster.GrantFix("DescribeConfigs", kafkaconn.Topic, topic)
}
