package txn

import (
	"encoding/json"
	"fmt"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/sink"
)

type partition struct {
	topic string
	index int32
}

// leaderEpochs is a set of partitions, each with a leader epoch.
type leaderEpochs map[partition]int32

// Special values in leaderEpochs.
const (
	noLeader      = -1
	markerMissing = -2 // never equals a current epoch, so the partition is always repaired
)

// partitionsOf returns the partitions of a transaction, without their epochs.
func partitionsOf(state sarama.TransactionState) leaderEpochs {
	partitions := leaderEpochs{}
	for _, topic := range state.Topics {
		for _, p := range topic.Partitions {
			partitions[partition{topic: topic.Topic, index: p}] = 0
		}
	}
	return partitions
}

func (e leaderEpochs) byTopic() map[string][]int32 {
	indexes := map[string][]int32{}
	for p := range e {
		indexes[p.topic] = append(indexes[p.topic], p.index)
	}
	return indexes
}

// findLeaderless names a partition that has no leader.
func (e leaderEpochs) findLeaderless() (name string, found bool) {
	for p, epoch := range e {
		if epoch == noLeader {
			return fmt.Sprintf("partition %d of topic %q", p.index, p.topic), true
		}
	}
	return "", false
}

// unchangedSince reports whether every partition in e had the same epoch in earlier.
func (e leaderEpochs) unchangedSince(earlier leaderEpochs) bool {
	for p, epoch := range e {
		if earlier[p] != epoch {
			return false
		}
	}
	return true
}

// headerName is the header in which a checkpoint record lists the other partitions of its transaction.
const headerName = "outboxd-transaction"

// epochsHeader is the JSON in a checkpoint's header: {"TOPIC":{"PARTITION":EPOCH}}.
type epochsHeader map[string]map[int32]int32

// header returns e as the checkpoint record's header.
func (e leaderEpochs) header() sink.Header {
	h := epochsHeader{}
	for p, epoch := range e {
		if h[p.topic] == nil {
			h[p.topic] = map[int32]int32{}
		}
		h[p.topic][p.index] = epoch
	}
	value, _ := json.Marshal(h) // cannot fail for strings and numbers
	return sink.Header{Name: headerName, Value: value}
}
