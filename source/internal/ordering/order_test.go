package ordering

import (
	"reflect"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/sortkey"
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
	id, uuid := Column{Name: "id", Expr: `"id"`, Type: Integer, NotNull: true}, Column{Name: "uuid", Expr: `"uuid"`, Type: Other, NotNull: true}
	day, created := Column{Name: "day", Expr: `"day"`, Type: Date, NotNull: true}, Column{Name: "Created_At", Expr: `"Created_At"`, Type: Timestamp, NotNull: true}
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
		"transaction and offset": {columns: []Column{created}, key: []Column{{Name: "tx", Expr: "tx", Type: TransactionID, NotNull: true}, id}, aggregate: aggregate,
			want: Order{By: []string{id.Expr, "tx"}, Decisive: 2}},
		"random key":         {key: []Column{uuid}, aggregate: aggregate, want: Order{By: []string{uuid.Expr}, Unique: aggregate}},
		"custom":             {key: []Column{id}, orderBy: "n, id", want: Order{By: []string{"n", "id"}, Decisive: 2, Custom: true}},
		"custom without key": {orderBy: "n", want: Order{By: []string{"n"}, Decisive: 1, Custom: true, Partial: true}},
		"no key":             {},
		"unknown aggregate":  {key: []Column{uuid}},
	} {
		info := TableInfo{Columns: c.columns, Key: c.key, Aggregate: func() ([]string, bool) { return c.aggregate, c.aggregate != nil }}
		got, err := Choose(info, c.orderBy, `"`)
		got.Key = sortkey.Key{} // see TestSortKey
		if !reflect.DeepEqual(got, c.want) || (err != nil) != (c.want.By == nil) {
			t.Errorf("%s: got %+v, %v; want %+v", name, got, err, c.want)
		}
		if got, err = ForListing(info, c.orderBy, `"`); err != nil || got.Decisive != c.want.Decisive {
			t.Errorf("%s: the order of a listing is %+v, %v", name, got, err)
		}
	}
}

func TestSortKey(t *testing.T) {
	t.Parallel()
	uuid, assigned := Column{Name: "uuid", Type: Other}, Column{Name: "id", Type: Integer}
	counter := Column{Name: "seq", Type: Integer, Basis: sortkey.Counter}
	created := Column{Name: "created_at", Type: Timestamp, NotNull: true, WholeSeconds: true}
	now := Column{Name: "created_at", Type: Timestamp, NotNull: true, Basis: sortkey.TransactionStart}
	for name, c := range map[string]struct {
		columns []Column // the first is the key
		orderBy string
		want    sortkey.Key
	}{
		"serial":             {columns: []Column{counter}, want: sortkey.Key{Basis: sortkey.Counter, Name: `"seq"`, Unique: true}},
		"assigned":           {columns: []Column{assigned, created}, want: sortkey.Key{Basis: sortkey.AssignedID, Name: `"id"`, Unique: true, Dated: true}},
		"assigned, now()":    {columns: []Column{assigned, now}, want: sortkey.Key{Basis: sortkey.AssignedID, Name: `"id"`, Unique: true}},
		"whole seconds":      {columns: []Column{uuid, created}, want: sortkey.Key{Basis: sortkey.Time, Name: `"created_at"`, Coarse: true}},
		"now()":              {columns: []Column{uuid, now}, want: sortkey.Key{Basis: sortkey.TransactionStart, Name: `"created_at"`}},
		"Debezium":           {columns: []Column{uuid}},
		"a counter, by name": {columns: []Column{uuid, counter}, orderBy: "seq", want: sortkey.Key{Basis: sortkey.Counter, Name: `"seq"`, Unique: true}},
		"an expression":      {columns: []Column{uuid, counter}, orderBy: "-seq", want: sortkey.Key{Basis: sortkey.Custom, Name: "OUTBOXD_SNAPSHOT_ORDER_BY", Unique: true}},
	} {
		info := TableInfo{Columns: c.columns, Key: c.columns[:1], Aggregate: func() ([]string, bool) { return []string{"agg"}, true }}
		if got, err := Choose(info, c.orderBy, `"`); !reflect.DeepEqual(got.Key, c.want) || err != nil {
			t.Errorf("%s: got %+v, %v; want %+v", name, got.Key, err, c.want)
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
			info.Columns = append(info.Columns, Column{Name: name, Expr: name, Type: map[string]ColumnType{"timestamp": Timestamp, "bigint": Integer}[typ], NotNull: !nullable})
			kind := map[string]source.Kind{"timestamp": source.Time, "bigint": source.Number, "text": source.Text}[typ]
			table.Columns = append(table.Columns, source.Column{Name: name, Type: typ, Kind: kind, NotNull: !nullable})
		}
		o, err := Choose(info, "", `"`)
		if got := strings.Join(o.Times, " "); got != c.order || (err != nil) != (got == "") || err == nil && strings.Join(o.By, " ") != got+" id" {
			t.Errorf("%s: order %+v, %v; want %q", c.columns, o, err, c.order)
		}
		if got, unix := creation.Column(&table, c.configured); got != c.age || unix != (got != "" && strings.Contains(c.columns, got+":bigint")) {
			t.Errorf("%s: age from %q (Unix time: %t), want %q", c.columns, got, unix, c.age)
		}
	}
}
