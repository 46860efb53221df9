package kafka

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// CreateTopics creates the named topics that do not exist, and returns which were created and which existed. It stops
// at the first failure.
func CreateTopics(ctx context.Context, cfg Config, names []string) (created, existing []string, err error) {
	cfg = cfg.withDefaults()
	for _, name := range names {
		if err := checkTopicName(name); err != nil {
			return nil, nil, fault.Config(fault.CodeConfig,
				"Use a topic name of 1 to 249 letters, digits, periods, underscores and hyphens.", nil, "%v", err)
		}
	}
	if err := cfg.Cluster().Validate(); err != nil {
		return nil, nil, err
	}
	client, err := cfg.Cluster().NewClient(cfg.adminSarama(ctx))
	if err != nil {
		return nil, nil, fmt.Errorf("create topics: %w", err)
	}
	defer client.Close() //nolint:errcheck // no request is pending

	for _, name := range names {
		isNew := false
		_, err := client.Partitions(name)
		if errors.Is(err, sarama.ErrUnknownTopicOrPartition) {
			isNew, err = kafkaconn.EnsureTopic(ctx, client, cfg.topicSpec(name))
		}
		switch {
		case err != nil:
			return created, existing, createFault(cfg, name, err)
		case isNew:
			created = append(created, name)
		default:
			existing = append(existing, name)
		}
	}
	return created, existing, nil
}

// createFault explains why a topic could not be created. It returns a *fault.Error if retrying cannot help.
func createFault(cfg Config, name string, err error) error {
	const useAllowedValues = "Set OUTBOXD_KAFKA_TOPIC_PARTITIONS and OUTBOXD_KAFKA_TOPIC_REPLICATION to values that the brokers allow"
	refused := fmt.Sprintf("the brokers refuse to create topic %q", name)
	createMinimal := cfg.Cluster().CreateCommand(cfg.topicSpec(name).Minimal())
	switch {
	case kafkaconn.Denied(err):
		return fault.New(fault.CodeGrantMissing, fault.ExitConfig, err, fmt.Sprintf("the ACL to create topic %q is missing", name),
			fault.Run("Have an administrator create it:", CreateCommand(cfg, name)),
			fault.Do("Or let outboxd create it."),
			cfg.Cluster().GrantFix("Create Describe", kafkaconn.Topic, name))
	case kafkaconn.SettingsRejected(err) && name == cfg.DeadLetterTopic:
		return fault.New(fault.CodeServerSetting, fault.ExitConfig, err, refused,
			fault.Do("If the brokers limit retention, parked events would expire: set OUTBOXD_ON_REJECT=stop."),
			fault.Run("Otherwise set OUTBOXD_KAFKA_TOPIC_REPLICATION to a value that they allow, or have an administrator allow this topic:", createMinimal))
	case kafkaconn.SettingsRejected(err):
		return fault.New(fault.CodeServerSetting, fault.ExitConfig, err, refused,
			fault.Run(useAllowedValues+", or have an administrator allow this topic:", createMinimal))
	case errors.Is(err, sarama.ErrInvalidPartitions), errors.Is(err, sarama.ErrInvalidReplicationFactor):
		return fault.New(fault.CodeServerSetting, fault.ExitConfig, err, refused, fault.Do(useAllowedValues+"."))
	}
	return fmt.Errorf("create topic %q: %w", name, err)
}

// CreateCommand returns the shell command that creates a topic as CreateTopics would.
func CreateCommand(cfg Config, topic string) string {
	return cfg.Cluster().CreateCommand(cfg.topicSpec(topic))
}

// PartitionsCommand returns the shell command that sets a topic's partition count.
func PartitionsCommand(cfg Config, topic string, partitions int32) string {
	count := strconv.Itoa(int(partitions))
	return cfg.Cluster().Command("kafka-topics.sh", "--alter", "--topic", topic, "--partitions", count)
}
