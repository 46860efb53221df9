// Package topics tracks which topics exist and how large a batch each accepts. It creates a missing topic if allowed.
// Otherwise it logs the topic immediately, and rejects its events after a timeout. Left to the producer, those events
// would be retried silently forever.
//
// It also remembers each topic's recent rejections, so that a further one neither waits for that timeout again nor
// stops the producer.
package topics

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/internal/blocker"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// ErrParkEarly is the cause passed to Config.Reject for a message that should be parked until its own topic exists.
var ErrParkEarly = errors.New("the topic does not exist yet")

// parkAfter is how long Wait holds up all events for a missing topic before it tries to park that topic's events.
const parkAfter = 1500 * time.Millisecond

// LookupBackoff returns the delays between lookups of a topic that is missing, or whose brokers are down.
func LookupBackoff() retry.Backoff { return retry.NewBackoff(100*time.Millisecond, time.Second) }

// Config configures a Cache.
type Config struct {
	Cluster         kafkaconn.Cluster
	Create          bool                                   // create missing topics
	Spec            func(topic string) kafkaconn.TopicSpec // how to create one
	RejectAfter     time.Duration                          // how long a topic may be missing or hidden by ACLs
	DeadLetterTopic string                                 // its events are never parked
	// CanPark reports whether the dead-letter topic is usable. It may be nil.
	CanPark         func(context.Context) bool
	Reject          func(cause error, m *sink.Message) error // builds the error that rejects m
	Limits          *Limits
	History         *History
	MaxMessageBytes int
}

// Cache remembers which topics are missing, and since when. It is safe for concurrent use, except that only one
// goroutine may call Wait and ExceededRetention.
type Cache struct {
	cfg     Config
	client  sarama.Client // must not retry metadata requests
	log     *zap.Logger
	blocked blocker.Slot // what Blocker returns

	retentions map[string]lastRetention // by topic; only for ExceededRetention

	readingLimits sync.Mutex // held during RefreshLimit's request

	mu           sync.Mutex
	missing      map[string]missingTopic
	limitsWanted []string // the topics whose RefreshLimit awaits its turn
}

// missingTopic is the state of a topic whose last lookup failed.
type missingTopic struct {
	since    time.Time // since when it has been nonexistent or hidden; zero: the brokers are unreachable
	notFound bool      // it does not exist, as opposed to being hidden by ACLs
	expired  bool      // the last lookup has rejected its message
	logged   string    // the last log message about it
	reason   blocker.Reason
}

// NewCache returns an empty cache.
func NewCache(cfg Config, client sarama.Client, log *zap.Logger) *Cache {
	return &Cache{cfg: cfg, client: client, log: log, missing: map[string]missingTopic{}, retentions: map[string]lastRetention{}}
}

// Wait blocks until the topics of the messages exist. unknown has one message for each topic. Wait fails if one of
// them is rejected or ctx ends.
//
// Wait is used in Kafka transactions, where all other events wait too. So after parkAfter it rejects a message early,
// if the caller can park that message in the dead-letter topic. Otherwise it waits until Config.RejectAfter.
func (c *Cache) Wait(ctx context.Context, unknown []*sink.Message) error {
	defer c.blocked.Clear()
	backoff := LookupBackoff()
	var parkAt time.Time
	c.Prefetch(unknown)
	for {
		var waiting []*sink.Message
		var names []string
		for _, m := range unknown {
			count, err := c.Lookup(ctx, m)
			if err != nil {
				return cmp.Or(c.rejectEarly(ctx, m), err) // prefer the rejection that lets the caller park m
			}
			if count == 0 {
				waiting = append(waiting, m)
				names = append(names, m.Topic)
			}
		}
		unknown = waiting
		if len(unknown) == 0 {
			return nil
		}
		if err := c.rejectEarly(ctx, unknown...); err != nil {
			return err
		}
		c.ReportWaiting(names)

		// Back off, but do not sleep past the time at which a message can be parked.
		if parkAt.IsZero() {
			parkAt = time.Now().Add(parkAfter)
		}
		delay := backoff.Next()
		if left := time.Until(parkAt); left > 0 {
			delay = min(delay, left)
		}
		if err := retry.Sleep(ctx, delay); err != nil {
			return fmt.Errorf("wait for topic %q: %w", names[0], err)
		}
	}
}

