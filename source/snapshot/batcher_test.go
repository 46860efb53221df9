package snapshot

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
)

// testBatcher returns a batcher whose positions are the row count and the sort key, separated by "|".
func testBatcher(columns int) *batcher {
	b := newBatcher(&Cursor{Tables: make([]Table, 1)}, func(c *Cursor) source.Position {
		if c == nil {
			return "end"
		}
		return source.Position(strconv.FormatInt(c.Done, 10) + "|" + strings.Join(c.Tables[0].After, "|"))
	}, "tx")
	b.table = &source.Table{Name: "outbox", Columns: make([]source.Column, columns)}
	return b
}

func TestBatcherPositionsFallBetweenDifferentKeys(t *testing.T) {
	long := strings.Repeat("k", 300)
	b, key := testBatcher(1), make([][]byte, 2)
	for i, k := range [][2]string{{"", "ab"}, {"a", "b"}, {"a", "b"}, {"a", "skipped"}, {"a", long}, {"b", ""}, {"c", ""}} {
		key[0], key[1] = append(key[0][:0], k[0]...), append(key[1][:0], k[1]...) // a driver reuses its buffer
		if _, err := b.add(key[:1], key, i == 3); err != nil {
			t.Fatal(err)
		}
	}
	batch, _ := b.finish()
	var got []source.Position
	for n, row := range batch.Rows {
		got = append(got, batch.At(n))
		if n > 0 && row.Tx == batch.Rows[n-1].Tx {
			t.Errorf("rows %d and %d share a Tx", n-1, n)
		}
	}
	if want := []source.Position{"", "1||ab", "", "3|a|b", source.Position("5|a|" + long), "6|b|"}; !slices.Equal(got, want) {
		t.Errorf("positions = %q, want %q", got, want)
	}
}

func TestBatcherDistinguishesEmptyFromNull(t *testing.T) {
	b := testBatcher(2)
	if _, err := b.add([][]byte{{}, nil}, nil, false); err != nil {
		t.Fatal(err)
	}
	batch, _ := b.finish()
	if v := batch.Rows[0].Values; v[0].State != source.Present || v[0].Data == nil || v[1].State != source.Null || v[1].Data != nil {
		t.Errorf("values = %#v", v)
	}
}

func TestBatcherDoesNotAllocatePerRow(t *testing.T) {
	const rows = 10_000
	b, row := testBatcher(2), [][]byte{nil, make([]byte, 300)}
	allocations := testing.AllocsPerRun(1, func() {
		for i := range int64(rows) {
			row[0] = strconv.AppendInt(row[0][:0], i, 10)
			if _, err := b.add(row, row[:1], false); err != nil {
				t.Fatal(err)
			}
		}
	})
	if allocations > rows/25 {
		t.Errorf("%v allocations for %d rows", allocations, rows)
	}
}

// A batch stays intact until it is recycled, although it shares blocks with its neighbors and its rows span blocks.
func TestRecyclingLeavesOtherBatchesIntact(t *testing.T) {
	const rows = 20_000
	column := func(row uint32, i int) []byte { return bytes.Repeat([]byte{byte(row)}, int(row)*(i+1)%701) }
	random, b := rand.New(rand.NewPCG(1, 2)), testBatcher(3)
	var open []*source.Batch
	addresses := map[*source.Value]bool{}
	for n := range uint32(rows) {
		full, err := b.add([][]byte{column(n, 0), column(n, 1), column(n, 2)}, [][]byte{fmt.Append(nil, n)}, false)
		if err != nil {
			t.Fatal(err)
		}
		if full != nil {
			open = append(open, full)
		}
		if len(open) <= 3 {
			continue
		}
		next := random.IntN(len(open))
		for at, row := range open[next].Rows {
			if got, want := open[next].At(at), fmt.Sprint(row.Index, "|", row.Index-1); at > 0 && string(got) != want {
				t.Fatalf("position before row %d = %q, want %q", row.Index, got, want)
			}
			addresses[&row.Values[0]] = true
			for i, v := range row.Values {
				if !bytes.Equal(v.Data, column(row.Index, i)) {
					t.Fatalf("column %d of row %d was overwritten", i, row.Index)
				}
			}
		}
		open[next].Recycle()
		open = slices.Delete(open, next, next+1)
	}
	if len(addresses) > rows*2/3 {
		t.Errorf("%d rows used %d different addresses, so little memory was reused", rows, len(addresses))
	}
}

func TestDeliveredRowsAreFreed(t *testing.T) {
	b, row := testBatcher(1), [][]byte{make([]byte, 900_000)}
	expect.Retains(t, 3<<20, func(measure func()) {
		for range 100 {
			full, err := b.add(row, nil, false)
			expect.NoError(t, "add", err)
			if full != nil {
				full.Recycle()
			}
		}
		measure()
	})
	runtime.KeepAlive(b)
}

func TestBatcherRejectsRowOverMemoryLimit(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(30 << 20))
	b := testBatcher(3)
	row := [][]byte{[]byte("1"), nil, make([]byte, 1<<20)}
	if _, err := b.add(row, nil, false); err != nil {
		t.Fatal(err)
	}
	if batch, _ := b.finish(); batch.Rows[0].Size != 1<<20+1 {
		t.Errorf("Size = %d, want 1 MiB + 1", batch.Rows[0].Size)
	}
	row[2] = make([]byte, 8<<20)
	if _, err := b.add(row, nil, false); !fault.Is(err, fault.CodeConfig) {
		t.Errorf("8 MiB row with a 30 MiB limit: %v, want a configuration error", err)
	}
}
