package kafkasink

import (
	"errors"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/test/support/harness"
)

// try sends one message on its own, and returns the result.
func try(t *testing.T, s *kafka.Sink, one []sink.Message) error {
	t.Helper()
	result := make(chan error, 1)
	s.Try(testContext(t), one, func(err error) { result <- err })
	return <-result
}

// The first rejection comes after a wait, and stops its sink. The next sink foresees further ones, does not wait for
// them, and survives them. Once the cause is fixed, it no longer isolates the messages.
func TestRepeatedRejectionNeitherWaitsNorStopsSink(t *testing.T) {
	t.Parallel()
	const doubted = "invoices"
	for _, c := range []struct {
		name          string
		transactional bool
		request       kmsg.Key // which the broker answers with err
		err           *kerr.Error
		reason        string
	}{
		{"no key", false, kmsg.Produce, kerr.InvalidRecord, kafka.ReasonInvalidRecord},
		{"no key in a transaction", true, kmsg.Produce, kerr.InvalidRecord, kafka.ReasonInvalidRecord},
		{"denied", false, kmsg.Produce, kerr.TopicAuthorizationFailed, kafka.ReasonNotAuthorized},
		{"denied in a transaction", true, kmsg.AddPartitionsToTxn, kerr.TopicAuthorizationFailed, kafka.ReasonNotAuthorized},
		{"hidden", false, kmsg.Metadata, kerr.TopicAuthorizationFailed, kafka.ReasonNotAuthorized},
		{"missing", false, kmsg.Metadata, kerr.UnknownTopicOrPartition, kafka.ReasonUnknownTopic},
		{"missing in a transaction", true, kmsg.Metadata, kerr.UnknownTopicOrPartition, kafka.ReasonUnknownTopic},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			l, cluster := onFake(t)
			if err := cluster.CreateTopic(doubted, 1, nil); err != nil {
				t.Fatal(err)
			}
			cause := cluster.Fault(kfake.Fault{Keys: []kmsg.Key{c.request}, Topic: doubted, Err: c.err, Count: -1})
			keyless := func(id int) []sink.Message {
				one := numbered(doubted, id, 1)
				one[0].Key = nil
				return one
			}
			cfg := kafka.Config{Brokers: l.brokers, Limits: kafka.NewLimits(), RejectAfter: time.Millisecond}
			if c.transactional {
				cfg.TransactionalID = l.id
			}
			first := newResults()
			first.publish(testContext(t), open(t, cfg, zap.NewNop()), keyless(0))
			if refusal, ok := errors.AsType[*sink.Refusal](first.all(t)[0]); !ok || refusal.GoesOn {
				t.Fatalf("the first message: got %v, want a rejection that stops the sink", first.all(t)[0])
			}

			cfg.RejectAfter, cfg.TransactionTimeout = time.Hour, 10*time.Minute // a wait would outlast the test
			s := open(t, cfg, zap.NewNop())
			if s.Isolate(&numbered(l.events, 0, 1)[0]) {
				t.Error("a message for another topic is isolated")
			}
			topicWide := c.reason != kafka.ReasonInvalidRecord
			if got := s.Isolate(&numbered(doubted, 0, 1)[0]); got != topicWide {
				t.Errorf("a message with a key is isolated: got %t, want %t", got, topicWide)
			}
			for id := range 3 {
				one := keyless(id)
				if !s.Isolate(&one[0]) {
					t.Fatalf("message %d is not isolated", id)
				}
				err := try(t, s, one)
				if refusal, ok := errors.AsType[*sink.Refusal](err); !ok || !refusal.GoesOn || refusal.Reason != c.reason {
					t.Fatalf("message %d: got %v, want %s from a sink that goes on", id, err, c.reason)
				}
				if err := try(t, s, numbered(l.events, id, 1)); err != nil {
					t.Fatalf("a message for another topic: %v", err)
				}
			}

			cause.Remove()
			if err := try(t, s, keyless(3)); err != nil {
				t.Fatalf("after the fix: %v", err)
			}
			if s.Isolate(&keyless(4)[0]) {
				t.Error("messages are still isolated after one was accepted")
			}
			checkpoint := ""
			if c.transactional {
				checkpoint = "last"
				if err := l.commit(s, checkpoint); err != nil {
					t.Fatal(err)
				}
			}
			l.wantVisible(3, checkpoint)
			harness.Eventually(t, "the accepted message is visible", func() bool { return len(l.visible(doubted)) == 1 })
		})
	}
}

// With at-least-once delivery the sink holds such a message, and rejects it from another goroutine.
func TestSinkSurvivesWaitForTopicOfIsolatedMessage(t *testing.T) {
	t.Parallel()
	l, _ := onFake(t)
	s := open(t, kafka.Config{Brokers: l.brokers, RejectAfter: time.Millisecond}, zap.NewNop())
	for id := range 3 {
		err := try(t, s, numbered("invoices", id, 1))
		if refusal, ok := errors.AsType[*sink.Refusal](err); !ok || !refusal.GoesOn {
			t.Fatalf("got %v, want a rejection from a sink that goes on", err)
		}
		if err := try(t, s, numbered(l.events, id, 1)); err != nil {
			t.Fatalf("a message for another topic: %v", err)
		}
	}
}
