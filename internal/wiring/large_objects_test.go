package wiring

import (
	"testing"

	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/source"
)

func TestResolvingOrdinaryPayloadsDoesNotAllocate(t *testing.T) {
	c := configtest.Load(t, "OUTBOXD_SOURCE_URL=postgres://cdc@127.0.0.1:1/shop")
	table := &source.Table{Schema: "public", Name: "outbox", Columns: []source.Column{{Name: "id", Type: "text"}, {Name: "payload", Type: "text"}}}
	for _, payload := range []string{`{"total": 1}`, "", "7", "2026-01-02", "9999999999"} {
		l := New(c).FindLargeObjects(nil)
		rows := []source.Row{{Table: table, Values: []source.Value{{}, {State: source.Present, Data: []byte(payload)}}}}
		allocations := testing.AllocsPerRun(10, func() { // after a first run, which is not counted
			for range 1000 {
				if err := l.Resolve(t.Context(), rows); err != nil {
					t.Fatal(err)
				}
			}
		})
		if allocations > 0 {
			t.Errorf("%q: %v allocations in 1,000 batches", payload, allocations)
		}
	}
}
