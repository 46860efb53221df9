package topics

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/sink"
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

// shortestLife is the time that consumers must have to read a record. It is a judgement. A longer one would refuse the
// rows of six days ago on a topic that keeps seven, although any consumer that is running gets those.
const shortestLife = time.Hour

// ExpiresOnArrival reports whether a record of that age has less than shortestLife left, or less than half of a
// retention that is shorter than twice that.
func ExpiresOnArrival(age, retention time.Duration) bool {
	return age > retention-min(shortestLife, retention/2)
}

const (
	// How long ExceededRetention uses a retention. A refusal is confirmed sooner, because it asks an operator to change that.
	passValidity    = time.Minute
	refusalValidity = time.Second
	// newTopicPatience is how long a broker may take to learn of a topic that another one has.
	newTopicPatience = 5 * time.Second
)

// lastRetention is a result of Cache.readRetention.
type lastRetention struct {
	time    time.Duration // Forever if it is unknown
	missing bool          // the topic did not exist
	readAt  time.Time
}

// ExceededRetention returns the retention of m's topic if m expires on arrival there. Otherwise, and if the settings may
// not be read, it returns Forever. Only the goroutine that calls Wait may call it.
//
// A topic that does not exist has no retention yet, so it waits as Wait does, and may return its rejection of m. It
// does not hold up other topics for a message that is young enough for the AssumedRetention.
func (c *Cache) ExceededRetention(ctx context.Context, m *sink.Message) (time.Duration, error) {
	now := time.Now()
	age := now.Sub(m.Timestamp)
	mustKnow := ExpiresOnArrival(age, AssumedRetention)
	last := c.retentions[m.Topic]
	validity := passValidity
	if ExpiresOnArrival(age, last.time) {
		validity = refusalValidity
	}
	if now.Sub(last.readAt) > validity || (last.missing && mustKnow) {
		if err := c.readRetention(ctx, m, mustKnow); err != nil {
			return 0, err
		}
		last = c.retentions[m.Topic]
	}
	if last.time == Forever || !ExpiresOnArrival(age, last.time) {
		return Forever, nil
	}
	return last.time, nil
}

// readRetention updates c.retentions for m's topic.
func (c *Cache) readRetention(ctx context.Context, m *sink.Message, waitForTopic bool) error {
	partitions, err := c.Lookup(ctx, m)
	switch {
	case partitions > 0:
	case waitForTopic:
		err = c.Wait(ctx, []*sink.Message{m})
	case err == nil:
		c.retentions[m.Topic] = lastRetention{time: Forever, missing: true, readAt: time.Now()}
		return nil
	}
	if err != nil {
		return err
	}

	// The other topics that are due share the request, or a snapshot with many would send one for each every minute.
	wanted := slices.DeleteFunc(slices.Collect(maps.Keys(c.retentions)), func(topic string) bool {
		return topic == m.Topic || time.Since(c.retentions[topic].readAt) <= passValidity
	})
	wanted = append(wanted, m.Topic)
	for began, backoff := time.Now(), LookupBackoff(); ; {
		read, err := c.Retentions(ctx, wanted)
		if err != nil {
			return fmt.Errorf("read the retention of topic %q: %w", m.Topic, err)
		}
		if !isUnknownTopic(read[m.Topic]) || time.Since(began) > newTopicPatience {
			c.remember(read, m.Topic)
			return nil
		}
		if err := retry.Sleep(ctx, backoff.Next()); err != nil {
			return err
		}
	}
}

func isUnknownTopic(r Retention) bool { return errors.Is(r.Err, sarama.ErrUnknownTopicOrPartition) }

// remember stores retentions. It forgets the topics that are gone, except the one that was asked for.
func (c *Cache) remember(read map[string]Retention, asked string) {
	now := time.Now()
	for topic, r := range read {
		switch {
		case r.Err == nil:
			c.retentions[topic] = lastRetention{time: r.Time, readAt: now}
		case isUnknownTopic(r) && topic != asked:
			delete(c.retentions, topic)
		default:
			c.retentions[topic] = lastRetention{time: Forever, readAt: now}
		}
	}
}

// DescribeFix returns the fix that lets outboxd read a topic's settings.
func (c *Cache) DescribeFix(topic string) fault.Advice {
	return c.cfg.Cluster.GrantFix("DescribeConfigs", kafkaconn.Topic, topic)
}
