package compare

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence"
)

// grownTopic has ten days of events, one a minute. Its keys take turns.
type grownTopic struct {
	partitions int
	events     []grownEvent
	starts     map[int32]int64
	cleanup    Cleanup
	purged     bool // the rows that have a record are not compared
	tombstones bool
}

type grownEvent struct {
	Record
	removed, lost bool
}

const minutesPerDay = 24 * 60

// newGrownTopic returns a topic that went from one number of partitions to another at the beginning of day 6.
// It has a key for each hash, or else 60.
func newGrownTopic(from, to int, hashes ...int64) *grownTopic {
	if hashes == nil {
		for n := range int64(60) {
			hashes = append(hashes, 1200+n)
		}
	}
	g := &grownTopic{partitions: to, starts: map[int32]int64{}}
	ends := map[int32]int64{}
	for n := range 10 * minutesPerDay {
		hash, count := hashes[n%len(hashes)], int64(from)
		if n >= 6*minutesPerDay {
			count = int64(to)
		}
		id, partition := []byte(strconv.Itoa(n)), int32(hash%count)
		g.events = append(g.events, grownEvent{Record: Record{
			Topic: "t", Partition: partition, Offset: ends[partition], ID: id, Key: []byte(strconv.Itoa(n % len(hashes))), Value: id,
			PartitionHash: hash, At: noon.Add(time.Duration(n) * time.Minute),
		}})
		ends[partition]++
	}
	return g
}

// expire deletes the records of each partition that are older than its day.
func (g *grownTopic) expire(days ...int) {
	for n := range g.events {
		if e := &g.events[n]; int(e.Partition) < len(days) && n < days[e.Partition]*minutesPerDay {
			e.removed, g.starts[e.Partition] = true, e.Offset+1
		}
	}
}

// compact keeps only the last record of each key, in the first partitions.
func (g *grownTopic) compact(partitions int32) {
	g.cleanup = Compacting
	seen := map[[2]int64]bool{}
	for n := range slices.Backward(g.events) {
		e := &g.events[n]
		key := [2]int64{int64(e.Partition), e.PartitionHash}
		e.removed, seen[key] = seen[key] && e.Partition < partitions, true
	}
}

// lose removes the records that match without leaving empty offsets, as a truncation does.
func (g *grownTopic) lose(match func(n int, r *Record) bool) {
	lost := map[int32]int64{}
	for n := range g.events {
		e := &g.events[n]
		e.Offset -= lost[e.Partition]
		if e.lost = match(n, &e.Record); e.lost {
			lost[e.Partition]++
		}
	}
}

// absentRanks collects the ranks of the rows whose records are Absent.
type absentRanks struct {
	recordSpy
	ranks map[int64]bool
}

func (s *absentRanks) Absent(row evidence.Row, r evidence.Record) evidence.Verdict {
	s.ranks[row.Rank] = r == evidence.Absent
	return evidence.Verdict{}
}

// expectOnlyLostAreAbsent compares the events with the records that are left.
func (g *grownTopic) expectOnlyLostAreAbsent(t *testing.T) {
	t.Helper()
	c, err := New(Options{Dir: t.TempDir(), MayLackTombstones: func() bool { return g.tombstones }})
	must(t, err)
	defer c.Close()
	extents := make([]Extent, g.partitions)
	for i := range extents {
		extents[i] = Extent{Topic: "t", Partition: int32(i), Start: g.starts[int32(i)], Cleanup: g.cleanup}
	}
	for _, e := range g.events {
		if !e.lost {
			extents[e.Partition].End = e.Offset + 1
		}
	}
	c.SetExtents(extents, nil)
	for n, e := range g.events {
		inKafka := !e.removed && !e.lost
		if inKafka {
			must(t, c.AddRecord(&e.Record))
		}
		if !inKafka || !g.purged {
			must(t, c.AddEvent(&Event{
				Topic: "t", ID: e.ID, Key: e.Key, Value: e.Value, PartitionHash: e.PartitionHash, Timestamp: e.At,
				Origin: evidence.Row{Table: "outbox", Created: e.At, Rank: int64(n)},
			}))
		}
	}
	spy := absentRanks{ranks: map[int64]bool{}}
	_, err = c.Compare(&spy)
	must(t, err)
	var falseAlarms, overlooked int
	for n, e := range g.events {
		switch absent := spy.ranks[int64(n)]; {
		case absent && !e.lost:
			falseAlarms++
		case !absent && e.lost:
			overlooked++
		}
	}
	expect.Equal(t, "removed records that are called absent", falseAlarms, 0)
	expect.Equal(t, "lost records that are not", overlooked, 0)
}

