package snapshot

import (
	"reflect"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/contract/creation"
	"github.com/outboxd/outboxd/source"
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
	id, uuid := Column{"id", `"id"`, Integer, true}, Column{"uuid", `"uuid"`, Other, true}
	day, created := Column{"day", `"day"`, Date, true}, Column{"Created_At", `"Created_At"`, Timestamp, true}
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
		"transaction and offset": {columns: []Column{created}, key: []Column{{"tx", "tx", TransactionID, true}, id}, aggregate: aggregate,
			want: Order{By: []string{id.Expr, "tx"}, Decisive: 2}},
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

func TestCreationTime(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		columns    string // name:type; ? marks a column that may be NULL
		configured string
		order, age string
	}{
		{"CreatedOn:timestamp", "", "CreatedOn", "CreatedOn"},
		{"ProcessedOnUtc:timestamp? OccurredOnUtc:timestamp", "", "OccurredOnUtc", "OccurredOnUtc"},
		{"Added:timestamp created_at:timestamp", "", "created_at", "created_at"},
		{"SentTime:timestamp", "", "SentTime", "SentTime"},
		{"sent_time:timestamp?", "", "", ""},
		{"publication_date:timestamp?", "", "", ""},
		{"publication_date:timestamp? completion_date:timestamp?", "", "publication_date", "publication_date"},
		{"creation_time:bigint?", "", "creation_time", ""},
		{"created:bigint", "", "", ""},
		{"at:bigint", "at", "at", "at"},
		{"at:text", "at", "", ""},
		{"at:timestamp added:timestamp", "at", "at", "at"},
		{"at:timestamp created_at:timestamp", "at", "created_at at", "at"},
		{"at:bigint? created_at:timestamp", "at", "created_at", "created_at"},
	} {
		info := TableInfo{Key: []Column{{Name: "id", Expr: "id"}}, Timestamp: c.configured, Aggregate: func() ([]string, bool) { return nil, false }}
		var table source.Table
		for text := range strings.FieldsSeq(c.columns) {
			text, nullable := strings.CutSuffix(text, "?")
			name, typ, _ := strings.Cut(text, ":")
			info.Columns = append(info.Columns, Column{name, name, map[string]ColumnType{"timestamp": Timestamp, "bigint": Integer}[typ], !nullable})
			kind := map[string]source.Kind{"timestamp": source.Time, "bigint": source.Number, "text": source.Text}[typ]
			table.Columns = append(table.Columns, source.Column{Name: name, Type: typ, Kind: kind, NotNull: !nullable})
		}
		o, err := ChooseOrder(info, "", `"`)
		if got := strings.Join(o.Unchecked, " "); got != c.order || (err != nil) != (got == "") || err == nil && strings.Join(o.By, " ") != got+" id" {
			t.Errorf("%s: order %+v, %v; want %q", c.columns, o, err, c.order)
		}
		if got, unix := creation.Column(&table, c.configured); got != c.age || unix != (got != "" && strings.Contains(c.columns, got+":bigint")) {
			t.Errorf("%s: age from %q (Unix time: %t), want %q", c.columns, got, unix, c.age)
		}
	}
}
