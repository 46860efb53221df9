package txn

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlogtest"
)

// keyOf returns a text that depends on id. Some are larger than rowSpace.
func keyOf(id uint64) string {
	if id%97 == 0 {
		return strings.Repeat(fmt.Sprint(id, ","), 5000)
	}
	return strings.Repeat(fmt.Sprint(id, ","), int(id%50))
}

// mixedScript returns transactions that end in every way, and the ids that they commit.
func mixedScript(random *rand.Rand) (s *script, committed []uint64) {
	s = newScript(inFile)
	var last uint64
	insert := func(n int) (ids []uint64) {
		for range n {
			last++
			ids = append(ids, last)
			s.add(s.OutboxMap(), s.Insert(77, 4, binlogtest.OutboxRow(last, keyOf(last), binlogtest.SmallJSON(1), "ab")))
		}
		return ids
	}
	var prepared []uint64
	for range 500 {
		kind, n := random.IntN(30), 1+random.IntN(60)
		switch {
		case kind == 0 && prepared == nil:
			s.begin(0)
			s.add(s.Query("XA START " + binlogtest.XAName('a')))
			prepared = insert(n)
			s.add(s.Query("XA END "+binlogtest.XAName('a')), s.XAPrepare('a', 0))
			continue
		case kind == 0:
			s.decide('a', "COMMIT")
			committed, prepared = append(committed, prepared...), nil
			continue
		case kind == 1: // taken in chunks, and above 1 MiB read twice
			n = 1500 + random.IntN(500)
		}
		s.begin(0)
		s.add(s.Query("BEGIN"))
		ids := insert(n)
		if kind == 1 || kind == 2 {
			s.add(s.Query("SAVEPOINT `a`"))
			insert(10)
			s.add(s.Query("ROLLBACK TO `a`"))
			ids = append(ids, insert(10)...)
		}
		if kind == 3 {
			s.add(s.Query("ROLLBACK"))
		} else {
			s.add(s.XID())
			committed = append(committed, ids...)
		}
	}
	return s, committed
}

func TestRecyclingLeavesOtherRowsIntact(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	s, want := mixedScript(random)
	d := testDecoder(inFile)
	d.tx.bufferLimit = 1 << 20
	type inFlight struct {
		source.Batch
		ids []uint64
	}
	var open []inFlight
	publish := func(keep int) {
		for b, ok := d.NextBatch(); ok; b, ok = d.NextBatch() {
			open, want = append(open, inFlight{b, want[:len(b.Rows)]}), want[len(b.Rows):]
		}
		for len(open) > keep {
			i := random.IntN(len(open))
			for j, id := range open[i].ids {
				if v := open[i].Rows[j].Values; string(v[0].Data) != strconv.FormatUint(id, 10) || string(v[1].Data) != keyOf(id) {
					t.Fatalf("row %d has the id %q and the key %.40q", id, v[0].Data, v[1].Data)
				}
			}
			open[i].Recycle()
			open = slices.Delete(open, i, i+1)
		}
	}
	rewinds := 0
	for _, g := range s.groups {
		for i := 0; i < len(g.events); i++ {
			switch err := d.Decode(g.events[i]); {
			case errors.Is(err, ErrRewind):
				publish(3)
				d.Rewind()
				i, rewinds = -1, rewinds+1
			case err != nil:
				t.Fatal(err)
			case d.BatchDue() || random.IntN(100) == 0:
				publish(3)
			}
		}
	}
	publish(0)
	if len(want) > 0 || rewinds == 0 {
		t.Errorf("%d rows are missing after %d rewinds", len(want), rewinds)
	}
}

//nolint:paralleltest // it measures the heap
func TestDiscardedRowsAreFreed(t *testing.T) {
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
	d.tx.bufferLimit = 1 << 20
	expect.Retains(t, 2<<20, func(measure func()) {
		mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxMap())
		for range 1000 {
			mustFeed(t, d, l.Insert(77, 4, binlogtest.OutboxRow(1, strings.Repeat("x", 60_000), binlogtest.SmallJSON(1), "ab")))
		}
		measure()
	})
	runtime.KeepAlive(d)
}

//nolint:paralleltest // it measures the heap
func TestDeliveredRowsAreFreed(t *testing.T) {
	for _, recycle := range []bool{true, false} {
		l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
		expect.Retains(t, 2<<20, func(measure func()) {
			for range 200 {
				row := binlogtest.OutboxRow(1, strings.Repeat("x", 60_000), binlogtest.SmallJSON(1), "ab")
				for _, e := range [][]byte{l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxMap(), l.Insert(77, 4, row), l.XID()} {
					expect.NoError(t, "decode", d.Decode(e))
				}
				if b, _ := d.NextBatch(); recycle {
					b.Recycle()
				}
			}
			measure()
		})
		runtime.KeepAlive(d)
	}
}
