package config

import (
	"testing"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/tenant"
)

func TestTablePatterns(t *testing.T) {
	tables, err := parseTables(`shops=Shop_*."Out*","a*".b`, identifierRulesFor(Source{Scheme: "postgres"}))
	if err != nil {
		t.Fatal(err)
	}
	c := &Config{Tables: tables}
	for table, want := range map[string]bool{"shop_1.Out*": true, "shop_1.Outbox": false, "a1.b": false, "a*.b": false} {
		if got := c.IsTenant(table); got != want {
			t.Errorf("%s is a tenant: %t", table, got)
		}
	}
	for name, want := range map[string]string{"shops": "shop_*.Out*", "shop_1.Out*": "shop_1.Out*"} {
		if only, err := c.WithTable(name); err != nil || only.Tables[0].String() != want {
			t.Errorf("--table %s does not select %s: %v", name, want, err)
		}
	}
}

func TestQuotedNamesAreReadBack(t *testing.T) {
	for _, name := range []source.TableName{
		{Name: "outbox"},
		{Name: "none"},
		{Schema: "Shop", Name: "a.b, c=d"},
		{Schema: `a"b`, Name: `c\d*`},
		{Schema: "shop_" + tenant.Wildcard, Name: "Outbox"},
	} {
		for _, scheme := range []string{"postgres", "mysql"} {
			tables, err := parseTables(tenant.Quote(name), identifierRulesFor(Source{Scheme: scheme}))
			if err != nil || len(tables) != 1 || tables[0].TableName != name {
				t.Errorf("%s reads %s as %q, %v", scheme, tenant.Quote(name), tables, err)
			}
		}
	}
}