// rejectEarly rejects the first message whose topic has been missing for parkAfter, if it can be parked.
func (c *Cache) rejectEarly(ctx context.Context, msgs ...*sink.Message) error {
	i := slices.IndexFunc(msgs, func(m *sink.Message) bool {
		state := c.state(m.Topic)
		return state.notFound && time.Since(state.since) >= parkAfter && m.Topic != c.cfg.DeadLetterTopic
	})
	if i < 0 || c.cfg.CanPark == nil {
		return nil
	}
	if !c.cfg.CanPark(ctx) {
		return nil
	}
	return c.cfg.Reject(ErrParkEarly, msgs[i])
}

// Prefetch requests the metadata of several topics at once, which spares Lookup a request for each that exists. unknown
// has one message for each topic.
func (c *Cache) Prefetch(unknown []*sink.Message) {
	if len(unknown) < 2 {
		return
	}
	names := make([]string, len(unknown))
	for i, m := range unknown {
		names[i] = m.Topic
	}
	_ = c.client.RefreshMetadata(names...) // Lookup meets the error again, and reports it
}

// Lookup returns the partition count of m's topic, or 0 if it is unavailable. It starts creating a missing topic if
// allowed. The error is a rejection of m: the name is invalid, or the topic has been missing or hidden for RejectAfter.
func (c *Cache) Lookup(ctx context.Context, m *sink.Message) (int, error) {
	topic := m.Topic
	ids, err := c.client.Partitions(topic)
	notFound := errors.Is(err, sarama.ErrUnknownTopicOrPartition)
	hidden := errors.Is(err, sarama.ErrTopicAuthorizationFailed)
	switch {
	case err == nil:
		c.found(topic)
		return len(ids), nil
	case errors.Is(err, sarama.ErrInvalidTopic):
		return 0, c.cfg.Reject(err, m)
	case !notFound && !hidden:
		// The brokers did not say. The topic may exist by now, so the time until its rejection starts again.
		c.update(topic, func(t *missingTopic) {
			t.since = time.Time{}
			t.notFound, t.expired = false, false
		})
		c.warn(topic, "cannot look up topic, waiting", err.Error(), blocker.ConnectionFix(err, blocker.BrokersFix))
		return 0, nil
	}

	waited := c.HasWaited(topic, err)
	expired := c.update(topic, func(t *missingTopic) {
		t.notFound = notFound
		switch {
		case waited && !t.expired: // in an earlier sink
			t.since = time.Now().Add(-c.cfg.RejectAfter)
		case t.since.IsZero(), t.expired && !waited:
			t.since = time.Now()
		}
		t.expired = time.Since(t.since) >= c.cfg.RejectAfter
	}).expired
	switch {
	case notFound && c.cfg.Create:
		c.create(ctx, topic)
	case notFound && c.cfg.History.HasDelivered(topic):
		c.warn(topic, deletedSymptom, "", cmdline.DeletedTopic)
	case notFound:
		c.warn(topic, "topic does not exist, waiting for it", "", fault.Join(cmdline.DeletedTopicFix,
			fault.Run("Create it. If outboxd may create topics, restart it with OUTBOXD_KAFKA_CREATE_TOPICS=true, or run:",
				"outboxd setup --topics "+topic)))
	case !expired:
		c.warn(topic, "not authorized to look up topic, retrying for OUTBOXD_REJECT_AFTER", "",
			c.cfg.Cluster.GrantFix("Write", kafkaconn.Topic, topic))
	}
	if expired {
		c.RecordRejected(m, err)
		return 0, c.cfg.Reject(err, m)
	}
	return 0, nil
}

const deletedSymptom = "topic was deleted"

// WasDeleted reports whether the topic has had events, and the brokers now say that it does not exist.
func (c *Cache) WasDeleted(topic string) bool {
	return c.cfg.History.HasDelivered(topic) && errors.Is(c.client.RefreshMetadata(topic), sarama.ErrUnknownTopicOrPartition)
}

// ReportDeleted puts the wait for a deleted topic into slot, and logs it once.
func (c *Cache) ReportDeleted(slot *blocker.Slot, topic string) {
	c.warn(topic, deletedSymptom, "", cmdline.DeletedTopic)
	reason := c.state(topic).reason
	slot.Set(reason.What, reason.Fix)
}

func (c *Cache) create(ctx context.Context, topic string) {
	created, err := kafkaconn.EnsureTopic(ctx, c.client, c.cfg.Spec(topic))
	if created {
		c.log.Info("topic created", zap.String("topic", topic))
	}
	switch {
	case err == nil:
	case c.cfg.History.HasDelivered(topic):
		c.warn(topic, deletedSymptom, "", cmdline.DeletedTopic)
	default:
		fix := fault.Do("Create it, or allow outboxd to. Check OUTBOXD_KAFKA_TOPIC_PARTITIONS and OUTBOXD_KAFKA_TOPIC_REPLICATION.")
		if kafkaconn.Denied(err) {
			fix = fault.Join(fault.Do("Create it, or let outboxd create it."),
				c.cfg.Cluster.GrantFix("Create", kafkaconn.Topic, topic))
		}
		c.warn(topic, "cannot create topic, waiting for it", err.Error(), fix)
	}
}

