package compare

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/contract/sortkey"
)

func TestDuplicatesDoNotContradictACounter(t *testing.T) {
	t.Parallel()
	rowsOf := func(ids string) (rows []gapRow) {
		for id := range strings.FieldsSeq(ids) {
			rows = append(rows, gapRow{id: id})
		}
		return rows
	}
	for records, want := range map[string]bool{
		"1 2 3 4":         false,
		"1 2 3 2 3 4":     false,
		"1 2 3 2 4":       false,
		"1 3 2 4":         true,
		"1 3 2 1 3 2 4 4": true,
	} {
		gap, err := newGapComparison(t, Extent{}, rowsOf("1 2 3 4"), rowsOf(records), nil).FindGap(GapOptions{
			Selector:     recordingSelector{},
			ObserveOrder: true,
			SortKey:      func(string) sortkey.Key { return sortkey.Key{Basis: sortkey.Counter} },
		})
		must(t, err)
		expect.Equal(t, "contradicted by "+records, gap.Delivered[Sorting{Table: "outbox"}].Contradicted, want)
	}
}
