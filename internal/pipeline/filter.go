package pipeline

import "github.com/outboxd/outboxd/source"

// filter removes the rows that are not events. The batch keeps its position, and the last commit boundary before each
// remaining row.
func (b *batch) filter(isEvent func(*source.Row) bool) {
	rows := make([]source.Row, 0, len(b.Rows))
	before := make([]int, 1, len(b.Rows)+1) // 0, and then the index of each of rows in the source's batch
	for i := range b.Rows {
		if isEvent(&b.Rows[i]) {
			rows, before = append(rows, b.Rows[i]), append(before, b.removed+i)
		}
	}
	if at := b.At; at != nil {
		b.At = func(n int) source.Position { // positionAfter ensures 0 < n <= len(rows)
			for k := before[n]; k > before[n-1]; k-- {
				if pos := at(k); pos != "" {
					return pos
				}
			}
			return ""
		}
	}
	b.Rows, b.removed = rows, 1 // whatever precedes the first remaining row counts as one row
}
