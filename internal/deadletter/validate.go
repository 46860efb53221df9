package deadletter

import (
	"context"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
)

// ValidateEntries returns a *fault.Error if the topic is too short to be the one in which the entries were parked.
func ValidateEntries(ctx context.Context, conn kafkaconn.Cluster, topic string, entries []checkpoint.Parked) error {
	extents, _, err := conn.Extents(ctx, []string{topic}, time.Time{})
	if err != nil {
		return fmt.Errorf("dead-letter topic %q: %w", topic, err)
	}
	var end int64
	if len(extents) > 0 {
		end = extents[0].End
	}
	for i := range entries {
		if err := validateEnd(topic, end, &entries[i]); err != nil {
			return err
		}
	}
	return nil
}

func validateEnd(topic string, end int64, entry *checkpoint.Parked) error {
	if entry.Last <= end {
		return nil
	}
	return fault.Config(fault.CodeConfig,
		"Check OUTBOXD_DEAD_LETTER_TOPIC and OUTBOXD_KAFKA_BROKERS: if either changed, the events are still in the original topic; restore the setting and restart. "+
			"Only if that topic was deleted, drop the entries that `outboxd parked list` shows.",
		nil, "dead-letter topic %q does not hold the parked events: it ends at offset %d, and they were written up to offset %d", topic, end, entry.Last)
}