func TestRetentionAfterPartitionsWereAdded(t *testing.T) {
	t.Parallel()
	lastDay := func(n int, _ *Record) bool { return n >= 9*minutesPerDay }
	for name, c := range map[string]struct {
		from, to int
		hashes   []int64
		begin    []int // the day of each partition
		lost     func(n int, r *Record) bool
	}{
		"to 4":                      {3, 4, nil, []int{1, 3, 5}, lastDay},
		"to 6":                      {3, 6, nil, []int{5, 1, 3}, lastDay},
		"a partition has all days":  {3, 4, nil, []int{0, 5, 0}, lastDay},
		"one has only later events": {3, 4, nil, []int{1, 7, 1}, lastDay},
		"the first records have one key, which stays": {3, 4, []int64{1202, 1204, 1206}, []int{5, 5, 1}, lastDay},
		"a loss in the new partition, before another one begins": {3, 4, nil, []int{1, 8, 1}, func(n int, r *Record) bool {
			return n/minutesPerDay == 7 && r.Partition == 3
		}},
		"none were added": {3, 3, nil, []int{1, 3, 5}, func(n int, r *Record) bool { return n/minutesPerDay == 3 && r.Partition == 0 }},
	} {
		for _, rows := range []string{"all rows", "purged rows"} {
			t.Run(name+", "+rows, func(t *testing.T) {
				t.Parallel()
				g := newGrownTopic(c.from, c.to, c.hashes...)
				g.purged = rows == "purged rows"
				g.expire(c.begin...)
				g.lose(c.lost)
				g.expectOnlyLostAreAbsent(t)
			})
		}
	}
}

// The records of purged rows seem to belong elsewhere, because only their keys are known.
func TestPinnedEventsDoNotMove(t *testing.T) {
	t.Parallel()
	g := newGrownTopic(3, 3)
	g.purged = true
	g.expire(1, 3, 5)
	g.lose(func(n int, r *Record) bool { return n/minutesPerDay == 3 && r.Partition == 0 })
	for n := range g.events {
		e := &g.events[n]
		e.PartitionHash++
		if e.removed || e.lost {
			e.PartitionHash = int64(e.Partition)
		}
	}
	g.expectOnlyLostAreAbsent(t)
}

// Only the first three partitions have been compacted so far.
func TestCompactionAfterPartitionsWereAdded(t *testing.T) {
	t.Parallel()
	t.Run("a key has lost all its records", func(t *testing.T) {
		t.Parallel()
		g := newGrownTopic(3, 6)
		g.compact(3)
		g.lose(func(_ int, r *Record) bool { return string(r.Key) == "4" })
		g.expectOnlyLostAreAbsent(t)
	})
	t.Run("a row that is not compared has deleted a key", func(t *testing.T) {
		t.Parallel()
		g := newGrownTopic(3, 6)
		g.tombstones = true
		g.compact(3)
		g.events[4].Key = []byte("deleted")
		g.events[len(g.events)-1].Key = []byte("lost")
		g.lose(func(_ int, r *Record) bool { return string(r.Key) == "lost" })
		g.expectOnlyLostAreAbsent(t)
	})
	t.Run("none were added", func(t *testing.T) {
		t.Parallel()
		g := newGrownTopic(6, 6)
		g.compact(3)
		g.lose(func(n int, r *Record) bool { return n/minutesPerDay == 9 && r.Partition == 4 })
		g.expectOnlyLostAreAbsent(t)
	})
}
