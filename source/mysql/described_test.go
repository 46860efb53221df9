package mysql

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
)

// With MINIMAL metadata the names come from the table as it is now: laid over
// the log's columns where both agree, refused where they don't (A31).
func TestDescribedTable(t *testing.T) {
	t.Parallel()
	varied := func(change func(c []ColumnDefinition) []ColumnDefinition) []ColumnDefinition {
		return change(outboxDescribed())
	}
	for name, c := range map[string]struct {
		columns []ColumnDefinition
		refused string
	}{
		"as it was":          {outboxDescribed(), ""},
		"renamed":            {varied(func(c []ColumnDefinition) []ColumnDefinition { c[1].name = "aggregate_id"; return c }), ""},
		"a column more":      {varied(func(c []ColumnDefinition) []ColumnDefinition { return append(c, c[0]) }), "4 columns"},
		"a column less":      {varied(func(c []ColumnDefinition) []ColumnDefinition { return c[:3] }), "now has 3"},
		"reordered":          {varied(func(c []ColumnDefinition) []ColumnDefinition { c[1], c[2] = c[2], c[1]; return c }), "column 2 is varchar"},
		"a longer string":    {varied(func(c []ColumnDefinition) []ColumnDefinition { c[1].octets = 1024; return c }), "column 2"},
		"another sign":       {varied(func(c []ColumnDefinition) []ColumnDefinition { c[0].columnType = "bigint"; return c }), "another sign"},
		"a longer binary":    {varied(func(c []ColumnDefinition) []ColumnDefinition { c[3].octets = 16; return c }), "column 4"},
		"another type":       {varied(func(c []ColumnDefinition) []ColumnDefinition { c[2].dataType = "longtext"; return c }), "column 3"},
		"an unknown charset": {varied(func(c []ColumnDefinition) []ColumnDefinition { c[1].charset = "klingon"; return c }), "klingon"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l, d := &Log{Offset: 4}, testDecoder(inFile)
			d.describe = func(TableName, time.Time) ([]ColumnDefinition, error) { return c.columns, nil }
			err := feed(d, l.AnonymousGTID(), l.query("BEGIN"), l.tableMap(77, "shop", "outbox", false, OutboxColumns...), l.OutboxInsert(1), l.XID())
			if c.refused == "" {
				b, ok := d.NextBatch()
				if err != nil || !ok || b.Rows[0].Table.Columns[1].Name != c.columns[1].name || string(b.Rows[0].Values[3].Data) != "ab\x00\x00" {
					t.Errorf("batch %+v, %v", b, err)
				}
				return
			}
			if err == nil || !strings.Contains(err.Error(), c.refused) {
				t.Errorf("got %v, want %q", err, c.refused)
			}
			if f := fault.As(err); (f == nil || f.Code != fault.CodeSchemaUnknown) != (name == "an unknown charset") {
				t.Errorf("got %v", err)
			}
		})
	}
}

