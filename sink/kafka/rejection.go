package kafka

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/internal/producer"
	"github.com/outboxd/outboxd/sink/kafka/internal/topics"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// Values of sink.Refusal.Reason.
const (
	ReasonTooLarge      = "too_large"
	ReasonBadTopic      = sink.ReasonBadTopic
	ReasonBadTimestamp  = sink.ReasonBadTimestamp
	ReasonBadPartition  = sink.ReasonBadPartition
	ReasonNotAuthorized = "not_authorized"
	ReasonUnknownTopic  = sink.ReasonUnknownTopic
	ReasonPolicy        = "policy_violation"
	ReasonInvalidRecord = sink.ReasonInvalidRecord
)

const topicNameFix = `Change OUTBOXD_TOPIC, or the column it uses, so that the name has 1 to 249 characters from a-z A-Z 0-9 . _ - and is not "." or "..".`

// topicFix returns the fix for m's invalid topic name.
func topicFix(m *sink.Message) string {
	switch {
	case m.TopicFix != nil:
		return m.TopicFix.String()
	case strings.ContainsAny(m.Topic, `\$+,`) || strings.Contains(m.Topic, "::"): // the table's settings are unknown
		return "If the name contains a class name, remove its namespace: in OUTBOXD_TOPIC, write its placeholder as {column:NAME|classname}, with the name of its column. Otherwise: " + topicNameFix
	}
	return topicNameFix
}

// badTopic returns the refusal of a topic's name. change says which setting to change.
func badTopic(detail, change string) *sink.Refusal {
	r := &sink.Refusal{Reason: ReasonBadTopic, Detail: detail}
	r.Advice = fault.Join(fault.Do("%s", change), cmdline.RestartFix)
	return r
}

// A timestamp outside this range, in milliseconds, is a mistake in the row or is rejected by every broker. Any two
// within it are close enough to share a batch.
const (
	minTimestamp = 0
	maxTimestamp = 7258118400000 // 2200-01-01
)

// Validate returns the refusal that a sink with these settings would return before sending m, or nil.
func Validate(cfg Config, m *sink.Message) *sink.Refusal {
	v := cfg.withDefaults().validator()
	if r := v.validate(m); r != nil {
		return r
	}
	return partitionRefusal(producer.CheckPartition(m, 0)) // 0: the partition count is unknown
}

// validator rejects messages that no broker would accept, and those that do not belong in their topic.
type validator struct {
	cluster         kafkaconn.Cluster
	maxBytes        int
	fixedLimit      bool // maxBytes is the limit of Azure Event Hubs, rather than the operator's choice
	checkpointTopic string
	validTopic      string // the last valid name, to skip the check for consecutive messages
}

func (c Config) validator() validator {
	cluster := c.Cluster()
	return validator{
		cluster:    cluster,
		maxBytes:   c.MaxMessageBytes,
		fixedLimit: cluster.EventHubs() && c.MaxMessageBytes == eventHubsMessageBytes,

		checkpointTopic: c.CheckpointTopic,
	}
}

func (v *validator) validate(m *sink.Message) *sink.Refusal {
	if m.Topic != v.validTopic || m.Topic == "" {
		if err := checkTopicName(m.Topic); err != nil {
			return badTopic(err.Error(), topicFix(m))
		}
		if m.Topic == v.checkpointTopic { // compaction would remove the event, and its key could replace a checkpoint
			return badTopic(fmt.Sprintf("topic %q holds the checkpoint", m.Topic),
				"Change OUTBOXD_TOPIC or the route, so that the event has a topic of its own.")
		}
		v.validTopic = m.Topic
	}
	if size := m.Size(); size > v.maxBytes {
		r := &sink.Refusal{Reason: ReasonTooLarge, Detail: tooLargeDetail(size, "the limit", v.maxBytes)}
		r.Advice = v.tooLargeFix(m.Topic, size)
		return r
	}
	ms := m.Timestamp.UnixMilli()
	if !m.Timestamp.IsZero() && (ms < minTimestamp || ms > maxTimestamp) {
		fix := fault.Join(fault.Do("Set OUTBOXD_COLUMN_TIMESTAMP=none to use the commit time."), cmdline.RestartFix)
		if m.DefaultTimestamp {
			fix = fault.Do("That is the commit time, so check the database server's clock.")
		}
		return &sink.Refusal{
			Reason: ReasonBadTimestamp,
			Detail: fmt.Sprintf("timestamp %s is not between 1970 and 2200", m.Timestamp.UTC().Format(time.DateOnly)),
			Advice: fix,
		}
	}
	return nil
}

