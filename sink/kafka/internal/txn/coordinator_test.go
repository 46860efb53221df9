package txn

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/sink/kafka/internal/producer"
)

// fakeCoordinator is always found.
type fakeCoordinator struct{}

func (fakeCoordinator) Broker() (*sarama.Broker, error) { return sarama.NewBroker("kafka-2:9092"), nil }

func (fakeCoordinator) Forget() {}

func newTestManager(log *zap.Logger) *Manager {
	m := NewManager(Config{ID: "id", Timeout: 15 * time.Second}, nil, producer.New(producer.Config{}, zap.NewNop()), log)
	m.coordinator = fakeCoordinator{}
	return m
}

func TestReportsSilentCoordinator(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		core, logs := observer.New(zap.WarnLevel)
		m := newTestManager(zap.New(core))
		err := m.request(t.Context(), "commit", func(*sarama.Broker) error {
			time.Sleep(4 * time.Second)
			if r := m.Blocker(); r != nil {
				t.Errorf("after 4 s: %v", r)
			}
			time.Sleep(2 * time.Second)
			if r := m.Blocker(); r == nil || !strings.Contains(r.What, "kafka-2:9092") {
				t.Errorf("after 6 s: %v, want the coordinator's address", r)
			}
			return nil
		})
		if err != nil || m.Blocker() != nil || logs.Len() != 1 {
			t.Errorf("after the response: error %v, blocker %v, %d warnings", err, m.Blocker(), logs.Len())
		}
	})
}

func TestPollsLessOftenWhileMarkersAreStuck(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		requests := 0
		_ = newTestManager(zap.NewNop()).request(t.Context(), "commit", func(*sarama.Broker) error {
			requests++
			return sarama.ErrConcurrentTransactions
		})
		if requests > 100 {
			t.Errorf("%d requests within the transaction timeout", requests)
		}
	})
}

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
				m := newTestManager(zap.New(core))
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
