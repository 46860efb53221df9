package recovery

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// stableTimeout exceeds Kafka's default transaction timeout.
const stableTimeout = 90 * time.Second

// stableExtents waits until the topics' current records are readable, and returns their extents and the topics that do
// not exist. The events that an open transaction hides would look missing, and be published twice.
func stableExtents(ctx context.Context, cluster collect.Topics, topics []string, since time.Time) ([]kafkaconn.Extent, []string, error) {
	extents, missing, err := collect.StableTopics(cluster, stableTimeout).Extents(ctx, topics, since)
	for _, e := range extents {
		if e.Stable < e.End {
			return nil, nil, fault.New(fault.CodeWrongState, fault.ExitFailure, nil, fmt.Sprintf("an open Kafka transaction hides the end of partition %s/%d", e.Topic, e.Partition),
				nothingChanged, fault.Do("Try again when it has ended."))
		}
	}
	return extents, missing, err
}

// findBreaks gives state a break for each topic that is short of its ends. withRows are the topics in which rows are known to
// belong. Another topic may have been deleted on purpose, so that is only reported.
func (j *job) findBreaks(ctx context.Context, state *evidence.State, withRows []string) (otherIsDeleted bool, _ error) {
	short, err := j.Kafka.ShortTopics(ctx, state.Ends(ctx, j.Today), func(topic string) bool {
		hasRows := slices.Contains(withRows, topic)
		otherIsDeleted = otherIsDeleted || !hasRows
		return hasRows
	})
	state.Apply(evidence.WentBack(short))
	return otherIsDeleted, err
}
