package topics

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/sink"
)

func TestWaitIsForgottenAfterRejectAfterWithoutItsError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := NewCache(Config{RejectAfter: time.Minute, Limits: NewLimits()}, nil, zap.NewNop())
		m := &sink.Message{Topic: "t"}
		expect.Equal(t, "has waited before any rejection", c.HasWaited("t", sarama.ErrInvalidRecord), false)
		for range 3 {
			c.RecordRejected(m, sarama.ErrInvalidRecord)
			time.Sleep(59 * time.Second)
			expect.Equal(t, "has waited", c.HasWaited("t", sarama.ErrInvalidRecord), true)
			expect.Equal(t, "has waited for another error", c.HasWaited("t", sarama.ErrPolicyViolation), false)
			expect.Equal(t, "has waited for another topic", c.HasWaited("u", sarama.ErrInvalidRecord), false)
			expect.Equal(t, "doubtful", c.IsDoubtful(m), true)
		}
		time.Sleep(2 * time.Second)
		expect.Equal(t, "has waited, after a quiet minute", c.HasWaited("t", sarama.ErrInvalidRecord), false)
		expect.Equal(t, "doubtful, after a quiet minute", c.IsDoubtful(m), false)
	})
}

// Before a rejection, small messages above the limit share batches, because they may all fit once compressed.
func TestLowLimitIsolatesSmallMessagesAfterRejection(t *testing.T) {
	t.Parallel()
	limits := NewLimits()
	c := NewCache(Config{MaxMessageBytes: 1 << 20, Limits: limits}, nil, zap.NewNop())
	limits.set("t", limit{4000, true})
	above, below := &sink.Message{Topic: "t", Value: make([]byte, 5000)}, &sink.Message{Topic: "t", Value: make([]byte, 3000)}
	expect.Equal(t, "doubtful before a rejection", c.IsDoubtful(above), false)
	c.RecordRejected(above, sarama.ErrMessageSizeTooLarge)
	expect.Equal(t, "doubtful above the limit", c.IsDoubtful(above), true)
	expect.Equal(t, "doubtful below the limit", c.IsDoubtful(below), false)
	limits.set("t", limit{1 << 20, true})
	expect.Equal(t, "doubtful once the limit is raised", c.IsDoubtful(above), false)
}
