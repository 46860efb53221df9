package txn

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/binlogtest"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// With MINIMAL metadata the names come from the table's current definition, which must match the logged types.
func TestCatalogColumnsMustMatchTableMap(t *testing.T) {
	t.Parallel()
	varied := func(change func(c []binlog.ColumnDefinition) []binlog.ColumnDefinition) []binlog.ColumnDefinition {
		return change(outboxDefinitions())
	}
	for name, c := range map[string]struct {
		columns []binlog.ColumnDefinition
		wantErr string
	}{
		"unchanged":          {outboxDefinitions(), ""},
		"renamed":            {varied(func(c []binlog.ColumnDefinition) []binlog.ColumnDefinition { c[1].Name = "aggregate_id"; return c }), ""},
		"one more column":    {varied(func(c []binlog.ColumnDefinition) []binlog.ColumnDefinition { return append(c, c[0]) }), "4 columns"},
		"one column fewer":   {varied(func(c []binlog.ColumnDefinition) []binlog.ColumnDefinition { return c[:3] }), "now has 3"},
		"reordered":          {varied(func(c []binlog.ColumnDefinition) []binlog.ColumnDefinition { c[1], c[2] = c[2], c[1]; return c }), "column 2 is varchar"},
		"a longer string":    {varied(func(c []binlog.ColumnDefinition) []binlog.ColumnDefinition { c[1].Octets = 1024; return c }), "column 2"},
		"another sign":       {varied(func(c []binlog.ColumnDefinition) []binlog.ColumnDefinition { c[0].ColumnType = "bigint"; return c }), "signedness"},
		"a longer binary":    {varied(func(c []binlog.ColumnDefinition) []binlog.ColumnDefinition { c[3].Octets = 16; return c }), "column 4"},
		"another type":       {varied(func(c []binlog.ColumnDefinition) []binlog.ColumnDefinition { c[2].DataType = "longtext"; return c }), "column 3"},
		"an unknown charset": {varied(func(c []binlog.ColumnDefinition) []binlog.ColumnDefinition { c[1].Charset = "klingon"; return c }), "klingon"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
			d.Lookup.Columns = func(sqltext.TableName, time.Time) ([]binlog.ColumnDefinition, error) { return c.columns, nil }
			err := feed(d, l.AnonymousGTID(), l.Query("BEGIN"), l.TableMap(77, "shop", "outbox", false, binlogtest.OutboxColumns...), l.OutboxInsert(1), l.XID())
			if c.wantErr == "" {
				b, ok := d.NextBatch()
				if err != nil || !ok || b.Rows[0].Table.Columns[1].Name != c.columns[1].Name || string(b.Rows[0].Values[3].Data) != "ab\x00\x00" {
					t.Errorf("batch %+v, %v", b, err)
				}
				return
			}
			if err == nil || !strings.Contains(err.Error(), c.wantErr) {
				t.Errorf("got %v, want %q", err, c.wantErr)
			}
			if f := fault.As(err); (f == nil || f.Code != fault.CodeSchemaUnknown) != (name == "an unknown charset") {
				t.Errorf("got %v", err)
			}
		})
	}
}

// Columns are looked up again after a statement that may have changed the table, even if its table map is the same, and
// after its table ID changes, because the statement may be unlogged. A definition that cannot apply to the row belongs
// to a later change.
func TestColumnsAreLookedUpAfterChanges(t *testing.T) {
	t.Parallel()
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
	lookups, name, lookupErr := 0, "k", error(nil)
	d.Lookup.Columns = func(sqltext.TableName, time.Time) ([]binlog.ColumnDefinition, error) {
		lookups++
		c := outboxDefinitions()
		c[1].Name = name
		return c, lookupErr
	}
	row := func(id uint64, wantName string, wantAsked int) {
		t.Helper()
		mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), l.TableMap(id, "shop", "outbox", false, binlogtest.OutboxColumns...), l.Insert(id, 4, binlogtest.OutboxRow(id, "k", binlogtest.SmallJSON(1), "ab")), l.XID())
		b, _ := d.NextBatch()
		if got := b.Rows[0].Table.Columns[1].Name; got != wantName || lookups != wantAsked {
			t.Errorf("column %q after %d lookups; want %q after %d", got, lookups, wantName, wantAsked)
		}
	}
	row(1, "k", 1)
	mustFeed(t, d, l.AnonymousGTID(), l.Query("ALTER TABLE orders ADD x INT"))
	row(1, "k", 1)
	name = "renamed"
	row(1, "k", 1)
	mustFeed(t, d, l.AnonymousGTID(), l.Query("alter table `outbox` rename column k to renamed"))
	row(1, "renamed", 2)
	name = "unlogged"
	row(2, "unlogged", 3)
	name, lookupErr = "later", client.SchemaUnknownError(sqltext.TableName{Schema: "shop", Name: "outbox"}, "it was rebuilt after the row")
	row(3, "unlogged", 4)
	row(3, "unlogged", 4)
	lookupErr = errors.New("connection lost")
	if err := feed(d, l.AnonymousGTID(), l.Query("BEGIN"), l.TableMap(4, "shop", "outbox", false, binlogtest.OutboxColumns...)); !errors.Is(err, lookupErr) {
		t.Errorf("got %v, want the lookup's error", err)
	}
}

