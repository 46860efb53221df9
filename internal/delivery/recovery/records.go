package recovery

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app/command"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/delivery/collect"
)

// This file reads the Kafka side of a recovery's comparison of rows and records. An extent is the range of offsets to
// read in one partition.

// addRecords reads the topics of the rows that were added to the comparison, and adds their records to it. The scope
// says how far back it reads: only the tail of each partition (shortcutScope), since the oldest row (tableScope), or
// everything. It sets r.topicsRead, g.trimmed and g.canWiden.
func (r *recoverer) addRecords(ctx context.Context, to feed, g *gapSearch, within scope) error {
	var since time.Time
	if within == tableScope {
		since = r.recordsSince(g, to.collector.Oldest())
	}
	r.topicsRead = to.collector.Topics()
	extents, missing, err := stableExtents(ctx, r.topics, r.topicsRead, since)
	if err != nil {
		return err
	}
	g.trimmed = slices.ContainsFunc(extents, func(e kafkaconn.Extent) bool { return e.Start > 0 })
	if within == shortcutScope {
		g.shortcut.trim(extents) // shortens them in place to their tails
	}
	g.canWiden = within == shortcutScope || slices.ContainsFunc(extents, kafkaconn.Extent.SkipsOlder)
	return to.collector.AddRecords(ctx, extents, missing, to.comparison)
}

// stableTimeout exceeds Kafka's default transaction timeout.
const stableTimeout = 90 * time.Second

// stableExtents waits until the topics' current records are readable, and returns their extents and the topics that do
// not exist.
//
// Suppose that a partition ends at offset 100, and another producer has a transaction open since 90. Only the records
// before 90, the stable offset, can be read. Events at 91 to 99 would look missing, and be published twice. So the
// stable offset must first reach 100. It need not reach the current end, which a busy producer keeps moving.
func stableExtents(
	ctx context.Context,
	cluster collect.Topics,
	topics []string,
	since time.Time,
) ([]kafkaconn.Extent, []string, error) {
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
			return nil, nil, &fault.Error{
				Code:  fault.CodeWrongState,
				Exit:  fault.ExitFailure,
				Found: "an open Kafka transaction hides the end of partition " + blocked,
				Fix: "Nothing was changed. " +
					"Try again when it has ended; see docs/operate/runbooks.md#hanging-kafka-transactions.",
			}
		}
		if err := retry.Sleep(ctx, command.PollInterval); err != nil {
			return nil, nil, err
		}
	}
}
