package pgoutput

import (
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/wiretest"
)

// A batch stays intact until it is recycled, whichever other batches are recycled first and wherever transactions,
// blocks and batches end.
func TestRecyclingLeavesOtherBatchesIntact(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	d, err := testDecoder(wiretest.Relation(1, "public", "outbox", wiretest.OutboxColumns...), wiretest.Begin(1))
	if err != nil {
		t.Fatal(err)
	}
	decode := func(m wiretest.Message) {
		if err := d.Decode(m, false); err != nil {
			t.Fatal(err)
		}
	}
	type numbered struct {
		source.Batch
		first int
	}
	var (
		open     []numbered
		payloads []string
		taken    int
		seen     = map[*source.Value]bool{}
	)
	for id := range 30_000 {
		size := random.IntN(600)
		if random.IntN(500) == 0 {
			size = random.IntN(200_000)
		}
		payloads = append(payloads, strings.Repeat(string(rune('a'+id%26)), size))
		decode(wiretest.Insert(1, strconv.Itoa(id), "key", payloads[id], `\x00`))
		if random.IntN(300) == 0 {
			decode(wiretest.Commit(1, 2))
			decode(wiretest.Begin(1))
		}
		if !d.Full() && random.IntN(100) > 0 {
			continue
		}
		for b, _, ok := d.NextBatch(); ok; b, _, ok = d.NextBatch() {
			open = append(open, numbered{b, taken})
			taken += len(b.Rows)
		}
		for len(open) > 3 {
			i := random.IntN(len(open))
			b := open[i]
			for n, row := range b.Rows {
				if id := b.first + n; string(row.Values[0].Data) != strconv.Itoa(id) || string(row.Values[2].Data) != payloads[id] {
					t.Fatalf("row %d was overwritten", id)
				}
				seen[&row.Values[0]] = true
			}
			if b.Recycle != nil && random.IntN(20) > 0 {
				b.Recycle()
			}
			open = slices.Delete(open, i, i+1)
		}
	}
	if len(seen) > taken*2/3 {
		t.Errorf("%d rows used %d different addresses, so little memory was reused", taken, len(seen))
	}
}

//nolint:paralleltest // it measures the heap
func TestDeliveredRowsAreFreed(t *testing.T) {
	for _, size := range []int{60_000, 900_000} { // inside a block, and outside
		for _, recycle := range []bool{true, false} {
			d, err := testDecoder(wiretest.Relation(1, "public", "outbox", wiretest.OutboxColumns...))
			if err != nil {
				t.Fatal(err)
			}
			expect.Retains(t, 2<<20, func(measure func()) {
				for range 100 {
					insert := wiretest.Insert(1, "1", "key", strings.Repeat("x", size), `\x00`)
					for _, m := range []wiretest.Message{wiretest.Begin(1), insert, wiretest.Commit(1, 2)} {
						expect.NoError(t, "decode", d.Decode(m, false))
					}
					if b, _, _ := d.NextBatch(); recycle {
						b.Recycle()
					}
				}
				measure()
			})
			runtime.KeepAlive(d)
		}
	}
}
