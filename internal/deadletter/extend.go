package deadletter

import (
	"context"
	"errors"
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
	extent, err := l.waitStable(ctx, 0)
	if errors.Is(err, errNoTopic) {
		return entries, nil
	}
	if err != nil {
		return nil, err
	}
	err = l.cfg.Conn.Read(ctx, []kafkaconn.Extent{extent.From(from)}, func(r *kafkaconn.Record) error {
		connector, _ := metadataValue(r.Headers, headerName)
		id, _ := metadataValue(r.Headers, headerEntry)
		if e := byID[string(id)]; e != nil && string(connector) == l.cfg.Name && endsLetter(r) {
			e.Last = max(e.Last, r.Offset+1)
		}
		return nil
	})
	return entries, err
}