// binlog_row_metadata can change in mid-stream. The catalog is queried only for table maps without names.
func TestCatalogIsUsedOnlyWithoutNames(t *testing.T) {
	t.Parallel()
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
	lookups := 0
	d.Lookup.Columns = func(sqltext.TableName, time.Time) ([]binlog.ColumnDefinition, error) {
		lookups++
		c := outboxDefinitions()
		c[1].Name = "described"
		return c, nil
	}
	named := func(full bool) wire { // signed, so that no ZEROFILL lookup is needed
		columns := slices.Clone(binlogtest.OutboxColumns)
		columns[0].Unsigned = !full
		return l.TableMap(77, "shop", "outbox", full, columns...)
	}
	var names []string
	for i, full := range []bool{true, false, false, true, false} {
		mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), named(full), l.OutboxInsert(uint64(i)), l.XID())
		b, _ := d.NextBatch()
		names = append(names, b.Rows[0].Table.Columns[1].Name)
	}
	equal(t, "names", names, "k", "described", "described", "k", "described")
	if lookups != 2 {
		t.Errorf("the catalog was queried %d times", lookups)
	}
}

// A failed lookup is not a fault: the position stays, and a retry queries again.
func TestFailedLookupIsRetried(t *testing.T) {
	t.Parallel()
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
	lost := errors.New("connection lost")
	d.Lookup.Columns = func(sqltext.TableName, time.Time) ([]binlog.ColumnDefinition, error) { return nil, lost }
	err := feed(d, l.AnonymousGTID(), l.Query("BEGIN"), l.TableMap(77, "shop", "outbox", false, binlogtest.OutboxColumns...))
	if !errors.Is(err, lost) || fault.As(err) != nil || d.cursor.at.Offset != 4 {
		t.Errorf("%v at %d", err, d.cursor.at.Offset)
	}
}

func TestResolvesMariaDBTypes(t *testing.T) {
	t.Parallel()
	columns := []col{{Name: "u", Type: binlog.TypeString, Meta: wire{binlog.TypeString, 16}, Collation: binlogtest.BinaryCollation}, {Name: "b", Type: binlog.TypeString, Meta: wire{binlog.TypeString, 16}, Collation: binlogtest.BinaryCollation}}
	row := append(append(wire{0xfc}.Byte(16), binlogtest.ServerA[:]...).Byte(16), binlogtest.ServerA[:]...)
	l, d := &binlogtest.Log{Offset: 4}, testDecoder(mariadb)
	d.Lookup.Columns = func(_ sqltext.TableName, written time.Time) ([]binlog.ColumnDefinition, error) {
		if !written.IsZero() {
			t.Error("the table's creation time was checked although the binlog has the names")
		}
		return []binlog.ColumnDefinition{{Name: "b", DataType: "binary"}, {Name: "u", DataType: "uuid"}}, nil
	}
	mustFeed(t, d, l.MariaDBGTID(0, 11, 0), l.TableMap(77, "shop", "outbox", true, columns...), l.Insert(77, 2, row), l.XID())
	b, _ := d.NextBatch()
	if u, raw := b.Rows[0].Values[0], b.Rows[0].Values[1]; string(u.Data) != binlogtest.ServerA.String() || string(raw.Data) != string(binlogtest.ServerA[:]) || b.Rows[0].Table.Columns[0].Type != "uuid" {
		t.Errorf("uuid %q, binary %q", u.Data, raw.Data)
	}
	d.Lookup.Columns = func(sqltext.TableName, time.Time) ([]binlog.ColumnDefinition, error) { return nil, nil }
	d.tables.outboxes[0].table = nil
	if f := fault.As(feed(d, l.MariaDBGTID(0, 12, 0), l.TableMap(78, "shop", "outbox", true, columns...), l.Insert(78, 2, row))); f == nil || f.Code != fault.CodeSchemaUnknown {
		t.Errorf("a dropped column: %v", f)
	}
}

// An operator may upgrade between creating a template and restarting, and may forget to drop it before the next change.
func TestTemplateNameDependsOnChangeNotWording(t *testing.T) {
	t.Parallel()
	template := func(why string, createdAt int64) (name string) {
		l, d := &binlogtest.Log{Offset: 4}, testDecoder(inFile)
		d.Lookup.Columns = func(table sqltext.TableName, _ time.Time) ([]binlog.ColumnDefinition, error) {
			name = table.Name // the template is looked up last
			return nil, client.SchemaUnknownError(table, why, createdAt)
		}
		mustFeed(t, d, l.AnonymousGTID(), l.Query("BEGIN"), l.TableMap(77, "shop", "outbox", false, binlogtest.OutboxColumns...))
		return name
	}
	first := template("it was rebuilt", 1000)
	if reworded := template("it was recreated", 1000); reworded != first || !strings.HasPrefix(first, "outboxd_columns_") {
		t.Errorf("the template is %s, and %s with another message", first, reworded)
	}
	if template("it was rebuilt", 2000) == first {
		t.Errorf("%s also applies to a later change", first)
	}
}
