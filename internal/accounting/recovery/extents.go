package recovery

import (
	"context"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/command"
)

// stableTimeout exceeds Kafka's default transaction timeout.
const stableTimeout = 90 * time.Second

// stableExtents waits until the topics' current records are readable, and returns their extents and the topics that do
// not exist.
//
// Suppose that a partition ends at offset 100, and another producer has a transaction open since 90. Only the records
// before 90, the stable offset, can be read. Events at 91 to 99 would look missing, and be published twice. So the
// stable offset must first reach 100. It need not reach the current end, which a busy producer keeps moving.
func stableExtents(ctx context.Context, cluster collect.Topics, topics []string, since time.Time) ([]kafkaconn.Extent, []string, error) {
	type partition struct {
		topic  string
		number int32
	}
	firstEnds := map[partition]int64{} // each partition's end offset when it was first seen
	began := time.Now()
	for {
		extents, missing, err := cluster.Extents(ctx, topics, since)
		if err != nil {
			return nil, nil, err
		}
		blocked := "" // a partition that is not yet readable up to its first end
		for i := range extents {
			e := &extents[i]
			p := partition{e.Topic, e.Partition}
			if _, seen := firstEnds[p]; !seen {
				firstEnds[p] = e.End
			}
			e.End = e.Stable // a transaction that began later hides nothing of interest
			if e.Stable < firstEnds[p] {
				blocked = fmt.Sprintf("%s/%d", e.Topic, e.Partition)
			}
		}
		if blocked == "" {
			return extents, missing, nil
		}

		if time.Since(began) > stableTimeout {
			return nil, nil, message.Failure(fault.CodeWrongState, nil, "an open Kafka transaction hides the end of partition "+blocked,
				nothingChanged, advice.Do("Try again when it has ended."))
		}
		if err := retry.Sleep(ctx, command.PollInterval); err != nil {
			return nil, nil, err
		}
	}
}
