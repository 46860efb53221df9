package snapshot

import (
	"os"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/source"
)

// releasedPair is the content of testdata/pair.txt, a position saved while a new table's rows are read.
var releasedPair = Pair{
	Known: "maria1?by=gtid&file=binlog.000001&pos=900&gtids=0-1-9&tables=shop.outbox",
	New: "maria2?by=gtid&file=binlog.000001&pos=1200&gtids=0-1-10&tables=shop.bills&snapshot=%7B%22at%22%3A%222026-11-30T12%3A00%3A00Z%22%2C%22done%22%3A0%2C" +
		"%22tables%22%3A%5B%7B%22schema%22%3A%22shop%22%2C%22name%22%3A%22bills%22%2C%22order%22%3A%5B%22id%22%5D%2C%22through%22%3A%5B%229%22%5D%7D%5D%7D",
}

func TestReleasedPair(t *testing.T) {
	t.Parallel()
	data, err := os.ReadFile("testdata/pair.txt")
	if err != nil {
		t.Fatal(err)
	}
	released := source.Position(strings.TrimSpace(string(data)))
	got, ok := ParsePair(released)
	if !ok || got != releasedPair {
		t.Errorf("read as %+v, %t; want %+v", got, ok, releasedPair)
	}
	if written := got.Position(); written != released {
		t.Errorf("written back as\n%s, want\n%s", written, released)
	}
}
