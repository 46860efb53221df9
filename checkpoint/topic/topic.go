package topic

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/kafkaconn"
)

func (c Config) spec() kafkaconn.TopicSpec { return kafkaconn.CheckpointTopic(c.Topic, c.Replication) }

// Command is the shell command that makes the topic as Create would.
func (c Config) Command() string { return c.cluster().CreateCommand(c.spec()) }

// alterCommand returns the shell command that applies one preferred setting to the existing topic.
func (c Config) alterCommand(setting string) string {
	return c.cluster().AlterCommand(c.Topic, setting+"="+c.spec().Preferred[setting])
}

// Rights is the command that gives the rights the store needs, and no other:
// Create only where it may have to make the topic. With DescribeConfigs it also sees whether the topic is compacted.
func (c Config) Rights() string {
	operations := "Read Write"
	if c.CreateTopic {
		operations += " Create"
	}
	return c.cluster().Grant(operations, kafkaconn.Topic, c.Topic)
}

// create asks for the topic, or only whether it may be made, and reports
// whether it was this call that made it.
func (t *session) create(tryOnly bool) (bool, error) {
	controller, err := t.dial(t.controller)
	if err != nil {
		return false, err
	}
	defer controller.Close() //nolint:errcheck // it was opened to ask
	err = t.cfg.spec().Create(func(detail *sarama.TopicDetail) error {
		request := sarama.NewCreateTopicsRequest(t.conf.Version, map[string]*sarama.TopicDetail{t.cfg.Topic: detail}, ackTimeout, tryOnly)
		response, err := controller.CreateTopics(request)
		if err != nil {
			return err
		}
		switch result := response.TopicErrors[t.cfg.Topic]; {
		case result == nil:
			return sarama.ErrIncompleteResponse
		case result.Err != sarama.ErrNoError:
			return result
		}
		return nil
	})
	if err != nil && !errors.Is(err, sarama.ErrTopicAlreadyExists) {
		return false, fmt.Errorf("create it: %w", err)
	}
	return err == nil, nil
}

// await returns when a topic just made can be used.
func (t *session) await(ctx context.Context) error {
	again := time.NewTicker(50 * time.Millisecond)
	defer again.Stop()
	for {
		err := t.usable()
		switch {
		case err == nil:
			return nil
		case !errors.Is(err, errNoLeader), ctx.Err() != nil:
			return err
		}
		select {
		case <-again.C:
		case <-ctx.Done():
		}
	}
}

// usable returns errNoLeader as long as brokers are still learning of the topic.
func (t *session) usable() error {
	if err := t.open(); err != nil {
		return err
	}
	if t.leader == nil {
		return errNoLeader
	}
	_, err := t.offset(sarama.OffsetNewest)
	if errors.Is(err, sarama.ErrUnknownTopicOrPartition) || errors.Is(err, sarama.ErrNotLeaderForPartition) {
		return errNoLeader
	}
	return err
}

// judge refuses a topic that does not keep the newest record of each key for ever.
func (t *session) judge() error {
	const policy = "cleanup.policy"
	answer, err := t.leader.DescribeConfigs(&sarama.DescribeConfigsRequest{Version: 2, Resources: []*sarama.ConfigResource{
		{Type: sarama.TopicResource, Name: t.cfg.Topic, ConfigNames: []string{policy}},
	}})
	if err != nil {
		return fmt.Errorf("ask for its settings: %w", err)
	}
	if len(answer.Resources) != 1 {
		return fmt.Errorf("ask for its settings: %w", sarama.ErrIncompleteResponse)
	}
	code := sarama.KError(answer.Resources[0].ErrorCode)
	if t.blind = errors.Is(code, sarama.ErrTopicAuthorizationFailed); t.blind { // whoever made it is trusted
		return nil
	}
	if code != sarama.ErrNoError {
		return fmt.Errorf("ask for its settings: %w", code)
	}
	i := slices.IndexFunc(answer.Resources[0].Configs, func(e *sarama.ConfigEntry) bool { return e.Name == policy })
	if i < 0 {
		return fmt.Errorf("ask for its settings: the answer does not tell %s", policy)
	}
	value := answer.Resources[0].Configs[i].Value
	if value == "compact" {
		return nil
	}
	if t.holdsOtherRecords() {
		return t.unfit("it holds another application's records", checkName+" Checkpoints need a topic of their own; outboxd has not changed this one.")
	}
	return t.unfit(fmt.Sprintf("its %s is %q, so Kafka deletes checkpoints after a while", policy, value),
		checkName+" If the name is right and no other application uses the topic: "+t.cfg.cluster().RepairCommand(t.cfg.spec()))
}

const checkName = "Check " + variable + " for a mistyped topic name."

// holdsOtherRecords reports whether the topic starts with records that outboxd did not write.
// It reports false if the topic cannot be read.
func (t *session) holdsOtherRecords() bool {
	start, err := t.offset(sarama.OffsetOldest)
	if err != nil {
		return false
	}
	first, err := t.fetch(start)(start, maxFetch)
	return err == nil && slices.ContainsFunc(first.batches, func(b *sarama.RecordBatch) bool {
		return !b.Control && slices.ContainsFunc(b.Records, func(r *sarama.Record) bool { return !isCheckpointKey(string(r.Key)) })
	})
}

func (t *session) unfit(why, fix string) error {
	return fault.Config(fault.CodeConfig, fix, nil, "checkpoint topic %q can't be used: %s", t.cfg.Topic, why)
}

func (t *session) setupNeeded() error {
	return fault.Config(fault.CodeSetupNeeded,
		"If this connector has run before, check "+variable+" and OUTBOXD_KAFKA_BROKERS. For a first start, set OUTBOXD_AUTO_SETUP=true or create the topic: "+t.cfg.Command(), nil,
		"checkpoint topic %q does not exist, and outboxd may not create it", t.cfg.Topic)
}

func (c Config) cluster() kafkaconn.Config { return kafkaconn.Config(c.Conn) }
