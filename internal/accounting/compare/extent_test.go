package compare

import (
	"cmp"
	"strconv"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence"
)

// history is a partition that begins with the records of some rows, and lacks that of row 1000. Unless a test changes
// it, row n has a key of its own, and was created and committed n seconds after noon.
type history struct {
	extent     Extent
	partitions int
	rows       []historyRow // the last is the absent one
	textIDs    bool
	purged     bool // the rows of the records are gone
	instants   bool
	columnTime bool
	tombstones bool
}

type historyRow struct {
	id                 int
	key                string
	hash               int64
	created, committed time.Time
	replay             bool
}

func newHistory(records int) *history {
	h := &history{extent: Extent{Topic: "t", Start: 5000}, partitions: 1}
	for n := range records + 1 {
		if n == records {
			n = 1000
		}
		at := noon.Add(time.Duration(n)*time.Second + time.Millisecond)
		h.rows = append(h.rows, historyRow{id: n, key: strconv.Itoa(n), created: at, committed: at})
	}
	return h
}

func (h *history) absent() *historyRow { return &h.rows[len(h.rows)-1] }

func (h *history) each(change func(*historyRow)) {
	for i := range h.rows {
		change(&h.rows[i])
	}
}

// record returns what Kafka shows about the absent row.
func (h *history) record(t *testing.T) evidence.Record {
	c, err := New(Options{Dir: t.TempDir(), MayLackTombstones: func() bool { return h.tombstones }})
	must(t, err)
	defer c.Close()
	records := int64(len(h.rows) - 1)
	h.extent.End = cmp.Or(h.extent.End, h.extent.Start+records)
	extents := []Extent{h.extent}
	for n := 1; n < h.partitions; n++ {
		extents = append(extents, Extent{Topic: "t", Partition: int32(n)})
	}
	c.SetExtents(extents, nil)
	for i, row := range h.rows {
		id := []byte(strconv.Itoa(row.id))
		if h.textIDs {
			id = append(id, 'x')
		}
		isAbsent := int64(i) == records
		if isAbsent || !h.purged {
			must(t, c.AddEvent(&Event{
				Topic: "t", ID: id, Key: []byte(row.key), Value: id, PartitionHash: row.hash, Timestamp: row.created,
				HasInstant: h.instants, ColumnTime: h.columnTime, Origin: evidence.Row{Table: "outbox", Created: row.created},
			}))
		}
		if !isAbsent {
			must(t, c.AddRecord(&Record{
				Topic: "t", Offset: h.extent.End - records + int64(i), ID: id, Key: []byte(row.key), Value: id,
				PartitionHash: row.hash, At: row.committed, Replay: row.replay,
			}))
		}
	}
	var spy recordSpy
	_, err = c.Compare(&spy)
	must(t, err)
	return spy.record
}

type change func(*history)

var (
	oneKey   change = func(h *history) { h.each(func(r *historyRow) { r.key = "k" }) }
	textIDs  change = func(h *history) { h.textIDs = true }
	purged   change = func(h *history) { h.purged = true }
	instants change = func(h *history) { h.instants = true }

	zoneAhead change = func(h *history) { h.each(func(r *historyRow) { r.created = r.created.Add(9 * time.Hour) }) }
	backdated change = func(h *history) { h.each(func(r *historyRow) { r.created = noon.AddDate(-1, 0, 0) }) }
	// oneCommit stands for a snapshot too.
	oneCommit change = func(h *history) { h.each(func(r *historyRow) { r.committed = noon.Add(time.Hour / 2) }) }
	// older gives the absent row the earliest time, although it has the highest id.
	older change = func(h *history) { h.absent().created = noon.Add(-time.Second) }
)

// rounded commits the records within half a second, and rounds the times of their rows up. The absent row's is
// later by some time.
func rounded(later time.Duration) []change {
	return []change{textIDs, func(h *history) {
		h.each(func(r *historyRow) { r.created, r.committed = noon.Add(time.Second), noon.Add(700*time.Millisecond) })
		h.absent().created = h.absent().created.Add(later)
	}}
}

