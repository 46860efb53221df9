package pgsource

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Rows of partitions are published as their root's, including partitions that are attached later or written to
// directly. Attaching and detaching creates no events.
func TestPartitions(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.Exec(t, `DROP TABLE outbox`)
	d.Exec(t, `CREATE TABLE outbox (id bigint, aggregate_id text, payload jsonb) PARTITION BY RANGE (id)`)
	d.Exec(t, `ALTER TABLE outbox OWNER TO cdc`)
	d.Exec(t, `CREATE TABLE outbox_1 PARTITION OF outbox FOR VALUES FROM (1) TO (10)`)
	// Its columns are in another order.
	d.Exec(t, `CREATE TABLE outbox_2 (payload jsonb, gone int, id bigint, aggregate_id text)`)
	d.Exec(t, `ALTER TABLE outbox_2 DROP COLUMN gone`)
	d.Exec(t, `ALTER TABLE outbox ATTACH PARTITION outbox_2 FOR VALUES FROM (10) TO (20)`)
	r := open(t, d.config())
	a := d.session(t)
	exec(t, a,
		`INSERT INTO outbox SELECT i, 'a', '{}' FROM generate_series(8, 12) i`, // spans two partitions
		`INSERT INTO outbox_1 VALUES (5, 'direct', '{}')`,
		`CREATE TABLE outbox_3 PARTITION OF outbox FOR VALUES FROM (20) TO (30)`, insert(25),
		`BEGIN`, `CREATE TABLE outbox_4 (id bigint, aggregate_id text, payload jsonb) PARTITION BY LIST (id)`,
		`CREATE TABLE outbox_4_default PARTITION OF outbox_4 DEFAULT`,
		`ALTER TABLE outbox ATTACH PARTITION outbox_4 FOR VALUES FROM (30) TO (40)`, `COMMIT`, insert(35), // two levels down
		`UPDATE outbox SET id = 26 WHERE id = 11`, // moves the row: in the WAL, a delete and an ordinary insert
		`ALTER TABLE outbox DETACH PARTITION outbox_1`, `INSERT INTO outbox_1 VALUES (6, 'detached', '{}')`,
		`DROP TABLE outbox_2`, insert(27))
	var got []string
	for _, row := range r.take(t, 9) {
		if row.Table.Name != "outbox" || row.Table.Schema != "public" {
			t.Errorf("a row of %s", row.Table)
		}
		got = append(got, text(row, "id"))
	}
	if fmt.Sprint(got) != fmt.Sprint([]string{"8", "9", "10", "11", "12", "5", "25", "35", "26"}) {
		t.Errorf("rows %v", got)
	}
	if !atLeast(t, "15") { // the server keeps publishing a detached partition until the session ends
		r.expect(t, "6")
	}
	r.expect(t, "27")
}

// Rows published under the names of partitions would be ignored.
func TestPublicationWithoutViaRootIsRejected(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.Exec(t, `DROP TABLE outbox`)
	d.Exec(t, `CREATE TABLE outbox (id bigint, aggregate_id text, payload jsonb) PARTITION BY RANGE (id)`)
	d.Exec(t, `CREATE TABLE outbox_1 PARTITION OF outbox FOR VALUES FROM (1) TO (10)`)
	d.Exec(t, `CREATE PUBLICATION `+d.slot+` FOR TABLE outbox WITH (publish = 'insert')`)
	s := newSource(t, d.config())
	lease, err := s.Acquire(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = lease.Release(t.Context()) }()
	_, err = s.Begin(t.Context(), database.First{Mode: source.StartNow})
	f := asFault(t, err)
	repair, _, _ := strings.Cut(f.Fix.String(), ";")
	if f.Code != fault.CodeNameTaken || !strings.HasPrefix(repair, "ALTER PUBLICATION") {
		t.Fatalf("begin: %v, fix: %s", err, f.Fix)
	}
	d.Exec(t, repair)
	d.Exec(t, `GRANT SELECT ON outbox TO cdc`)
	at, err := s.Begin(t.Context(), database.First{Mode: source.StartNow})
	if err != nil {
		t.Fatalf("begin after %s: %v", repair, err)
	}
	stream, err := s.Open(t.Context(), at)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = stream.Close(t.Context()) }()
	r := &reader{Stream: stream}
	d.Exec(t, insert(3))
	if row := r.expect(t, "3")[0]; row.Table.Name != "outbox" {
		t.Errorf("a row of %s", row.Table)
	}
}

