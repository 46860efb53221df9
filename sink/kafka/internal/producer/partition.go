package producer

import (
	"errors"
	"fmt"
	"iter"
	"math"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/partitioner"
)

// partition is the queue and producer state of one partition. It is guarded by Producer.mu.
type partition struct {
	topic     string
	index     int32
	retention *retention // shared by the topic's partitions

	queue       []record
	queueBytes  int
	queueOldest int64  // lower bound on the timestamps in queue, in milliseconds
	chunks      *chunk // memory for the records in queue that are copies of their messages, newest first
	queueHint   int    // capacity for the next queue: a little more than the batch that emptied the last one
	batchLimit  int    // in bytes; 0 until the broker rejects a batch that is within MaxMessageBytes
	batch       *batch // not yet acknowledged; the queue waits for it
	retryTimer  *time.Timer

	sender        *sender // for the leader; nil while the leader is unknown
	inReadyList   bool    // listed in sender.ready
	staleMetadata bool
	generation    int // incremented when the sender is lost, to detect outdated lookups
	leaderBackoff backoff
	lostBroker    *sarama.Broker // the leader whose connection has failed; nil once the partition has a sender again
	missingSince  time.Time      // since when metadata has omitted the partition; zero: it has not

	id          ID // the producer ID and epoch of its batches
	needsNewID  bool
	sequence    int32 // of the next batch
	transaction int   // the last transaction that Enlist added it to
}

func (part *partition) empty() bool { return part.batch == nil && len(part.queue) == 0 }

// bufferedBytes returns the size of the queue and the unacknowledged batch.
func (part *partition) bufferedBytes() int {
	if part.batch == nil {
		return part.queueBytes
	}
	return part.queueBytes + part.batch.bytes
}

// newBatch returns a batch with the partition's producer ID and next sequence number.
func (part *partition) newBatch(records []record, bytes int, oldest int64, created time.Time) *batch {
	return &batch{
		partition:       part,
		records:         records,
		bytes:           bytes,
		oldestTimestamp: oldest,
		created:         created,
		id:              part.id,
		sequence:        part.sequence,
	}
}

// forgetLeader makes the leader finder look the partition up again.
func (part *partition) forgetLeader() {
	part.sender = nil
	part.staleMetadata = true
	part.generation++
}

// vanishedAfter is how long metadata may omit a partition that existed. A short gap is normal while metadata
// propagates.
const vanishedAfter = 10 * time.Second

// noteLookupFailure updates part.missingSince, and reports whether the partition has now been missing, or hidden by an
// ACL, for vanishedAfter. Producer.mu is held.
func (part *partition) noteLookupFailure(err error) (vanished bool) {
	missing := errors.Is(err, sarama.ErrUnknownTopicOrPartition) || errors.Is(err, sarama.ErrTopicAuthorizationFailed)
	switch {
	case !missing:
		part.missingSince = time.Time{}
	case part.missingSince.IsZero():
		part.missingSince = time.Now()
	default:
		return time.Since(part.missingSince) >= vanishedAfter
	}
	return false
}

// waitingRequest returns the request of the partition's next record, or nil if it has none. Producer.mu is held.
func (part *partition) waitingRequest() *Request {
	switch {
	case part.batch != nil:
		return part.batch.records[0].request
	case len(part.queue) > 0:
		return part.queue[0].request
	}
	return nil
}

// addSequence returns sequence + n. Sequence numbers wrap at 2^31.
func addSequence(sequence int32, n int) int32 {
	return int32((int64(sequence) + int64(n)) & math.MaxInt32)
}

// partitionTable assigns messages to partitions. A topic's partition count is fixed at first use, and changes only in
// AdoptNewPartitions.
type partitionTable struct {
	byKey     partitioner.Partitioner
	byTopic   map[string][]*partition
	lastTopic string
	last      []*partition // byTopic[lastTopic], to save the lookup for consecutive messages
	count     int          // partitions of all topics
	keyless   int          // counts messages without a key
}

// choose returns the partition that m names, or the one that the partitioner chooses for its key. Messages without a
// key are distributed round-robin.
func (t *partitionTable) choose(m *sink.Message) *partition {
	if m.Topic != t.lastTopic || t.last == nil {
		t.lastTopic = m.Topic
		t.last = t.byTopic[m.Topic]
	}
	switch {
	case m.Pinned:
		return t.last[m.Partition]
	case m.Key == nil:
		t.keyless++
		return t.last[t.keyless%len(t.last)]
	}
	return t.last[t.byKey.Partition(m.Key, int32(len(t.last)))]
}

// grow extends a topic to count partitions. New partitions use the given producer ID.
func (t *partitionTable) grow(topic string, count int, id ID) {
	parts := t.byTopic[topic]
	shared := &retention{}
	if len(parts) > 0 {
		shared = parts[0].retention
	}
	for i := len(parts); i < count; i++ {
		parts = append(parts, &partition{topic: topic, index: int32(i), retention: shared, id: id})
		t.count++
	}
	t.byTopic[topic] = parts
	t.last = nil // it may be this topic's old slice
}

func (t *partitionTable) all() iter.Seq[*partition] {
	return func(yield func(*partition) bool) {
		for _, parts := range t.byTopic {
			for _, part := range parts {
				if !yield(part) {
					return
				}
			}
		}
	}
}

// PartitionError reports a message that is pinned to a partition that its topic does not have.
type PartitionError struct {
	Topic     string
	Partition int32
	Count     int // 0: unknown
}

func (e PartitionError) Error() string {
	if e.Count == 0 {
		return fmt.Sprintf("the row specifies partition %d, which is negative", e.Partition)
	}
	return fmt.Sprintf("the row specifies partition %d, but topic %q has %d", e.Partition, e.Topic, e.Count)
}

// CheckPartition returns a PartitionError if m is pinned outside a topic with count partitions.
// A count of 0 means that it is unknown.
func CheckPartition(m *sink.Message, count int) error {
	if !m.Pinned {
		return nil
	}
	if m.Partition < 0 || (count > 0 && int(m.Partition) >= count) {
		return PartitionError{Topic: m.Topic, Partition: m.Partition, Count: count}
	}
	return nil
}