func TestDescribedFits(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		column Column
		d      ColumnDefinition
		fits   bool
	}{
		"decimal":             {Column{Type: TypeNewDecimal, meta: 10, scale: 2}, ColumnDefinition{dataType: "decimal", precision: 10, scale: 2}, true},
		"decimal, other":      {Column{Type: TypeNewDecimal, meta: 10, scale: 2}, ColumnDefinition{dataType: "decimal", precision: 12, scale: 2}, false},
		"datetime":            {Column{Type: TypeDatetime2, meta: 3}, ColumnDefinition{dataType: "datetime", fraction: 3}, true},
		"datetime, other":     {Column{Type: TypeDatetime2, meta: 3}, ColumnDefinition{dataType: "datetime", fraction: 6}, false},
		"time as timestamp":   {Column{Type: TypeTime2}, ColumnDefinition{dataType: "timestamp"}, false},
		"text":                {Column{Type: TypeBlob, meta: 2}, ColumnDefinition{dataType: "text"}, true},
		"text as longtext":    {Column{Type: TypeBlob, meta: 2}, ColumnDefinition{dataType: "longtext"}, false},
		"mediumblob":          {Column{Type: TypeBlob, meta: 3}, ColumnDefinition{dataType: "mediumblob"}, true},
		"tinytext":            {Column{Type: TypeBlob, meta: 1}, ColumnDefinition{dataType: "tinytext"}, true},
		"varchar as char":     {Column{Type: TypeVarchar, meta: 80}, ColumnDefinition{dataType: "char", octets: 80}, false},
		"point":               {Column{Type: TypeGeometry, meta: 4}, ColumnDefinition{dataType: "point"}, true},
		"small enum":          {Column{Type: TypeEnum, meta: 1, labels: []string{"a"}}, ColumnDefinition{dataType: "enum"}, true},
		"large enum as small": {Column{Type: TypeEnum, meta: 2, labels: []string{"a"}}, ColumnDefinition{dataType: "enum"}, false},
		"set":                 {Column{Type: TypeSet, meta: 1, labels: make([]string, 8)}, ColumnDefinition{dataType: "set"}, true},
		"set, more":           {Column{Type: TypeSet, meta: 1, labels: make([]string, 9)}, ColumnDefinition{dataType: "set"}, false},
		"uuid":                {Column{Type: TypeString, meta: 16}, ColumnDefinition{dataType: "uuid"}, true},
		"compressed":          {Column{Type: TypeVarcharCompressed, meta: 81}, ColumnDefinition{dataType: "varchar", columnType: "varchar(20) /*M!100301 COMPRESSED*/"}, true},
		"compressed, not":     {Column{Type: TypeVarchar, meta: 80}, ColumnDefinition{dataType: "varchar", columnType: "varchar(20) /*M!100301 COMPRESSED*/"}, false},
	} {
		if got := c.column.matches(c.d); got != c.fits {
			t.Errorf("%s: %t", name, got)
		}
	}
}

// What was learned is dropped at a statement that may change the table, though the log's description stays the same, and at another id, for the
// statement may be kept out of the log. An answer that can't be true of the row is of a later change.
func TestDescribedAnew(t *testing.T) {
	t.Parallel()
	l, d := &Log{Offset: 4}, testDecoder(inFile)
	asked, name, refused := 0, "k", error(nil)
	d.describe = func(TableName, time.Time) ([]ColumnDefinition, error) {
		asked++
		c := outboxDescribed()
		c[1].name = name
		return c, refused
	}
	row := func(id uint64, wantName string, wantAsked int) {
		t.Helper()
		mustFeed(t, d, l.AnonymousGTID(), l.query("BEGIN"), l.tableMap(id, "shop", "outbox", false, OutboxColumns...), l.insert(id, 4, outboxRow(id, "k", smallJSON(1), "ab")), l.XID())
		b, _ := d.NextBatch()
		if got := b.Rows[0].Table.Columns[1].Name; got != wantName || asked != wantAsked {
			t.Errorf("column %q, asked %d times; want %q, %d", got, asked, wantName, wantAsked)
		}
	}
	row(1, "k", 1)
	mustFeed(t, d, l.AnonymousGTID(), l.query("ALTER TABLE orders ADD x INT"))
	row(1, "k", 1)
	name = "renamed"
	row(1, "k", 1)
	mustFeed(t, d, l.AnonymousGTID(), l.query("alter table `outbox` rename column k to renamed"))
	row(1, "renamed", 2)
	name = "unlogged"
	row(2, "unlogged", 3)
	name, refused = "later", SchemaUnknownError(TableName{"shop", "outbox"}, "it was made or rebuilt after the row")
	row(3, "unlogged", 4)
	row(3, "unlogged", 4)
	refused = errors.New("connection lost")
	if err := feed(d, l.AnonymousGTID(), l.query("BEGIN"), l.tableMap(4, "shop", "outbox", false, OutboxColumns...)); !errors.Is(err, refused) {
		t.Errorf("no answer: %v", err)
	}
}

