package topics

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/internal/kafkaconn"
	"github.com/outboxd/outboxd/internal/retry"
)

const (
	adminAttempts   = 6
	adminRetryDelay = 100 * time.Millisecond
)

// Create creates a topic, following the controller if it moves. It reports false if the topic
// already exists. The new partitions get leaders shortly afterwards.
func Create(ctx context.Context, client sarama.Client, spec kafkaconn.TopicSpec) (bool, error) {
	for attempt := 1; ; attempt++ {
		controller, err := client.Controller()
		if err != nil {
			return false, err
		}
		created, err := kafkaconn.CreateTopic(controller, spec, false)
		moved := errors.Is(err, sarama.ErrNotController) || errors.Is(err, io.EOF)
		if !moved || attempt == adminAttempts || retry.Sleep(ctx, adminRetryDelay) != nil {
			return created, err
		}
		_, _ = client.RefreshController() // the next attempt reports a failure
	}
}

// Settings returns the named settings of a topic. It requires the DescribeConfigs ACL.
func Settings(ctx context.Context, client sarama.Client, topic string, names ...string) (map[string]string, error) {
	for attempt := 1; ; attempt++ {
		brokers := client.Brokers()
		if len(brokers) == 0 {
			return nil, sarama.ErrOutOfBrokers
		}
		b := brokers[rand.IntN(len(brokers))]
		_ = b.Open(client.Config()) // it may be open already; the request reports other failures
		settings, err := kafkaconn.DescribeConfigs(b, sarama.TopicResource, topic, names...)
		// ErrNotConnected means that another goroutine is about to open this connection.
		if !errors.Is(err, sarama.ErrNotConnected) || attempt == adminAttempts || retry.Sleep(ctx, adminRetryDelay) != nil {
			return settings, err
		}
	}
}
