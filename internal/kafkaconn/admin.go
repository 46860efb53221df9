package kafkaconn

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/internal/retry"
)

const (
	createTimeout   = 5 * time.Second // for the controller to create a topic
	adminAttempts   = 6
	adminRetryDelay = 100 * time.Millisecond
)

// CreateTopic asks the controller to create a topic, or with validateOnly whether it would. If the
// preferred settings are rejected, it retries with only the required ones. It reports false if
// the topic already exists.
func CreateTopic(controller *sarama.Broker, spec TopicSpec, validateOnly bool) (created bool, err error) {
	send := func(spec TopicSpec) error {
		details := map[string]*sarama.TopicDetail{spec.Name: spec.detail()}
		response, err := controller.CreateTopics(sarama.NewCreateTopicsRequest(sarama.MaxVersion, details, createTimeout, validateOnly))
		if err != nil {
			return err
		}
		switch result := response.TopicErrors[spec.Name]; {
		case result == nil:
			return sarama.ErrIncompleteResponse
		case result.Err != sarama.ErrNoError:
			return result
		}
		return nil
	}
	if err = send(spec); SettingsRejected(err) {
		err = send(spec.Minimal())
	}
	if errors.Is(err, sarama.ErrTopicAlreadyExists) {
		return false, nil
	}
	return err == nil, err
}

// SettingsRejected reports whether the brokers refused to create a topic because of its settings.
func SettingsRejected(err error) bool {
	return errors.Is(err, sarama.ErrPolicyViolation) || errors.Is(err, sarama.ErrInvalidConfig)
}

// DescribeConfigs returns the named settings of a topic or a broker.
func DescribeConfigs(b *sarama.Broker, resourceType sarama.ConfigResourceType, resource string, names ...string) (map[string]string, error) {
	response, err := b.DescribeConfigs(&sarama.DescribeConfigsRequest{
		Version: 2, Resources: []*sarama.ConfigResource{{Type: resourceType, Name: resource, ConfigNames: names}},
	})
	if err != nil {
		return nil, err
	}
	if len(response.Resources) != 1 {
		return nil, sarama.ErrIncompleteResponse
	}
	if err := CodeError(sarama.KError(response.Resources[0].ErrorCode)); err != nil {
		return nil, err
	}
	settings := map[string]string{}
	for _, entry := range response.Resources[0].Configs {
		settings[entry.Name] = entry.Value
	}
	return settings, nil
}

// EnsureTopic is CreateTopic with a client, which follows the controller if it moves.
// The new partitions get leaders shortly afterwards.
func EnsureTopic(ctx context.Context, client sarama.Client, spec TopicSpec) (bool, error) {
	for attempt := 1; ; attempt++ {
		controller, err := client.Controller()
		if err != nil {
			return false, err
		}
		created, err := CreateTopic(controller, spec, false)
		moved := errors.Is(err, sarama.ErrNotController) || errors.Is(err, io.EOF)
		if !moved || attempt == adminAttempts || retry.Sleep(ctx, adminRetryDelay) != nil {
			return created, err
		}
		_, _ = client.RefreshController() // the next attempt reports a failure
	}
}

// TopicSettings returns the named settings of a topic. It requires the DescribeConfigs ACL.
func TopicSettings(ctx context.Context, client sarama.Client, topic string, names ...string) (map[string]string, error) {
	for attempt := 1; ; attempt++ {
		brokers := client.Brokers()
		if len(brokers) == 0 {
			return nil, sarama.ErrOutOfBrokers
		}
		b := brokers[rand.IntN(len(brokers))]
		_ = b.Open(client.Config()) // it may be open already; the request reports other failures
		settings, err := DescribeConfigs(b, sarama.TopicResource, topic, names...)
		// ErrNotConnected means that another goroutine is about to open this connection.
		if !errors.Is(err, sarama.ErrNotConnected) || attempt == adminAttempts || retry.Sleep(ctx, adminRetryDelay) != nil {
			return settings, err
		}
	}
}
