package config

import "testing"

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
