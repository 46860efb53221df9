package compare

import (
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
)

func TestReplayCountsOnlyWithTheContentsOfTheRow(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		key, value string
		matched    int64
	}{
		"equal":         {"k", "v", 1},
		"another value": {"k", "earlier", 0},
		"another key":   {"earlier", "v", 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			comparison, err := New(Options{Dir: t.TempDir()})
			must(t, err)
			defer comparison.Close()
			comparison.SetExtents([]Extent{{Topic: "t", End: 1}}, nil)
			must(t, comparison.AddEvent(&Event{Topic: "t", ID: []byte("1"), Key: []byte("k"), Value: []byte("v")}))
			must(t, comparison.AddRecord(&Record{Topic: "t", ID: []byte("1"), Key: []byte(c.key), Value: []byte(c.value), Replay: true}))
			report, err := comparison.Compare(caughtUp)
			must(t, err)
			expect.Equal(t, "matched events", report.Matched, c.matched)
			expect.Equal(t, "missing events", report.Counts[Missing], 1-c.matched)
		})
	}
}
