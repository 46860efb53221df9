package config

import (
	"errors"
	"regexp"
	"strings"
)

// DefaultCheckpointTopic is shared by default. An exactly-once connector appends a dot and its name.
const DefaultCheckpointTopic = "outboxd.checkpoints"

const defaultDeadLetterTopic = "outbox.dead-letter"

const (
	kafkaCheckpoint  = "kafka:" + DefaultCheckpointTopic
	fileCheckpoint   = "file:outboxd.checkpoint"
	checkpointSyntax = "kafka:TOPIC, file:PATH"
)

// String returns the store in the syntax of OUTBOXD_CHECKPOINT.
func (c Checkpoint) String() string {
	if c.Topic != "" {
		return "kafka:" + c.Topic
	}
	return "file:" + c.Path
}

// set parses kafka:TOPIC or file:PATH.
func (c *Checkpoint) set(v string) error {
	store, where, _ := strings.Cut(v, ":")
	store = foldName(store)
	switch {
	case store == "kafka" && validTopic(where):
		c.Topic = where
		c.Path = ""
	case store == "kafka":
		return errors.New("has an invalid topic name: use 1 to 249 of a-z A-Z 0-9 . _ -")
	case store == "file" && where != "":
		c.Topic = ""
		c.Path = where
	default:
		return errors.New("is neither kafka:TOPIC nor file:PATH")
	}
	return nil
}

var topicName = regexp.MustCompile(`^[A-Za-z0-9._-]{1,249}$`)

func validTopic(name string) bool {
	return topicName.MatchString(name) && name != "." && name != ".."
}

// DefaultTopic returns the default checkpoint topic of the Kafka sink. With exactly-once delivery each connector has
// its own, so that another connector's open transaction cannot delay startup.
func (c *Config) DefaultTopic() string {
	if c.Delivery == ExactlyOnce {
		return DefaultCheckpointTopic + "." + c.Name
	}
	return DefaultCheckpointTopic
}

// IsDefaultCheckpointTopic reports whether name is the DefaultTopic of any connector.
func IsDefaultCheckpointTopic(name string) bool {
	return name == DefaultCheckpointTopic || strings.HasPrefix(name, DefaultCheckpointTopic+".")
}

// IsStateTopic reports whether a topic holds state instead of events, even if its name fits OUTBOXD_TOPIC: the
// checkpoints or dead letters of this connector or of one with the default names, or Kafka's own, such as
// __consumer_offsets.
func (c *Config) IsStateTopic(name string) bool {
	isOwn := name == c.Checkpoint.Topic || name == c.DeadLetterTopic
	isDefault := IsDefaultCheckpointTopic(name) || name == defaultDeadLetterTopic
	return isOwn || isDefault || strings.HasPrefix(name, "__")
}

// WithCheckpoint returns a copy of c that uses the store v, which has the syntax of OUTBOXD_CHECKPOINT.
func (c *Config) WithCheckpoint(v string) (*Config, error) {
	other := *c
	if err := other.Checkpoint.set(v); err != nil {
		return nil, err
	}
	if other.Checkpoint.Topic != "" && len(c.Kafka.Brokers) == 0 {
		return nil, errors.New("requires OUTBOXD_KAFKA_BROKERS")
	}
	return &other, nil
}
