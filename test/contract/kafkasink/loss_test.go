package kafkasink

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/sink/kafka"
)

// A leader that has lost acknowledged batches refuses the next one for its sequence number.
func TestGapInSequenceNumbersIsReportedAsPossibleLoss(t *testing.T) {
	t.Parallel()
	for code, warnings := range map[*kerr.Error]int{kerr.OutOfOrderSequenceNumber: 1, kerr.NotEnoughReplicas: 0} {
		cluster := fake(t)
		core, logs := observer.New(zap.WarnLevel)
		s := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.New(core))
		produceFault(code)(cluster)
		a := newResults()
		a.publish(t.Context(), s, numbered(topic, 0, 1))
		a.wantDelivered(t)
		expect.Equal(t, "warnings of loss after "+code.Message, logs.FilterMessageSnippet("Kafka may have lost events").Len(), warnings)
	}
}