// binlog_row_metadata is changed while the log is read: the table is asked only where the log has no names.
func TestDescribedWhereNotNamed(t *testing.T) {
	t.Parallel()
	l, d := &Log{Offset: 4}, testDecoder(inFile)
	asked := 0
	d.describe = func(TableName, time.Time) ([]ColumnDefinition, error) {
		asked++
		c := outboxDescribed()
		c[1].name = "described"
		return c, nil
	}
	named := func(full bool) wire { // without a sign that is shown with zeros, which the table would be asked for
		columns := slices.Clone(OutboxColumns)
		columns[0].unsigned = !full
		return l.tableMap(77, "shop", "outbox", full, columns...)
	}
	var names []string
	for i, full := range []bool{true, false, false, true, false} {
		mustFeed(t, d, l.AnonymousGTID(), l.query("BEGIN"), named(full), l.OutboxInsert(uint64(i)), l.XID())
		b, _ := d.NextBatch()
		names = append(names, b.Rows[0].Table.Columns[1].Name)
	}
	equal(t, "names", names, "k", "described", "described", "k", "described")
	if asked != 2 {
		t.Errorf("the table was asked %d times", asked)
	}
}

// No answer is no answer: the place stays, and the next try asks again (A34).
func TestDescribedLater(t *testing.T) {
	t.Parallel()
	l, d := &Log{Offset: 4}, testDecoder(inFile)
	lost := errors.New("connection lost")
	d.describe = func(TableName, time.Time) ([]ColumnDefinition, error) { return nil, lost }
	err := feed(d, l.AnonymousGTID(), l.query("BEGIN"), l.tableMap(77, "shop", "outbox", false, OutboxColumns...))
	if !errors.Is(err, lost) || fault.As(err) != nil || d.at.Offset != 4 {
		t.Errorf("%v at %d", err, d.at.Offset)
	}
}

func TestUncoverTypes(t *testing.T) {
	t.Parallel()
	columns := []col{{name: "u", Type: TypeString, meta: wire{TypeString, 16}, collation: binaryCollation}, {name: "b", Type: TypeString, meta: wire{TypeString, 16}, collation: binaryCollation}}
	row := append(append(wire{0xfc}.Byte(16), serverA[:]...).Byte(16), serverA[:]...)
	l, d := &Log{Offset: 4}, testDecoder(mariadb)
	d.describe = func(_ TableName, written time.Time) ([]ColumnDefinition, error) {
		if !written.IsZero() {
			t.Error("the log has told the names: the table's age does not matter")
		}
		return []ColumnDefinition{{name: "b", dataType: "binary"}, {name: "u", dataType: "uuid"}}, nil
	}
	mustFeed(t, d, l.MariaDBGTID(0, 11, 0), l.tableMap(77, "shop", "outbox", true, columns...), l.insert(77, 2, row), l.XID())
	b, _ := d.NextBatch()
	if u, raw := b.Rows[0].Values[0], b.Rows[0].Values[1]; string(u.Data) != serverA.String() || string(raw.Data) != string(serverA[:]) || b.Rows[0].Table.Columns[0].Type != "uuid" {
		t.Errorf("uuid %q, binary %q", u.Data, raw.Data)
	}
	d.describe = func(TableName, time.Time) ([]ColumnDefinition, error) { return nil, nil }
	d.outboxes[0].known = nil
	if f := fault.As(feed(d, l.MariaDBGTID(0, 12, 0), l.tableMap(78, "shop", "outbox", true, columns...))); f == nil || f.Code != fault.CodeSchemaUnknown {
		t.Errorf("a column that is gone: %v", f)
	}
}

func TestLabelsOf(t *testing.T) {
	t.Parallel()
	got := parseLabels(`enum('a','it''s','','b,c','x\\y','\n\r\0','"','日')`)
	equal(t, "labels", strings.Join(got, "|"), "a|it's||b,c|x\\y|\n\r\x00|\"|日")
}