func TestRetentionRemovesAPrefix(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		records int
		changes []change
		missing bool
	}{
		"lost":                           {30, nil, true},
		"lost, after its key's record":   {1, []change{oneKey}, true},
		"lost, with text ids":            {30, []change{textIDs}, true},
		"lost, in another zone":          {70, []change{zoneAhead}, true},
		"lost, and backdated":            {70, []change{backdated}, true},
		"lost, after purged rows":        {100, []change{purged}, true},
		"lost, after purged text ids":    {30, []change{purged, textIDs, instants}, true},
		"a long transaction":             {200, []change{oneCommit, oneKey}, false},
		"a long transaction, zone ahead": {200, []change{oneCommit, zoneAhead}, false},
		"a backdated snapshot":           {200, []change{oneCommit, backdated}, false},
		"pooled ids":                     {200, []change{older, oneKey}, false},
		"pooled ids, zone ahead":         {200, []change{older, zoneAhead}, false},
		"the same, after purged rows":    {50, []change{older, zoneAhead, purged, oneKey}, false},
		"text ids, zone ahead":           {200, []change{older, zoneAhead, textIDs}, false},
		"the same, after a purge":        {200, []change{older, zoneAhead, textIDs, purged}, false},
		"timestamps from a column":       {200, []change{func(h *history) { h.columnTime = true }}, false},
		"replays":                        {200, []change{func(h *history) { h.each(func(r *historyRow) { r.replay = true }) }}, false},
		"released events": {90, []change{func(h *history) {
			h.each(func(r *historyRow) { r.key = strconv.Itoa(r.id % 3) })
			h.absent().key = "not parked"
		}}, false},
		"backdated text ids at the start": {200, []change{textIDs, older, func(h *history) {
			h.each(func(r *historyRow) { r.created = r.created.Add(time.Duration(r.id/1000-1) * 24 * time.Hour) })
		}}, false},
		"added partitions": {200, []change{func(h *history) {
			h.partitions = 2
			h.rows[7].hash = 1
		}}, false},
		"a creation time that is rounded up": {200, rounded(0), false},
		"lost, with rounded times":           {200, rounded(2 * time.Second), true},
		"an overlap within MariaDB's second": {200, []change{func(h *history) {
			h.each(func(r *historyRow) { r.created, r.committed = noon.Add(time.Duration(r.id)*time.Millisecond/2), noon })
		}}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHistory(c.records)
			for _, change := range c.changes {
				change(h)
			}
			expect.Equal(t, "whether the record is absent", h.record(t) == evidence.Absent, c.missing)
		})
	}
}

// Compaction has removed the first five records, and the absent row's key has none.
func TestKeyMayHaveBeenDeletedByAnotherRow(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		id         int
		tombstones bool
		want       evidence.Record
	}{
		"no other row deletes keys":        {id: 5, want: evidence.Absent},
		"another row may":                  {id: 5, tombstones: true, want: evidence.MayBeGone},
		"compaction has not come that far": {id: 1000, tombstones: true, want: evidence.Absent},
	} {
		h := newHistory(20)
		h.rows = h.rows[10:]
		h.extent = Extent{Topic: "t", Cleanup: Compacting, End: 15}
		h.tombstones = c.tombstones
		h.absent().id, h.absent().created = c.id, noon.Add(time.Duration(c.id)*time.Second)
		expect.Equal(t, name, h.record(t), c.want)
	}
}

// Retention has removed one record, but two backdated rows of the key have none.
func TestRetentionExplainsNoMoreThanItHasRemoved(t *testing.T) {
	t.Parallel()
	for start, want := range map[int64]evidence.Record{1: evidence.Absent, 2: evidence.MayBeGone} {
		c, err := New(Options{Dir: t.TempDir()})
		must(t, err)
		c.SetExtents([]Extent{{Topic: "t", Start: start, End: start + 2}}, nil)
		old := noon.AddDate(-1, 0, 0)
		for _, id := range []string{"1", "2", "3", "4"} {
			must(t, c.AddEvent(&Event{Topic: "t", ID: []byte(id), Key: []byte("k"), Timestamp: old, Origin: evidence.Row{Created: old}}))
		}
		for i, id := range []string{"1", "4"} {
			must(t, c.AddRecord(&Record{Topic: "t", Offset: start + int64(i), ID: []byte(id), Key: []byte("k"), At: noon}))
		}
		var spy recordSpy
		_, err = c.Compare(&spy)
		must(t, err)
		c.Close()
		expect.Equal(t, "the record", spy.record, want)
	}
}
