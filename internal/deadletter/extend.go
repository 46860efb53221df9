package deadletter

import (
	"context"
	"math"
	"slices"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
)

// Extend returns the entries with Last moved past the letters that were written after their checkpoint was saved.
// A recovery that parked those events again would make the release publish them twice.
func (l *Log) Extend(ctx context.Context, entries []checkpoint.Parked) ([]checkpoint.Parked, error) {
	entries = slices.Clone(entries)
	byID, from := map[string]*checkpoint.Parked{}, int64(math.MaxInt64)
	for i := range entries {
		if e := &entries[i]; e.Last > 0 { // otherwise it has no end
			byID[e.ID], from = e, min(from, e.Last)
		}
	}
	if len(byID) == 0 {
		return entries, nil
	}
	_, err := l.scan(ctx, from, 0, func(r *kafkaconn.Record) {
		if e := byID[string(metadataOf(r, headerEntry))]; e != nil && endsLetter(r) {
			e.Last = max(e.Last, r.Offset+1)
		}
	})
	return entries, err
}
