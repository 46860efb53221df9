package app

import (
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
)

func TestFilterWarnsOnceIfItMatchesNothing(t *testing.T) {
	c := configtest.Load(t, "OUTBOXD_FILTER_BY=payload", "OUTBOXD_FILTER_REGEX=event")
	table := &source.Table{Schema: "public", Name: "outbox", Columns: []source.Column{{Name: "id"}, {Name: "payload"}}}
	for first, want := range map[string]int{"other": 1, "event": 0} {
		router, err := routing.NewRouter(c)
		if err != nil {
			t.Fatal(err)
		}
		core, logs := observer.New(zap.WarnLevel)
		filter := newFilter(c, router, zap.New(core))
		payload := first
		for range 3 * suspiciousRows {
			filter(&source.Row{Table: table, Tx: &source.Tx{}, Values: []source.Value{{State: source.Null}, {State: source.Present, Data: []byte(payload)}}})
			payload = "other"
		}
		if logs.Len() != want {
			t.Errorf("first row %q: %d warnings, want %d", first, logs.Len(), want)
		}
	}
}
