package transform

import (
	"strings"
	"testing"
)

func TestFilterSelectsRows(t *testing.T) {
	t.Parallel()
	table := newTable("public", "o", "id bigint", "payload text", "queue text")
	for _, c := range []struct {
		filter         Filter
		payload, queue any
		want           bool
	}{
		{Filter{}, "{}", "x", true},
		{Filter{"queue", "a|b"}, "{}", "b", true},
		{Filter{"queue", "a|b"}, "{}", "ab", false},
		{Filter{"queue", "a"}, "{}", nil, false},
		{Filter{"queue", "a?"}, "{}", nil, true},
		{Filter{"queue", "a"}, "{}", 0, true}, // absent, so Route rejects it
		{Filter{"payload:$.to", "kafka"}, `{"to":"kafka"}`, nil, true},
		{Filter{"payload:$.to", "kafka"}, `{"to":"mail"}`, nil, false},
		{Filter{"payload:$.to", "kafka"}, `{}`, nil, false},
		{Filter{"payload:$.to", "kafka"}, `{"to":`, nil, true}, // Route rejects it
		{Filter{"gone", "a"}, "{}", "b", true},                 // Route rejects it
	} {
		row := newRow(table, "1", c.payload, c.queue)
		if got := newRouter(t, Config{Filter: c.filter}).Selects(&row); got != c.want {
			t.Errorf("%v on %v, %v: %v", c.filter, c.payload, c.queue, got)
		}
	}
}

func TestInvalidFilterNamesItsVariable(t *testing.T) {
	t.Parallel()
	for _, regex := range []string{"(", "a)(b"} {
		if _, err := New(Config{Filter: Filter{"queue", regex}}); !strings.Contains(describe(err), "OUTBOXD_FILTER_REGEX") {
			t.Errorf("%s: %v", regex, err)
		}
	}
}
