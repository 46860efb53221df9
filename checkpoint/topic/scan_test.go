package topic

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sort"
	"strings"
	"testing"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/checkpoint"
)

// fakeLog behaves like a broker read through the fetcher: it returns whole batches,
// at least one per response, and omits those without records.
type fakeLog struct {
	batches []*sarama.RecordBatch
	end     int64
	segment int // batches per segment; a response never spans segments
}

const small = 7

var longValue = strings.Repeat("v", 200)

func (l *fakeLog) fetch(from int64, bytes int32) (p chunk, err error) {
	var size int64
	some := false
	first := sort.Search(len(l.batches), func(i int) bool { return l.batches[i].LastOffset() >= from })
	for i := first; i < len(l.batches); i++ {
		b := l.batches[i]
		size += sizeOf(b)
		if some && (size > int64(bytes) || i%l.segment == 0) {
			break
		}
		some = true
		p.next = b.LastOffset() + 1
		if len(b.Records) > 0 {
			p.batches = append(p.batches, b)
		}
	}
	if !some {
		return chunk{next: l.end, emptyToEnd: true}, nil
	}
	return p, nil
}

func sizeOf(b *sarama.RecordBatch) int64 {
	n := int64(batchOverhead)
	for _, r := range b.Records {
		n += int64(len(r.Key) + len(r.Value) + recordOverhead)
	}
	return n
}

func (l *fakeLog) batch(records ...*sarama.Record) *sarama.RecordBatch {
	for i, r := range records {
		r.OffsetDelta = int64(i)
	}
	b := &sarama.RecordBatch{FirstOffset: l.end, LastOffsetDelta: int32(len(records) - 1), Records: records}
	l.batches = append(l.batches, b)
	l.end += int64(len(records))
	return b
}

func (l *fakeLog) put(key, value string) { l.batch(rec(key, value)) }

func (l *fakeLog) foreign(n int) {
	for i := range n {
		l.put("other-"+string(rune('0'+i%5))+"/place", longValue)
	}
}

func (l *fakeLog) transactional(producer int64, records ...*sarama.Record) {
	b := l.batch(records...)
	b.IsTransactional, b.ProducerID = true, producer
}

func (l *fakeLog) marker(producer int64, commit byte) {
	b := l.batch(&sarama.Record{Key: []byte{0, 0, 0, commit}, Value: make([]byte, 6)})
	b.IsTransactional, b.Control, b.ProducerID = true, true, producer
}

// empty appends what compaction leaves of a producer's last batch.
func (l *fakeLog) empty(offsets int) {
	l.batches = append(l.batches, &sarama.RecordBatch{FirstOffset: l.end, LastOffsetDelta: int32(offsets - 1)})
	l.end += int64(offsets)
}

// rec returns a record. An empty value is a tombstone.
func rec(key, value string) *sarama.Record {
	r := &sarama.Record{Key: []byte(key)}
	if value != "" {
		r.Value = []byte(value)
	}
	return r
}

func read(l *fakeLog) (*scan, error) {
	s := newScan(l.fetch, "a/place", "a/birth")
	return s, s.backwards(l.end, "a/place")
}

func text(v *[]byte) string {
	switch {
	case v == nil:
		return "none"
	case *v == nil:
		return "tombstone"
	}
	return string(*v)
}

