package blocker

import (
	"fmt"
	"io"
	"testing"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
)

func TestConnectionFixBlamesTheBrokersOnlyWithoutAKnownCause(t *testing.T) {
	t.Parallel()
	stale := fault.Config(fault.CodeConfig, "Update the CA file.", nil, "the CA file is out of date")
	for cause, want := range map[error]string{stale: stale.Fix.String(), io.EOF: BrokersFix.String()} {
		err := fmt.Errorf("look up the leaders: %w", sarama.Wrap(sarama.ErrOutOfBrokers, cause))
		expect.Equal(t, cause.Error(), ConnectionFix(err, BrokersFix).String(), want)
	}
}
