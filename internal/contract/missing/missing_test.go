package missing

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
)

func TestSuggestTable(t *testing.T) {
	t.Parallel()
	outbox := func(schema, table string) []Column {
		return []Column{{schema, table, "aggregateId"}, {schema, table, "payload"}}
	}
	var tenants []Column
	for _, schema := range []string{"a", "b", "c", "d", "public"} {
		tenants = append(tenants, outbox(schema, "events")...)
	}
	for name, c := range map[string]struct {
		columns    []Column
		configured int
		want       string
	}{
		"Django":       {outbox("public", "shop_event"), 1, "set OUTBOXD_TABLES=shop_event."},
		"by name":      {[]Column{{"public", "shop_outbox", "payload"}}, 1, "set OUTBOXD_TABLES=shop_outbox."},
		"capitals":     {outbox("sales", "Outbox"), 1, `set OUTBOXD_TABLES='sales."Outbox"'.`},
		"one of a few": {outbox("public", "events"), 2, "found in events. To publish such a table, name it in OUTBOXD_TABLES."},
		"same name":    {append(outbox("a", "events"), outbox("public", "events")...), 1, "a.events, public.events."},
		"tenants":      {tenants, 1, "a.events, b.events, c.events, and 2 more."},
		"job queue":    {[]Column{{"public", "jobs", "payload"}}, 1, ""},
		"no payload":   {[]Column{{"public", "outbox_log", "aggregate_id"}, {"public", "outbox_log", "aggregate_type"}}, 1, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			absent := fault.Config(fault.CodeTableMissing, "Create it.", nil, "table outbox does not exist")
			err := SuggestTable(absent, c.columns, "public", c.configured)
			suggestion, ok := Suggestion(err)
			expect.Equal(t, "has a suggestion", ok, c.want != "")
			expect.Contains(t, "suggestion", suggestion.String(), c.want)
			expect.Equal(t, "fix", fault.As(err).Fix.String(), strings.TrimSpace(suggestion.String()+" Create it."))
		})
	}
}
