package kafkasink

import (
	"errors"
	"strings"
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

// A broker rejects an event. After the command in the rejection's fix has run with Kafka's tool, it accepts it.
func TestPrintedCommandsLiftRejections(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		printed        string
		settings       map[string]string // nil: the topic does not exist
		timestampLimit *time.Duration
		age            time.Duration // of the event's own timestamp, unless it is 0
	}{
		{printed: "--create"},
		{printed: "max.message.bytes=", settings: map[string]string{"max.message.bytes": "1000"}},
		{printed: "message.timestamp.before.max.ms=", settings: map[string]string{}, timestampLimit: new(time.Hour), age: 2 * time.Hour},
		{printed: "message.timestamp.after.max.ms=", settings: map[string]string{}, timestampLimit: new(time.Hour), age: -2 * time.Hour},
		// The topic rejects every time but the broker's own, as if this host's clock were wrong.
		{printed: "message.timestamp.type=LogAppendTime", settings: map[string]string{}, timestampLimit: new(time.Duration(0))},
	} {
		t.Run(c.printed, func(t *testing.T) {
			t.Parallel()
			name := harness.Unique("rejecting-")
			harness.DeleteTopicsLater(t, name)
			if c.settings != nil {
				harness.CreateTopic(t, name, 1, c.settings)
			}
			if c.timestampLimit != nil {
				harness.LimitTimestamps(t, name, *c.timestampLimit)
			}
			event := sink.Message{Topic: name, Key: []byte("key"), Value: make([]byte, 5000)}
			if c.age != 0 {
				event.Timestamp = time.Now().Add(-c.age)
			}
			publish := func() error {
				s := open(t, kafka.Config{Brokers: harness.Brokers(t), Compression: "none", RejectAfter: time.Second}, zap.NewNop())
				a := newResults()
				a.publish(t.Context(), s, []sink.Message{event})
				return errors.Join(a.all(t)...)
			}

			var refusal *sink.Refusal
			harness.Eventually(t, "the event is rejected", func() bool { return errors.As(publish(), &refusal) })
			fix := refusal.FullAdvice().String()
			if !strings.Contains(fix, c.printed) {
				t.Fatalf("the fix is %q", fix)
			}
			// The fix names the setting that older brokers have instead.
			if strings.HasSuffix(c.printed, ".max.ms=") && !harness.AtLeast(t, "kafka", "3.6") {
				fix = strings.Replace(fix, c.printed, "message.timestamp.difference.max.ms=", 1)
			}
			harness.RunKafkaFix(t, fix)
			harness.Eventually(t, "the event is accepted", func() bool { return publish() == nil })
		})
	}
}

// While a coordinator cannot end a transaction, the status has a command that lists its partitions. A fake broker
// stalls the sink, and the command runs against a real one that has a transaction with the same ID.
func TestPrintedCommandListsTheTransactionsPartitions(t *testing.T) {
	t.Parallel()
	harness.RequireVersion(t, "kafka", "3.0")
	cluster := fake(t)
	cfg := kafka.Config{Brokers: cluster.ListenAddrs(), TransactionalID: harness.Unique("stalled-"), TransactionTimeout: harness.Patience}
	stalled := open(t, cfg, zap.NewNop())
	stall := cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.AddPartitionsToTxn}, Err: kerr.ConcurrentTransactions, Count: -1})
	returned := make(chan struct{})
	go func() {
		newResults().publish(t.Context(), stalled, numbered(topic, 0, 1))
		close(returned)
	}()
	wantBlocker(t, stalled, "kafka-transactions.sh")
	_, fix := stalled.Waiting()
	stall.Remove()
	<-returned

	name := harness.Unique("listed-")
	harness.CreateTopics(t, 1, name)
	cfg.Brokers = harness.Brokers(t)
	a := newResults()
	a.publish(t.Context(), open(t, cfg, zap.NewNop()), numbered(name, 0, 1))
	a.wantDelivered(t)
	text := strings.Replace(fix.String(), strings.Join(cluster.ListenAddrs(), ","), strings.Join(cfg.Brokers, ","), 1)
	if out := harness.RunKafkaFix(t, text); !strings.Contains(out, name+"-0") {
		t.Errorf("the command does not list partition %s-0:\n%s", name, out)
	}
}
