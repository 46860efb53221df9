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
	"github.com/outboxd/outboxd/internal/delivery/compare"
)

// addRecords adds the records in the scope, from the topics of the compared rows.
func (r *recoverer) addRecords(ctx context.Context, v *collect.Collector, cmp *compare.Comparison, g *gap, within scope) error {
	var since time.Time
	if within == tableScope {
		since = r.recordsSince(g, v.Oldest())
	}
	r.topicsRead = v.Topics()
	extents, missing, err := stableExtents(ctx, r.topics, r.topicsRead, since)
	if err != nil {
		return err
	}
	if within == gapScope {
		g.shortcut.trim(extents)
	}
	g.narrowed = within == gapScope || slices.ContainsFunc(extents, kafkaconn.Extent.SkipsOlder)
	return v.AddRecords(ctx, extents, missing, cmp)
}

// stableTimeout exceeds Kafka's default transaction timeout.
const stableTimeout = 90 * time.Second

// stableExtents waits until the topics' current records are readable. Another producer's open transaction hides the
// records after its start, which would then be published twice.
func stableExtents(ctx context.Context, conn collect.Topics, topics []string, since time.Time) ([]kafkaconn.Extent, []string, error) {
	type partition struct {
		topic string
		n     int32
	}
	ends := map[partition]int64{}
	for began := time.Now(); ; {
		extents, missing, err := conn.Extents(ctx, topics, since)
		open := ""
		for i := range extents {
			e := &extents[i]
			p := partition{e.Topic, e.Partition}
			if _, seen := ends[p]; !seen {
				ends[p] = e.End
			}
			e.End = e.Stable
			if e.Stable < ends[p] {
				open = fmt.Sprintf("%s/%d", e.Topic, e.Partition)
			}
		}
		switch {
		case err != nil || open == "":
			return extents, missing, err
		case time.Since(began) > stableTimeout:
			return nil, nil, &fault.Error{Code: fault.CodeWrongState, Exit: fault.ExitFailure, Found: "an open Kafka transaction hides the end of partition " + open,
				Fix: "Nothing was changed. Try again when it has ended; see docs/operate/runbooks.md#hanging-kafka-transactions."}
		}
		if err := retry.Sleep(ctx, command.PollInterval); err != nil {
			return nil, nil, err
		}
	}
}
