package compare

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source/sortkey"
)

// A star marks a record that a recovery has written.
func TestWhichRecordsContradictACounter(t *testing.T) {
	t.Parallel()
	rowsOf := func(ids string) (rows []gapRow) {
		for id := range strings.FieldsSeq(ids) {
			rows = append(rows, gapRow{id: strings.TrimSuffix(id, "*")})
		}
		return rows
	}
	for records, want := range map[string]bool{
		"1 2 3 4":         false,
		"1 2 3 2 3 4":     false,
		"1 2 3 2 4":       false,
		"1 3 2 4":         true,
		"1 3 2 1 3 2 4 4": true,
		"1 4 2* 3*":       false,
		"3* 1* 2* 4":      false,
		"1 4 2* 3":        true,
		"1 3* 2 4":        true,
		"2 1 4 3*":        true,
	} {
		gap, err := newGapComparison(t, Extent{}, rowsOf("1 2 3 4"), rowsOf(records), nil).FindGap(GapOptions{
			Selector:     recordingSelector{},
			ObserveOrder: true,
			WasWrittenByRecovery: func(_ string, _ int32, offset int64) bool {
				return strings.HasSuffix(strings.Fields(records)[offset], "*")
			},
			SortKey: func(string) sortkey.Key { return sortkey.Key{Basis: sortkey.Counter} },
		})
		must(t, err)
		expect.Equal(t, "contradicted by "+records, gap.Delivered[Sorting{Table: "outbox"}].Contradicted, want)
	}
}
