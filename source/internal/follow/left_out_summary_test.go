package follow

import (
	"reflect"
	"strconv"
	"testing"
	"time"

	"github.com/outboxd/outboxd/source"
)

func TestSummaryGivesTheSameSetAsAScan(t *testing.T) {
	t.Parallel()
	for _, ranges := range []int64{1, 3, source.MaxRowSetSize - 1, source.MaxRowSetSize, source.MaxRowSetSize + 1} {
		for _, length := range []int64{1, 2} {
			rows := source.RowSummary{Newest: time.Unix(1, 0)}
			var want source.RowSet
			for i := range ranges {
				rows.IDs.AddRange(3*i, 3*i+length-1)
				for id := 3 * i; id < 3*i+length; id++ {
					want.Add(strconv.AppendInt(nil, id, 10), rows.Newest)
				}
			}
			if want.Partial {
				want.Count = ranges * length
			}
			if got, err := rowSetOf(rows); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("%d ranges of %d ids: the sets differ; error: %v", ranges, length, err)
			}
		}
	}
}
