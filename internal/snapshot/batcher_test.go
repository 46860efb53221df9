package snapshot_test

import (
	"runtime/debug"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/snapshot"
	"github.com/outboxd/outboxd/source"
)

// A row tells what it holds, and one that the memory has no room for is refused before it is copied.
func TestBatcherRefusesWhatHasNoRoom(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(30 << 20))
	b := snapshot.Batcher{Cursor: &snapshot.Cursor{Tables: make([]snapshot.Table, 1)}, Table: fresh, Position: func(*snapshot.Cursor) source.Position { return at(1) }}
	row := [][]byte{[]byte("1"), nil, make([]byte, 1<<20)}
	if _, err := b.Take(row, nil, false); err != nil {
		t.Fatal(err)
	}
	if batch, _ := b.Rest(&script{}); batch.Rows[0].Size != 1<<20+1 {
		t.Errorf("a row of 1 MiB is said to hold %d bytes", batch.Rows[0].Size)
	}
	row[2] = make([]byte, 8<<20)
	if _, err := b.Take(row, nil, false); !fault.Is(err, fault.CodeConfig) {
		t.Errorf("8 MiB twice, in 30 MiB with what else there is: %v", err)
	}
}