// Names are taken literally, whatever characters they contain.
func TestNames(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("ä", 31) + "x" // 63 bytes, the maximum
	d := newDatabase(t)
	var all []source.TableName
	for i, name := range []source.TableName{
		{Schema: "My Shop", Name: "Outbox"}, {Schema: "My Shop", Name: "outbox.events"}, {Schema: "a.b", Name: `say "hi"`}, {Schema: "a.b", Name: `it's`},
		{Schema: "日本", Name: "発信箱"}, {Schema: "public", Name: long}, {Schema: "public", Name: "select"}, {Schema: "public", Name: `back\slash`}, {Schema: "public", Name: " "},
	} {
		all = append(all, name)
		d.Exec(t, "CREATE SCHEMA IF NOT EXISTS "+pgx.Identifier{name.Schema}.Sanitize())
		d.Exec(t, "GRANT USAGE ON SCHEMA "+pgx.Identifier{name.Schema}.Sanitize()+" TO cdc")
		d.Exec(t, fmt.Sprintf(`CREATE TABLE %s (id bigint, "Aggregate ""Id""" text, "наклад.ка" jsonb, extra%d text)`, quoted(name), i))
		d.Exec(t, fmt.Sprintf("ALTER TABLE %s OWNER TO cdc", quoted(name)))
	}
	c := d.config()
	c.Tables = all
	r := open(t, c)
	var ids []string
	for i, name := range all {
		d.Exec(t, fmt.Sprintf(`INSERT INTO %s VALUES (%d, 'k', '{}', 'e')`, quoted(name), i))
		ids = append(ids, fmt.Sprint(i))
	}
	d.Exec(t, insert(99)) // not a configured table
	for i, row := range r.expect(t, ids...) {
		if row.Table.Schema != all[i].Schema || row.Table.Name != all[i].Name {
			t.Errorf("a row of %s, want %s", row.Table, quoted(all[i]))
		}
		if text(row, `Aggregate "Id"`) != "k" || text(row, "наклад.ка") != "{}" || text(row, fmt.Sprintf("extra%d", i)) != "e" {
			t.Errorf("row of %s: %+v", row.Table, row.Values)
		}
	}
}

func TestUnloggedTableIsRejected(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.Exec(t, `ALTER TABLE outbox SET UNLOGGED`)
	_, err := newSource(t, d.config()).Acquire(t.Context(), nil)
	f := asFault(t, err)
	if f.Code != fault.CodeTableUnusable {
		t.Fatalf("acquire: %v", err)
	}
	d.Exec(t, f.Fix.String())
	r := open(t, d.config())
	d.Exec(t, insert(1))
	r.expect(t, "1")
}

func TestUnloggedAndForeignPartitionsAreRejected(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.Exec(t, `DROP TABLE outbox`)
	d.Exec(t, `CREATE TABLE outbox (id bigint, aggregate_id text, payload jsonb) PARTITION BY RANGE (id)`)
	d.Exec(t, `CREATE UNLOGGED TABLE outbox_1 PARTITION OF outbox FOR VALUES FROM (1) TO (10)`)
	d.Exec(t, `CREATE FOREIGN DATA WRAPPER nothing`)
	d.Exec(t, `CREATE SERVER elsewhere FOREIGN DATA WRAPPER nothing`)
	d.Exec(t, `CREATE FOREIGN TABLE outbox_2 PARTITION OF outbox FOR VALUES FROM (10) TO (20) SERVER elsewhere`)
	d.Exec(t, `ALTER TABLE outbox OWNER TO cdc`)
	s := newSource(t, d.config())
	_, err := sourcesuite.TryBegin(t, s, source.StartSnapshot)
	f := asFault(t, err)
	if f.Code != fault.CodeTableUnusable || !strings.Contains(f.Summary(), "outbox_1") || !strings.Contains(f.Summary(), "outbox_2") {
		t.Fatalf("begin: %v", err)
	}
	for statement := range strings.SplitSeq(f.Fix.String(), "; ") {
		d.Exec(t, statement)
	}
	at, err := s.Begin(t.Context(), database.First{Mode: source.StartAuto})
	if err != nil {
		t.Fatal(err)
	}
	d.Exec(t, insert(1))
	rows, _ := sourcesuite.Follow(t, newProcess(t, d.config()), at, 1, nil)
	sourcesuite.Same(t, "the table", rows["outbox"], sourcesuite.Numbers(1, 1))
}

// The rows of an inheritance child are logged under its own name, so a first start requires it to be configured. A
// child that gets rows later is reported, and is added with its rows once it is configured.
func TestInheritanceChildMustBeConfigured(t *testing.T) {
	t.Parallel()
	d := keyed(t)
	c := d.config()
	s := newSource(t, c)
	at := begin(t, s)
	s.TakeStarts()
	d.Exec(t, `CREATE TABLE outbox_2026 (PRIMARY KEY (id)) INHERITS (outbox)`)
	d.Exec(t, `ALTER TABLE outbox_2026 OWNER TO cdc`)
	d.Exec(t, `INSERT INTO outbox_2026 (id, aggregate_id) VALUES (2, 'a')`)
	r := sourcesuite.Read(t, s, at)
	if err := r.UntilError(); !errors.Is(err, database.ErrReopen) {
		t.Fatalf("the stream ended with %v", err)
	}
	if report := sourcesuite.OnlyStart(t, s, "outbox_2026"); !report.Unknown || !report.Supplement || !report.LeftOut.Partial {
		t.Errorf("report: %+v", report)
	}
	at = cmp.Or(r.Close(), at)
	d.Exec(t, `INSERT INTO outbox (id, aggregate_id) VALUES (1, 'a')`)
	other := c
	other.Name = harness.Unique("other")
	other.Slot, other.Publication = other.Name, other.Name
	if _, err := sourcesuite.TryBegin(t, newSource(t, other), source.StartSnapshot); !fault.Is(err, fault.CodeTableUnusable) {
		t.Errorf("a first start: %v", err)
	}
	c.Tables, c.New = append(c.Tables, source.TableName{Name: "outbox_2026"}), source.StartSnapshot
	rows, _ := sourcesuite.Follow(t, newProcess(t, c), at, 2, nil)
	sourcesuite.Same(t, "the table", rows["outbox"], sourcesuite.Numbers(1, 1))
	sourcesuite.Same(t, "its child", rows["outbox_2026"], sourcesuite.Numbers(2, 2))
}

func quoted(t source.TableName) string { return pgx.Identifier{t.Schema, t.Name}.Sanitize() }
