package snapshot

import (
	"reflect"
	"testing"
)

func TestParseOrderBy(t *testing.T) {
	t.Parallel()
	for text, want := range map[string][]string{
		"id":                       {"id"},
		" created_at ASC , id ":    {"created_at", "id"},
		`"a,b", coalesce(x, ')')`:  {`"a,b"`, `coalesce(x, ')')`},
		"(payload->>'n')::int asc": {"(payload->>'n')::int"},
		"v[1], v[2]":               {"v[1]", "v[2]"},
		"id DESC":                  nil,
		"id nulls last":            nil,
		"id,":                      nil,
		"":                         nil,
		"lower(id":                 nil,
		"'id":                      nil,
		"`a,b`, c":                 {"`a,b`", "c"},
	} {
		got, err := parseOrderBy(text, "'\"`")
		if (err == nil) != (want != nil) || (err == nil && !reflect.DeepEqual(got, want)) {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
}

func TestChooseOrder(t *testing.T) {
	t.Parallel()
	id, uuid := Column{"id", `"id"`, Integer}, Column{"uuid", `"uuid"`, Other}
	day, created := Column{"day", `"day"`, Date}, Column{"Created_At", `"Created_At"`, Timestamp}
	aggregate := []string{`"agg"`}
	for name, c := range map[string]struct {
		columns, key []Column
		aggregate    []string // nil means unknown
		orderBy      string
		want         Order // zero means an error
	}{
		"integer key":          {key: []Column{id}, want: Order{By: []string{id.Expr}, Decisive: 1}},
		"partitioned by date":  {key: []Column{day, id}, want: Order{By: []string{id.Expr, day.Expr}, Decisive: 2}},
		"one row an aggregate": {key: []Column{uuid}, aggregate: []string{}, want: Order{By: []string{uuid.Expr}}},
		"creation time": {columns: []Column{uuid, created}, key: []Column{uuid}, aggregate: aggregate,
			want: Order{By: []string{created.Expr, uuid.Expr}, Decisive: 1, Unique: []string{`"agg"`, created.Expr}, CreationColumn: created.Name}},
		"random key":         {key: []Column{uuid}, aggregate: aggregate, want: Order{By: []string{uuid.Expr}, Unique: aggregate}},
		"custom":             {key: []Column{id}, orderBy: "n, id", want: Order{By: []string{"n", "id"}, Decisive: 2, Custom: true}},
		"custom without key": {orderBy: "n", want: Order{By: []string{"n"}, Decisive: 1, Custom: true, Partial: true}},
		"no key":             {},
		"unknown aggregate":  {key: []Column{uuid}},
	} {
		info := TableInfo{Columns: c.columns, Key: c.key, Aggregate: func() ([]string, bool) { return c.aggregate, c.aggregate != nil }}
		got, err := ChooseOrder(info, c.orderBy, `"`)
		if !reflect.DeepEqual(got, c.want) || (err != nil) != (c.want.By == nil) {
			t.Errorf("%s: got %+v, %v; want %+v", name, got, err, c.want)
		}
		if got, err = ListingOrder(info, c.orderBy, `"`); err != nil || got.Decisive != c.want.Decisive {
			t.Errorf("%s: the order of a listing is %+v, %v", name, got, err)
		}
	}
}
