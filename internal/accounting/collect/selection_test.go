package collect

import (
	"testing"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/transform"
)

func TestAggregateCondition(t *testing.T) {
	table := func(column source.Column) *source.Table {
		return &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id"}, {Name: "payload"}, column}}
	}
	text := table(source.Column{Name: "aggregate_id", Type: "character varying(255)"})
	number := table(source.Column{Name: "aggregate_id", Type: "bigint", Kind: source.Number})
	uuid := table(source.Column{Name: "aggregate_id", Type: "uuid"})
	binary := table(source.Column{Name: "aggregateid", Kind: source.Bytes})
	router, err := transform.New(transform.Config{})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		tables []*source.Table
		values []string
		mysql  bool
		want   string
	}{
		{[]*source.Table{text, text}, []string{"order-1", "7"}, false, `"aggregate_id" IN ('order-1', '7')`},
		{[]*source.Table{text}, []string{"7"}, true, "`aggregate_id` IN ('7')"},
		{[]*source.Table{number}, []string{"-7"}, false, `"aggregate_id" IN (-7)`},
		{[]*source.Table{uuid}, []string{"123e4567-e89b-12d3-a456-426614174000"}, false, `"aggregate_id" IN ('123e4567-e89b-12d3-a456-426614174000')`},
		{[]*source.Table{binary}, []string{"0xFF"}, true, "`aggregateid` IN (x'30784646', x'ff')"},
		{[]*source.Table{binary}, []string{"'"}, false, `"aggregateid" IN (decode('27', 'hex'))`},
		{[]*source.Table{text}, []string{"a", "b'"}, false, ""},
		{[]*source.Table{text}, []string{`b\`}, true, ""},
		{[]*source.Table{text}, []string{"b\n"}, true, ""},
		{[]*source.Table{number}, []string{"7 OR true"}, false, ""},
		{[]*source.Table{uuid}, []string{"7"}, false, ""},
		{[]*source.Table{text, number}, []string{"7"}, false, ""},
		{[]*source.Table{table(source.Column{Name: "other"})}, []string{"7"}, false, ""},
	} {
		if got := aggregateCondition(router, c.tables, c.values, c.mysql); got != c.want {
			t.Errorf("condition for %q = %s, want %s", c.values, got, c.want)
		}
	}
}
