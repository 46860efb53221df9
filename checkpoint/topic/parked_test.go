package topic

import (
	"fmt"
	"slices"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
)

func withParked(n int) checkpoint.Checkpoint {
	c := checkpoint.Checkpoint{Name: "shop"}
	for i := range n {
		id := fmt.Sprintf("orders/%05d", i)
		c.Parked = append(c.Parked, checkpoint.Parked{ID: id, Key: []byte(id), Events: 1})
	}
	return c
}

func TestSaveDoesNotAllocateForUnchangedEntries(t *testing.T) {
	allocations := func(entries int) float64 {
		s, c := Open(Config{}, zap.NewNop()), withParked(entries)
		s.Saved(c)
		return testing.AllocsPerRun(10, func() {
			c.Parked[0].Events++
			require.Equal(t, "records", len(s.Records(c)), 2)
			s.Saved(c)
		})
	}
	expect.AtMost(t, "allocations with 10,000 entries", allocations(10_000), 2*allocations(1))
}

// A failed save may have changed a stored entry, and written one that is not wanted anymore.
func TestPreliminaryBatchHasOnlyNewEntriesAndThoseInDoubt(t *testing.T) {
	t.Parallel()
	const stored = 100
	s, c := Open(Config{}, zap.NewNop()), withParked(10_000)
	s.Saved(withParked(stored))
	s.parkedInDoubt = map[string]bool{"orders/00001": true, "orders/00100": true, "unwanted": true}
	c.Parked[1].Next++ // a release must not be written ahead of the position
	c.Parked = c.Parked[1:]

	changes := s.preliminaryChanges(c, s.parkedChanges(c.Parked))
	added := len(changes) - 2
	require.Equal(t, "there is a preliminary batch", added > 0, true)
	expect.Equal(t, "the new entries come first", slices.EqualFunc(changes[:added], c.Parked[stored-1:][:added],
		func(change parkedChange, entry checkpoint.Parked) bool { return change.entry.Equal(entry) }), true)
	expect.Equal(t, "the stored entry is restored", changes[added].entry.Equal(withParked(2).Parked[1]), true)
	expect.Equal(t, "key of the tombstone", string(changes[added+1].record(c).Key), "shop/parked/unwanted")
	expect.Equal(t, "size of the tombstone", len(changes[added+1].record(c).Value), 0)
	expect.Equal(t, "entries in the topic", s.parkedCountAfter(changes), stored+added)
}
