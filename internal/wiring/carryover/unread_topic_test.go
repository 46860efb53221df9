package carryover

import (
	"testing"

	"github.com/IBM/sarama" // only for its mock broker

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/wiring"
)

// brokerWithoutLeader returns the address of a broker that lists one topic, whose only partition has no leader.
func brokerWithoutLeader(t *testing.T, topic string) string {
	t.Helper()
	const noLeader = -1
	broker := sarama.NewMockBroker(t, 1)
	t.Cleanup(broker.Close)
	metadata := sarama.NewMockMetadataResponse(t).SetBroker(broker.Addr(), 1).SetLeader(topic, 0, noLeader)
	broker.SetHandlerByMap(map[string]sarama.MockResponse{
		"ApiVersionsRequest": sarama.NewMockApiVersionsResponse(t).SetApiKeys([]sarama.ApiVersionsResponseKey{{ApiKey: 3, MaxVersion: 7}}),
		"MetadataRequest":    metadata,
	})
	return broker.Addr()
}

// A topic that cannot be read may hold the checkpoint or parked events, which a first start would abandon.
func TestFirstStartWaitsForATopicThatMayHoldItsState(t *testing.T) {
	t.Parallel()
	for topic, waits := range map[string]bool{config.DefaultCheckpointTopic: true, "letters": true, "orders": false} {
		t.Run(topic, func(t *testing.T) {
			t.Parallel()
			c := configtest.Load(t, "OUTBOXD_KAFKA_BROKERS="+brokerWithoutLeader(t, topic), "OUTBOXD_DEAD_LETTER_TOPIC=letters")
			err := Search{Parts: wiring.New(c)}.Check(t.Context(), checkpoint.Checkpoint{}, nil)
			if !waits {
				expect.NoError(t, "start", err)
				return
			}
			expect.ErrorText(t, err, topic)
			expect.Equal(t, "the error is permanent", fault.As(err) != nil, false)
		})
	}
}