// maxEventBytes is the largest value of OUTBOXD_KAFKA_MAX_MESSAGE_BYTES.
const maxEventBytes = 90 << 20

// tooLargeFix returns the steps that publish a record above MaxMessageBytes.
func (v *validator) tooLargeFix(topic string, size int) fault.Advice {
	smaller := fault.Do("Write a smaller event in its place, and then skip this one.")
	mebibytes := (size + 1<<20 - 1) >> 20 // rounded up
	switch {
	case v.fixedLimit:
		return fault.Join(fault.Do("The limit cannot be raised on Azure Event Hubs."), smaller)
	case size > maxEventBytes:
		return fault.Join(fault.Do("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES cannot exceed %d MiB.", maxEventBytes>>20), smaller)
	}
	raise := v.cluster.AlterCommand(topic, "max.message.bytes="+kafkaconn.MaxMessageBytes(mebibytes<<20))
	return fault.Join(
		fault.Run("Raise the topic's limit, unless it is higher already:", raise),
		fault.Do("Then restart outboxd, and any standby, with OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=%dMiB.", mebibytes))
}

// ValidTopicName reports whether Kafka accepts name as the name of a topic.
func ValidTopicName(name string) bool { return checkTopicName(name) == nil }

func checkTopicName(name string) error {
	switch {
	case name == "":
		return errors.New("the topic name is empty")
	case name == "." || name == "..":
		return fmt.Errorf("topic name %q is reserved", name)
	case len(name) > 249:
		return fmt.Errorf("topic name %.300q is %d bytes long, but the limit is 249", name, len(name))
	}
	for i := range len(name) {
		if !isTopicNameByte(name[i]) {
			return fmt.Errorf("topic name %q contains %q", name, name[i:i+1])
		}
	}
	return nil
}

func isTopicNameByte(c byte) bool {
	switch {
	case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9':
		return true
	case c == '.', c == '_', c == '-':
		return true
	}
	return false
}

// partitionRefusal returns the refusal for a producer.PartitionError, or nil if err is nil.
func partitionRefusal(err error) *sink.Refusal {
	if err == nil {
		return nil
	}
	return &sink.Refusal{
		Reason: ReasonBadPartition,
		Detail: err.Error(),
		Fix:    "Add partitions to the topic. Or remove the partition from OUTBOXD_COLUMN_PLACEMENT, and restart outboxd and any standby.",
	}
}

