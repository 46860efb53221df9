package transform

import (
	"fmt"
	"testing"

	"github.com/outboxd/outboxd/source"
)

func TestResolvesFieldsToStoredColumns(t *testing.T) {
	t.Parallel()
	table := &source.Table{Schema: "s", Name: "t", Columns: []source.Column{
		{Name: "id", Kind: source.Bytes}, {Name: "owner", Kind: source.Bytes}, {Name: "class", Kind: source.Text}, {Name: "payload", Kind: source.JSON},
	}}
	row := source.Row{Table: table}
	for _, v := range []string{"0123456789abcdef", "0123456789abcdef", "a.Order", `{"id": "e1", "type": "made"}`} {
		row.Values = append(row.Values, source.Value{State: source.Present, Data: []byte(v)})
	}
	for _, c := range []struct {
		columns Columns
		want    string
	}{
		{Columns{ID: "id|uuid", AggregateID: "owner|uuid", AggregateType: "class|classname", EventType: "class|classname"}, "[class owner] true 30313233-3435-3637-3839-616263646566 Order"},
		{Columns{ID: "$.id", AggregateID: "owner", AggregateType: "$.type", EventType: "$.type"}, "[owner] true 0123456789abcdef made"},
		{Columns{AggregateID: "$.id"}, "[] false 0123456789abcdef "},
	} {
		r, err := New(Config{Columns: c.columns})
		if err != nil {
			t.Fatal(err)
		}
		aggregate, known := r.AggregateColumns(table)
		id, eventType := r.Identify(&row)
		if got := fmt.Sprintf("%v %t %s %s", aggregate, known, id, eventType); got != c.want {
			t.Errorf("%+v: %s, want %s", c.columns, got, c.want)
		}
	}
}