func TestScanFindsNewestCommittedRecord(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name               string
		fill               func(l *fakeLog)
		checkpoint, marker string
	}{
		{"empty log", func(l *fakeLog) {}, "none", "none"},
		{"only other connectors", func(l *fakeLog) { l.foreign(100) }, "none", "none"},
		{"newest record wins", func(l *fakeLog) { l.put("a/place", "1"); l.put("a/place", "2"); l.foreign(3) }, "2", "none"},
		{"newest record of a batch wins", func(l *fakeLog) { l.batch(rec("a/place", "1"), rec("a/place", "2")) }, "2", "none"},
		{"marker and checkpoint", func(l *fakeLog) { l.foreign(50); l.batch(rec("a/birth", "b"), rec("a/place", "1")) }, "1", "b"},
		{"a tombstone", func(l *fakeLog) { l.put("a/place", "1"); l.foreign(9); l.put("a/place", "") }, "tombstone", "none"},
		{"marker only", func(l *fakeLog) { l.put("a/birth", "b"); l.foreign(99) }, "none", "b"},
		{"marker and deleted checkpoint", func(l *fakeLog) { l.put("a/birth", "b"); l.put("a/place", ""); l.foreign(9) }, "tombstone", "b"},
		{"similar keys", func(l *fakeLog) { l.put("aa/place", "1"); l.put("a/place2", "1"); l.put("", "1") }, "none", "none"},
		{"a gap", func(l *fakeLog) { l.put("a/place", "1"); l.end += 5000; l.foreign(3) }, "1", "none"},
		{"a gap to the end", func(l *fakeLog) { l.put("a/place", "1"); l.end += 5000 }, "1", "none"},
		{"a gap from the start", func(l *fakeLog) { l.end += 5000; l.foreign(3) }, "none", "none"},
		{"batches without records", func(l *fakeLog) { l.put("a/place", "1"); l.empty(1); l.empty(1000); l.foreign(1); l.empty(3) }, "1", "none"},
		{"only empty batches", func(l *fakeLog) { l.empty(100); l.empty(1) }, "none", "none"},
		{"whole segments of empty batches", func(l *fakeLog) {
			l.put("a/place", "1")
			for range 5 * small {
				l.empty(1)
				l.end += 10
			}
			l.foreign(2)
		}, "1", "none"},
		{"a committed transaction", func(l *fakeLog) {
			l.put("a/place", "1")
			l.transactional(5, rec("a/place", "2"))
			l.foreign(20)
			l.marker(5, 1)
		}, "2", "none"},
		{"an aborted transaction", func(l *fakeLog) {
			l.put("a/place", "1")
			l.transactional(5, rec("a/place", "2"))
			l.marker(5, 0)
			l.foreign(20)
		}, "1", "none"},
		{"an aborted transaction between committed ones", func(l *fakeLog) {
			l.transactional(5, rec("a/birth", "b"))
			l.transactional(5, rec("a/place", "1"))
			l.marker(5, 1)
			l.transactional(5, rec("a/place", "2"))
			l.transactional(6, rec("b/place", "2"))
			l.marker(5, 0)
			l.marker(6, 1)
		}, "1", "b"},
		{"an open transaction of another connector", func(l *fakeLog) {
			l.put("a/place", "1")
			l.transactional(6, rec("b/place", "2"))
		}, "1", "none"},
		{"an open transaction before a save", func(l *fakeLog) { l.transactional(5, rec("a/place", "2")); l.put("a/place", "1") }, "1", "none"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			l := fakeLog{segment: small}
			c.fill(&l)
			s, err := read(&l)
			if err != nil {
				t.Fatal(err)
			}
			if got := text(s.newest["a/place"]); got != c.checkpoint {
				t.Errorf("checkpoint = %s, want %s", got, c.checkpoint)
			}
			if got := text(s.newest["a/birth"]); got != c.marker {
				t.Errorf("initialization marker = %s, want %s", got, c.marker)
			}
		})
	}
}

func TestScanFailsOnOpenTransaction(t *testing.T) {
	t.Parallel()
	l := fakeLog{segment: small}
	l.put("a/place", "1")
	l.transactional(5, rec("a/place", "2"))
	l.marker(6, 1)
	if _, err := read(&l); !errors.Is(err, checkpoint.ErrOpen) {
		t.Fatalf("got %v, want %v", err, checkpoint.ErrOpen)
	}
}

