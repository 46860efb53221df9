package kafkasink

import (
	"errors"
	"fmt"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
)

// Pinned and keyed messages can share a batch.
func TestPinnedMessageGoesToItsPartition(t *testing.T) {
	cluster := fake(t)
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop())
	a := newResults()
	var batch []sink.Message
	for i := range 24 {
		batch = append(batch, sink.Message{Topic: topic, Pinned: i%2 == 0, Partition: int32(i / 2), Key: []byte("one key"), Value: fmt.Append(nil, i)})
	}
	a.publish(t.Context(), s, batch)
	a.wantDelivered(t)
	byKey := kafka.Partition([]byte("one key"), 12)
	for _, r := range read(t, cluster.ListenAddrs(), topic) {
		var i int
		if _, err := fmt.Sscan(string(r.Value), &i); err != nil {
			t.Fatal(err)
		}
		if want := int32(i / 2); i%2 == 0 && r.partition != want || i%2 == 1 && r.partition != byKey {
			t.Errorf("message %d is on partition %d", i, r.partition)
		}
	}
	beyond := sink.Message{Topic: topic, Pinned: true, Partition: 12}
	if r := s.Judge(&beyond); r == nil || r.Reason != kafka.ReasonBadPartition {
		t.Errorf("Judge = %v", r)
	}
}

// A topic's partition count is unknown until the first publish.
func TestInvalidPartitionIsRejectedOnFirstPublish(t *testing.T) {
	cluster := fake(t)
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop())
	a := newResults()
	batch := []sink.Message{{Topic: topic, Value: []byte("a")}, {Topic: topic, Pinned: true, Partition: 12, Value: []byte("b")}}
	if r := s.Judge(&batch[1]); r != nil {
		t.Fatalf("Judge = %v", r)
	}
	a.publish(t.Context(), s, batch)
	var refusal *sink.Refusal
	if err := a.all(t)[0]; !errors.As(err, &refusal) || refusal.Reason != kafka.ReasonBadPartition || refusal.Message != &batch[1] {
		t.Fatalf("done(%v)", err)
	}
	if got := read(t, cluster.ListenAddrs(), topic); len(got) != 0 {
		t.Errorf("%d messages of a rejected batch were stored", len(got))
	}
}

func TestTryWithInvalidPartitionKeepsSinkRunning(t *testing.T) {
	cluster := fake(t)
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop())
	response := make(chan error, 1)
	s.Try(t.Context(), []sink.Message{{Topic: topic, Pinned: true, Partition: 12, Value: []byte("a")}}, func(err error) { response <- err })
	var refusal *sink.Refusal
	if err := <-response; !errors.As(err, &refusal) || refusal.Reason != kafka.ReasonBadPartition || !refusal.GoesOn {
		t.Fatalf("done(%v)", err)
	}
	a := newResults()
	a.publish(t.Context(), s, numbered(topic, 0, 10))
	a.wantDelivered(t)
}
