package kafkasink

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/sink/kafka/partitioner"
)

// Pinned and keyed messages can share a batch.
func TestPinnedMessageGoesToItsPartition(t *testing.T) {
	t.Parallel()
	cluster := fake(t)
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop())
	a := newResults()
	var batch []sink.Message
	for i := range 24 {
		batch = append(batch, sink.Message{Topic: topic, Pinned: i%2 == 0, Partition: int32(i / 2), Key: []byte("one key"), Value: fmt.Append(nil, i)})
	}
	a.publish(t.Context(), s, batch)
	a.wantDelivered(t)
	byKey := partitioner.Murmur2.Partition([]byte("one key"), 12)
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
	t.Parallel()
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
	t.Parallel()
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

// The empty key is an aggregate like any other, so it has one partition. Messages without a key are spread.
func TestEmptyAndNullKeys(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]int32{"murmur2": 3, "crc32": 0, "fnv1a": 3} {
		t.Run(name, func(t *testing.T) {
			brokers := fake(t, kfake.SeedTopics(6, "keys")).ListenAddrs()
			s := open(t, kafka.Config{Brokers: brokers, Partitioner: name}, zap.NewNop())
			a := newResults()
			a.publish(t.Context(), s, slices.Repeat([]sink.Message{{Topic: "keys"}, {Topic: "keys", Key: []byte{}}}, 6))
			a.wantDelivered(t)
			empty, null := map[int32]int{}, map[int32]int{}
			for _, r := range read(t, brokers, "keys") {
				if r.Key == nil {
					null[r.partition]++
				} else {
					empty[r.partition]++
				}
			}
			if empty[want] != 6 || len(null) != 6 {
				t.Errorf("by partition, empty keys are %v and null keys %v", empty, null)
			}
		})
	}
}

func TestUnknownPartitionerIsRefused(t *testing.T) {
	t.Parallel()
	_, err := kafka.Open(testContext(t), kafka.Config{Brokers: fake(t).ListenAddrs(), Partitioner: "crc"}, zap.NewNop())
	if !fault.Is(err, fault.CodeConfig) {
		t.Errorf("Open returned %v", err)
	}
}
