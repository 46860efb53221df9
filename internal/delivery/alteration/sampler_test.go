package alteration

import (
	"slices"
	"strconv"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/expect"
)

func TestOnlyManyAlteredRowsOfASampleStandForOthers(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		altered           int
		complete, inDoubt bool
	}{
		"one of a sample":  {altered: 1},
		"many of all rows": {altered: 50, complete: true},
		"many of a sample": {altered: 50, inDoubt: true},
	} {
		var recorded [][]byte
		watcher := &Watcher{Log: zap.NewNop(), Record: func(_ string, ids [][]byte) { recorded = ids }}
		s := NewSampler(watcher, nil, nil, zap.NewNop())
		changed := map[rowKey]bool{}
		for i := range c.altered {
			row := sample{table: "outbox", id: strconv.Itoa(i)}
			s.watched = append(s.watched, row)
			changed[row.key()] = true
		}
		s.report(changed, c.complete)
		expect.AtLeast(t, name+": recorded rows", len(recorded), c.altered)
		anyRow := func(id []byte) bool { return id == nil }
		expect.Equal(t, name+": all rows are in doubt", slices.ContainsFunc(recorded, anyRow), c.inDoubt)
	}
}