func (c *Cache) state(topic string) missingTopic {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.missing[topic]
}

// update changes the state of a missing topic and returns the result.
func (c *Cache) update(topic string, change func(*missingTopic)) missingTopic {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.missing[topic]
	change(&t)
	c.missing[topic] = t
	return t
}

func (c *Cache) found(topic string) {
	c.mu.Lock()
	waited := c.missing[topic].logged != ""
	delete(c.missing, topic)
	c.mu.Unlock()
	if waited {
		c.log.Info("topic now exists", zap.String("topic", topic))
	}
}

// warn records why a topic is unavailable, and logs the message unless it repeats the last one.
// The detail is not compared, because it can contain an ephemeral port.
func (c *Cache) warn(topic, symptom, detail string, fix fault.Advice) {
	reason := blocker.Reason{What: fmt.Sprintf("%s: %q", symptom, topic), Fix: fix}
	fields := []zap.Field{zap.String("topic", topic)}
	if detail != "" {
		reason.What += ": " + detail
		fields = append(fields, zap.String("detail", detail))
	}
	var repeated bool
	c.update(topic, func(t *missingTopic) {
		repeated = t.logged == symptom
		t.logged = symptom
		t.reason = reason
	})
	if !repeated {
		c.log.Warn(display.After(fix, symptom), append(fields, zap.Stringer("fix", fix))...)
	}
}

// ReportWaiting sets the topics that events are waiting for. Blocker then reports the first that has a reason.
func (c *Cache) ReportWaiting(topics []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, topic := range topics {
		if r := c.missing[topic].reason; r.What != "" {
			if len(topics) > 1 {
				r.What += fmt.Sprintf(" (and %d more topics)", len(topics)-1)
			}
			c.blocked.Set(r.What, r.Fix)
			return
		}
	}
	c.blocked.Clear()
}

// Blocker describes the topics that events are waiting for, or returns nil.
func (c *Cache) Blocker() *blocker.Reason { return c.blocked.Get() }

// RefreshLimit reads the topic's max.message.bytes. Calls that arrive during a request share the next one, whose error
// only one of them returns.
func (c *Cache) RefreshLimit(ctx context.Context, topic string) error {
	c.mu.Lock()
	if !slices.Contains(c.limitsWanted, topic) {
		c.limitsWanted = append(c.limitsWanted, topic)
	}
	c.mu.Unlock()

	c.readingLimits.Lock()
	defer c.readingLimits.Unlock()
	c.mu.Lock()
	wanted := c.limitsWanted
	c.limitsWanted = nil
	c.mu.Unlock()
	if len(wanted) == 0 {
		return nil
	}

	const name = "max.message.bytes"
	all, err := kafkaconn.SettingsOfTopics(ctx, c.client, wanted, name)
	for described, settings := range all {
		if bytes, parseErr := strconv.Atoi(settings.Values[name]); parseErr == nil {
			c.cfg.Limits.set(described, limit{bytes: bytes, configured: true})
		}
	}
	return cmp.Or(err, all[topic].Err)
}

// mayExceedLimit reports whether m, uncompressed, exceeds its topic's limit.
// It logs one warning per table about messages that come near a limit.
func (c *Cache) mayExceedLimit(m *sink.Message) bool {
	if c.cfg.Limits.isSmall(m) {
		return false
	}
	size := m.Size()
	topicLimit, known := c.cfg.Limits.get(m.Topic)
	bytes := c.cfg.MaxMessageBytes
	if topicLimit.configured {
		bytes = min(bytes, topicLimit.bytes)
	}

	if size >= bytes/5*4 { // 80% of the limit
		if c.cfg.Limits.firstWarning(m.Table) {
			c.log.Warn("an event is near or above the size limit (OUTBOXD_KAFKA_MAX_MESSAGE_BYTES or the topic's max.message.bytes); larger events will be rejected",
				zap.String("table", m.Table), zap.String("id", cmdline.EventID(m.ID)), zap.String("topic", m.Topic),
				zap.Int("bytes", size), zap.Int("limit", bytes))
		}
	}
	return known && EncodedSize(m)+BatchOverhead > topicLimit.bytes
}
