package evidence

import (
	"fmt"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
)

// erasureOf returns an erasure of rows that have one text id and whose records have another, which takes the most room.
func erasureOf(name string, rows int, created time.Time) *Erasure {
	table := &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id"}, {Name: "created_at"}}}
	var erased []*ErasedRow
	for i := range rows {
		row := &ErasedRow{ID: fmt.Appendf(nil, "%s-%d", name, i), EventID: fmt.Appendf(nil, "event-%s-%d", name, i)}
		row.Table, row.Made = table, created.Add(-time.Duration(i)*time.Hour)
		row.Values = []source.Value{{Data: row.ID}, {Data: []byte(row.Made.Format(time.DateTime))}}
		erased = append(erased, row)
	}
	return NewErasure(erased, func(*source.Table) Columns { return Columns{ID: "id", Created: "created_at"} }, nil, false)
}

func TestManyErasuresFitIntoOneRecord(t *testing.T) {
	t.Parallel()
	var l Losses
	var last *Erasure
	for i := range 5 {
		last = erasureOf(fmt.Sprint(i), 10_000, time.Now())
		l.AddErasures([]*Erasure{last}, checkpoint.PurgeNote{})
	}
	expect.Equal(t, "the note is within its limit", len(l.Encode()) <= maxErasureBytes+100, true)
	stored, err := ParseLosses(l.Encode())
	require.NoError(t, "parse the note", err)
	expect.Equal(t, "the last erasure has to be added again", stored.AddErasures([]*Erasure{last}, checkpoint.PurgeNote{}), false)
}

func TestErasureIsForgottenOncePurgingHasPassedIt(t *testing.T) {
	t.Parallel()
	var l Losses
	now := time.Now()
	young := erasureOf("young", 1, now)
	l.AddErasures([]*Erasure{erasureOf("old", 1, now.AddDate(0, 0, -9))}, checkpoint.PurgeNote{})
	l.AddErasures([]*Erasure{young}, checkpoint.PurgeNote{})
	l.AddErasures([]*Erasure{erasureOf("next", 1, now)}, checkpoint.PurgeNote{At: now.Add(time.Minute), Cutoff: now.AddDate(0, 0, -5)})
	require.Equal(t, "erasures", len(l.stored.Erasures), 2)
	expect.Equal(t, "the first is the young one", l.stored.Erasures[0] == young, true)
}