// reject describes why m cannot be published, without its payload.
// The error wraps a *sink.Refusal if the cause is a known kind of rejection.
func (c Config) reject(cause error, m *sink.Message) error {
	r := &sink.Refusal{Detail: cause.Error()}
	isMissing := errors.Is(cause, topics.ErrParkEarly) || errors.Is(cause, sarama.ErrUnknownTopicOrPartition)
	switch {
	case errors.As(cause, new(producer.PartitionError)):
		r = partitionRefusal(cause)
	case producer.IsTooLarge(cause):
		setting := "max.message.bytes=" + kafkaconn.MaxMessageBytes(c.MaxMessageBytes)
		r.Reason = ReasonTooLarge
		r.Advice = fault.Run("Raise the topic's max.message.bytes:", c.Cluster().AlterCommand(m.Topic, setting))
		r.Detail = fmt.Sprintf("the record is %s, more than the broker accepts", cmdline.Size(m.Size()))
		if limit, ok := c.Limits.Configured(m.Topic); ok {
			r.Detail = tooLargeDetail(m.Size(), "the topic's limit", limit)
		}
	case errors.Is(cause, sarama.ErrInvalidTopic):
		r = badTopic(cause.Error(), topicNameFix)
	case errors.Is(cause, sarama.ErrTopicAuthorizationFailed):
		r.Reason = ReasonNotAuthorized
		r.Advice = c.writeFix(m.Topic)
		r.TopicWide = true
	case isMissing && c.history.HasDelivered(m.Topic):
		r.Reason = ReasonUnknownTopic
		r.Advice = cmdline.DeletedTopic
		r.TopicWide = true
		r.Early = errors.Is(cause, topics.ErrParkEarly)
		r.Detail = fmt.Sprintf("topic %q was deleted", m.Topic)
	case errors.Is(cause, topics.ErrParkEarly): // the topic may still be created, and other topics need not wait
		r.Reason = ReasonUnknownTopic
		r.Advice = c.missingTopicFix(m.Topic)
		r.TopicWide = true
		r.Early = true
		r.Detail = fmt.Sprintf("topic %q does not exist", m.Topic)
	case errors.Is(cause, sarama.ErrUnknownTopicOrPartition):
		r.Reason = ReasonUnknownTopic
		r.Advice = c.missingTopicFix(m.Topic)
		r.TopicWide = true
		r.Detail = fmt.Sprintf("topic %q still does not exist after %s (OUTBOXD_REJECT_AFTER)", m.Topic, c.RejectAfter)
	case errors.Is(cause, sarama.ErrPolicyViolation):
		r.Reason = ReasonPolicy
		r.Fix = "Change the brokers' policy or the event's contents."
	case errors.Is(cause, sarama.ErrInvalidRecord):
		r.Reason = ReasonInvalidRecord
		r.Fix = "Check the broker's log, which says why."
		if m.Key == nil {
			r.Fix = "A compacted topic rejects records without a key. Set OUTBOXD_ON_NULL_KEY=id to use the event id as the key, and restart outboxd and any standby. If the topic is not compacted, check the broker's log."
		}
	case errors.Is(cause, sarama.ErrInvalidTimestamp):
		r.Reason = ReasonBadTimestamp
		r.Advice = c.timestampFix(m)
		r.Detail = fmt.Sprintf("timestamp %s: %v", m.Timestamp.UTC().Format(time.RFC3339), cause)
	default:
		return fmt.Errorf("publish to topic %q: %w", m.Topic, cause)
	}
	r.Message = m
	return fmt.Errorf("publish event %q of table %s to topic %q: %w", cmdline.EventID(m.ID), m.Table, m.Topic, r)
}

func (c Config) missingTopicFix(topic string) fault.Advice {
	text := "Only if the topic is new, restart outboxd with OUTBOXD_KAFKA_CREATE_TOPICS=true, or create it with:"
	if c.CreateTopics {
		text = "Only if the topic is new, create it with:"
	}
	return fault.Join(cmdline.DeletedTopicFix, fault.Run(text, CreateCommand(c, topic)))
}

func (c Config) timestampFix(m *sink.Message) fault.Advice {
	if m.Timestamp.IsZero() || m.DefaultTimestamp { // the producer has tried the current time
		return fault.Run("The topic rejects this host's current time too. Correct the clock of this host or the broker, or use the broker's:",
			c.Cluster().AlterCommand(m.Topic, "message.timestamp.type=LogAppendTime"))
	}
	limit := "message.timestamp.before.max.ms"
	if m.Timestamp.After(time.Now()) {
		limit = "message.timestamp.after.max.ms"
	}
	return fault.Join(
		fault.Do("If OUTBOXD_COLUMN_TIMESTAMP holds local time, set OUTBOXD_COLUMN_TIMESTAMP_ZONE, and restart outboxd and any standby."),
		fault.Run("Otherwise check the database's clock, or lift the topic's limit:",
			c.Cluster().AlterCommand(m.Topic, fmt.Sprintf("%s=%d", limit, int64(math.MaxInt64)))),
		fault.Do("Before Kafka 3.6, that setting is message.timestamp.difference.max.ms."))
}

// tooLargeDetail compares a record's size with a limit, in exact bytes if the rounded figures are equal.
func tooLargeDetail(size int, limitName string, limit int) string {
	sizeText := cmdline.Size(size)
	limitText := cmdline.Size(limit)
	if sizeText == limitText {
		sizeText = fmt.Sprintf("%d bytes", size)
		limitText = fmt.Sprintf("%d bytes", limit)
	}
	return fmt.Sprintf("the record is %s; %s is %s", sizeText, limitName, limitText)
}
