package transform

import (
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

func TestZoneAppliesOnlyToValuesWithoutOne(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ connector, column, value, want string }{
		{"postgres", "timestamp", "2026-01-15 12:00:00", "2026-01-15 11:00:00"},
		{"postgres", "timestamp", "2026-07-15 12:00:00", "2026-07-15 10:00:00"},
		{"postgres", "timestamptz", "2026-07-15 12:00:00+00", "2026-07-15 12:00:00"},
		{"postgres", "text", "2026-07-15T12:00:00Z", "2026-07-15 12:00:00"},
		{"postgres", "date", "2026-07-15", "2026-07-14 22:00:00"},
		{"postgres", "bigint", "86400", "1970-01-02 00:00:00"},
		{"mysql", "datetime(6)", "2026-07-15 12:00:00", "2026-07-15 10:00:00"},
		{"mysql", "timestamp(6)", "2026-07-15 12:00:00", "2026-07-15 12:00:00"},
	} {
		r := newRouter(t, Config{Connector: c.connector, Columns: Columns{Timestamp: "at"}, TimestampZone: berlin})
		rows := []source.Row{newRow(newTable("shop", "outbox", "id text", "payload text", "at "+c.column), "1", "{}", c.value)}
		got := make([]sink.Message, 1)
		allocations := testing.AllocsPerRun(10, func() { _, err = r.Route(rows, got[:0]) })
		if at := got[0].Timestamp.UTC().Format(time.DateTime); err != nil || at != c.want || allocations > 1 {
			t.Errorf("%+v: got %s, %v, with %.0f allocations", c, at, err, allocations)
		}
	}
}
