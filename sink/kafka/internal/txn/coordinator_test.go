package txn

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/sink/kafka/internal/producer"
)

// fakeClient always finds a coordinator.
type fakeClient struct{ sarama.Client }

func (fakeClient) TransactionCoordinator(string) (*sarama.Broker, error) {
	return sarama.NewBroker(""), nil
}

func (fakeClient) RefreshTransactionCoordinator(string) error { return nil }

// A coordinator is briefly busy after every commit.
func TestWarnsOnlyAboutProlongedCoordinatorWait(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name     string
		busy     time.Duration
		err      sarama.KError
		warnings int
	}{
		{"writing markers", time.Second, sarama.ErrConcurrentTransactions, 0},
		{"cannot write markers", 3 * time.Second, sarama.ErrConcurrentTransactions, 1},
		{"moving", time.Second, sarama.ErrNotCoordinatorForConsumer, 0},
		{"down", 5 * time.Second, sarama.ErrNotCoordinatorForConsumer, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				core, logs := observer.New(zap.WarnLevel)
				m := NewManager(Config{ID: "id", Timeout: 15 * time.Second}, fakeClient{}, producer.New(producer.Config{}, zap.NewNop()), zap.New(core))
				start := time.Now()
				err := m.request(t.Context(), "commit", func(*sarama.Broker) error {
					if time.Since(start) < c.busy {
						return c.err
					}
					return nil
				})
				if err != nil || logs.Len() != c.warnings {
					t.Errorf("%d warnings, want %d; %v", logs.Len(), c.warnings, err)
				}
			})
		})
	}
}
