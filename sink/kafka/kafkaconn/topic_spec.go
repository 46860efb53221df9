package kafkaconn

import (
	"maps"
	"strconv"

	"github.com/IBM/sarama"
)

// TopicSpec describes a topic that outboxd creates. Both the create request and the command that is printed for an
// operator derive from it. Whatever it omits is inherited from the brokers, unless [CreateTopic] can make it more durable.
type TopicSpec struct {
	Name        string
	Partitions  int32 // below 1: the brokers' default
	Replication int16 // below 1: the brokers' default
	// Required are the settings without which Kafka could delete records silently.
	Required map[string]string
	// Preferred are the settings that avoid rejected writes or slow starts. Some clusters forbid them.
	Preferred map[string]string
}

// CheckpointTopic keeps the newest record of each key forever. Only closed segments are compacted, so small segments
// bound what a first start has to read.
func CheckpointTopic(name string, replication int16) TopicSpec {
	return TopicSpec{
		Name:        name,
		Partitions:  1,
		Replication: replication,
		Required:    map[string]string{"cleanup.policy": "compact"},
		Preferred: map[string]string{
			"segment.bytes":             "1048576",  // 1 MiB
			"segment.ms":                "86400000", // a day
			"min.cleanable.dirty.ratio": "0.1",
			"delete.retention.ms":       "86400000",
			"max.message.bytes":         "1048576",       // a batch cannot exceed a segment
			"message.timestamp.type":    "LogAppendTime", // accepts writes from a host with a wrong clock
		},
	}
}

// DeadLetterTopic keeps every record forever, in order: it may hold the only copy of a parked event.
func DeadLetterTopic(name string, replication int16, maxEventBytes int) TopicSpec {
	return TopicSpec{
		Name:        name,
		Partitions:  1,
		Replication: replication,
		Required:    map[string]string{"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"},
		Preferred: map[string]string{
			"max.message.bytes":      MaxMessageBytes(maxEventBytes),
			"message.timestamp.type": "LogAppendTime",
		},
	}
}

// EventTopic is not compacted, because the events of an aggregate share a key. Retention and timestamp rules are the
// operator's choice.
func EventTopic(name string, partitions int32, replication int16, maxEventBytes int) TopicSpec {
	return TopicSpec{
		Name:        name,
		Partitions:  partitions,
		Replication: replication,
		Required:    map[string]string{"cleanup.policy": "delete"},
		Preferred:   map[string]string{"max.message.bytes": MaxMessageBytes(maxEventBytes)},
	}
}

// MaxMessageBytes returns a max.message.bytes that fits an incompressible event of that size with its framing. It is
// never below Kafka's default.
func MaxMessageBytes(eventBytes int) string {
	n := max(eventBytes, 1<<20)
	framing := n / 64
	return strconv.Itoa(n + framing)
}

// Minimal returns the spec without its preferred settings.
func (s TopicSpec) Minimal() TopicSpec {
	s.Preferred = nil
	return s
}

func (s TopicSpec) settings() map[string]string {
	all := map[string]string{}
	maps.Copy(all, s.Preferred)
	maps.Copy(all, s.Required)
	return all
}

func (s TopicSpec) detail() *sarama.TopicDetail {
	d := &sarama.TopicDetail{NumPartitions: -1, ReplicationFactor: -1, ConfigEntries: map[string]*string{}}
	if s.Partitions > 0 {
		d.NumPartitions = s.Partitions
	}
	if s.Replication > 0 {
		d.ReplicationFactor = s.Replication
	}
	for name, value := range s.settings() {
		d.ConfigEntries[name] = &value
	}
	return d
}