func TestBackwardScanMatchesForwardRead(t *testing.T) {
	t.Parallel()
	for seed := range uint64(1000) {
		r := rand.New(rand.NewPCG(seed, 0))
		l := fakeLog{segment: small}
		want := map[string]string{"a/place": "none", "a/birth": "none"}
		for i := range r.IntN(200) {
			k := []string{"a/place", "a/birth"}[r.IntN(2)]
			v := fmt.Sprint(i)
			switch r.IntN(20) {
			case 0:
				l.put(k, v)
				want[k] = v
			case 1:
				l.put(k, "")
				want[k] = "tombstone"
			case 2:
				l.transactional(7, rec(k, v))
				l.foreign(r.IntN(5))
				l.marker(7, 1)
				want[k] = v
			case 3:
				l.transactional(7, rec("x/place", v), rec(k, v))
				l.foreign(r.IntN(5))
				l.marker(7, 0)
			case 4, 5, 6:
				l.empty(1 + r.IntN(20))
			case 7, 8:
				l.end += r.Int64N(100)
			case 9:
				l.batch(rec("x/place", v), rec(k, v), rec("y/place", v))
				want[k] = v
			default:
				l.foreign(r.IntN(9))
			}
		}
		s, err := read(&l)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if got := text(s.newest["a/place"]); got != want["a/place"] {
			t.Fatalf("seed %d: checkpoint = %s, want %s", seed, got, want["a/place"])
		}
		if got := text(s.newest["a/birth"]); !s.has("a/place") && got != want["a/birth"] {
			t.Fatalf("seed %d: initialization marker = %s, want %s", seed, got, want["a/birth"])
		}
	}
}

// Older records add no cost, and newer ones are read once.
func TestScanCostIgnoresOlderRecords(t *testing.T) {
	t.Parallel()
	one := func(older, newer int) cost {
		l := fakeLog{segment: 3999}
		l.foreign(older)
		l.put("a/place", "1")
		l.foreign(newer)
		s, err := read(&l)
		if err != nil || text(s.newest["a/place"]) != "1" {
			t.Fatalf("older %d, newer %d: %v, %v", older, newer, text(s.newest["a/place"]), err)
		}
		return s.cost
	}
	if alone, withOlder := one(0, 0), one(100_000, 0); withOlder.fetches != alone.fetches || withOlder.records > 2*alone.records {
		t.Errorf("after 100000 older records %+v, alone %+v", withOlder, alone)
	}
	for _, newer := range []int{1, 10, 1000, 20_000} {
		alone, withOlder := one(0, newer), one(100_000, newer)
		if withOlder.records > 2*alone.records+sharedWindow || withOlder.fetches > 2*alone.fetches {
			t.Errorf("newer %d: after 100000 older records %+v, alone %+v", newer, withOlder, alone)
		}
		if limit := newer + newer/20 + 30; alone.records > limit {
			t.Errorf("newer %d: %d records read, want at most %d", newer, alone.records, limit)
		}
		if limit := newer/500 + 40; alone.fetches > limit {
			t.Errorf("newer %d: %d fetches, want at most %d", newer, alone.fetches, limit)
		}
	}
}

func TestScanFetchesOnceAloneAndTwiceInASharedLog(t *testing.T) {
	t.Parallel()
	for newer, want := range map[int]int{0: 1, 2: 2, 50: 2, 100: 2} {
		l := fakeLog{segment: 3999}
		l.foreign(1000)
		l.put("a/place", strings.Repeat("v", 4000))
		l.foreign(newer)
		if s, err := read(&l); err != nil || s.cost.fetches != want {
			t.Errorf("%d newer records: %d fetches, want %d; %v", newer, s.cost.fetches, want, err)
		}
	}
}

func TestScanReportsFetchFailure(t *testing.T) {
	t.Parallel()
	l := fakeLog{segment: small}
	l.foreign(1000)
	down := errors.New("down")
	for _, c := range []struct {
		name string
		at   int
		p    chunk
		err  error
	}{
		{"at the first fetch", 1, chunk{}, down},
		{"at the last fetch", 9, chunk{}, down},
		{"when a response makes no progress", 3, chunk{}, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			n := 0
			s := newScan(func(from int64, bytes int32) (chunk, error) {
				if n++; n == c.at {
					return c.p, c.err
				}
				return l.fetch(from, bytes)
			}, "a/place")
			if err := s.backwards(l.end, "a/place"); err == nil || c.err != nil && !errors.Is(err, c.err) {
				t.Fatalf("got %v after %d fetches", err, n)
			}
		})
	}
}
