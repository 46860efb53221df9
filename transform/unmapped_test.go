package transform

import (
	"errors"
	"testing"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

func TestRowOfAnUnmappedTableIsIdentified(t *testing.T) {
	table := newTable("public", "outbox", "id bigint", "aggregate_type text", "aggregate_id text", "meta json")
	for name, c := range map[string]struct{ keyField, wantKey string }{
		"column":            {"", "a1"},
		"member":            {"meta:$.key", "k1"},
		"member of payload": {"$.key", ""},
	} {
		t.Run(name, func(t *testing.T) {
			router, err := New(Config{Columns: Columns{AggregateID: c.keyField}})
			if err != nil {
				t.Fatal(err)
			}
			_, err = router.Route([]source.Row{newRow(table, "7", "order", "a1", `{"key": "k1"}`)}, nil)
			refusal, ok := errors.AsType[*sink.Refusal](err)
			if !ok || refusal.Reason != ReasonMissingColumn {
				t.Fatalf("Route: %v", err)
			}
			if c.wantKey == "" {
				if refusal.Message != nil {
					t.Errorf("the key is unknown, but the rejection has %+v", refusal.Message)
				}
				return
			}
			if got := string(refusal.ID); got != "7" {
				t.Errorf("id %q", got)
			}
			if got := refusal.Message.Topic; got != "outbox.event.order" {
				t.Errorf("topic %q", got)
			}
			if got := string(refusal.Message.Key); got != c.wantKey {
				t.Errorf("key %q, want %q", got, c.wantKey)
			}
		})
	}
}
