package database

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
)

func TestSuggestTable(t *testing.T) {
	t.Parallel()
	outbox := func(schema, table string) []CatalogColumn {
		return []CatalogColumn{{schema, table, "aggregateId"}, {schema, table, "payload"}}
	}
	var tenants []CatalogColumn
	for _, schema := range []string{"a", "b", "c", "d", "public"} {
		tenants = append(tenants, outbox(schema, "events")...)
	}
	for name, c := range map[string]struct {
		columns    []CatalogColumn
		configured int
		want       string
	}{
		"Django":       {outbox("public", "shop_event"), 1, "set OUTBOXD_TABLES=shop_event."},
		"by name":      {[]CatalogColumn{{"public", "shop_outbox", "payload"}}, 1, "set OUTBOXD_TABLES=shop_outbox."},
		"capitals":     {outbox("sales", "Outbox"), 1, `set OUTBOXD_TABLES='sales."Outbox"'.`},
		"one of a few": {outbox("public", "events"), 2, "found in events. To publish such a table, name it in OUTBOXD_TABLES."},
		"same name":    {append(outbox("a", "events"), outbox("public", "events")...), 1, "a.events, public.events."},
		"tenants":      {tenants, 1, "a.events, b.events, c.events, and 2 more."},
		"job queue":    {[]CatalogColumn{{"public", "jobs", "payload"}}, 1, ""},
		"no payload":   {[]CatalogColumn{{"public", "outbox_log", "aggregate_id"}, {"public", "outbox_log", "aggregate_type"}}, 1, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			absent := fault.Config(fault.CodeTableMissing, "Create it.", nil, "table outbox does not exist")
			err := SuggestTable(absent, c.columns, "public", c.configured)
			suggestion, ok := TableSuggestion(err)
			expect.Equal(t, "has a suggestion", ok, c.want != "")
			expect.Contains(t, "suggestion", suggestion.String(), c.want)
			expect.Equal(t, "fix", fault.As(err).Fix.String(), strings.TrimSpace(suggestion.String()+" Create it."))
		})
	}
}
