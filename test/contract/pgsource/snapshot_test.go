package pgsource

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"go.uber.org/zap/zaptest"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// table creates a database whose outbox table has the given definition.
func table(t *testing.T, definition string) testDB {
	t.Helper()
	d := emptyDatabase(t)
	d.createOutbox(t, definition)
	return d
}

// keyed creates a database with a typical outbox table.
func keyed(t *testing.T) testDB {
	return table(t, `(id bigserial PRIMARY KEY, aggregate_id text NOT NULL, payload jsonb, published_at timestamptz)`)
}

// beginSnapshot acquires the lease and creates the first position, with a snapshot.
func beginSnapshot(t *testing.T, s *postgres.Source) source.Position {
	t.Helper()
	return sourcesuite.Begin(t, s, source.StartSnapshot)
}

// newProcess returns a source that shares no state with earlier ones, like a new process.
func newProcess(t *testing.T, c postgres.Config) *postgres.Source {
	t.Helper()
	c.Name = harness.Unique("another") // the previous source's lease may still be held
	s := newSource(t, c)
	sourcesuite.Acquire(t, s)
	return s
}

func TestSnapshotThenLog(t *testing.T) {
	t.Parallel()
	sourcesuite.SnapshotThenLog(t, backend)
}

func TestSnapshotResumesInAnotherProcess(t *testing.T) {
	t.Parallel()
	sourcesuite.SnapshotResumesInAnotherProcess(t, backend)
}

func TestSnapshotNoticesLostRows(t *testing.T) {
	t.Parallel()
	sourcesuite.SnapshotNoticesLostRows(t, reusingBackend(t))
}

func TestSnapshotCountsAcrossViews(t *testing.T) {
	t.Parallel()
	sourcesuite.SnapshotCountsAcrossViews(t, backend)
}

func TestTemporarySnapshotIgnoresLostRows(t *testing.T) {
	t.Parallel()
	d := keyed(t)
	s, err := postgres.NewTemporary(d.config(), zaptest.NewLogger(t))
	if err != nil {
		t.Fatal(err)
	}
	sourcesuite.TemporarySnapshotIgnoresLostRows(t, d.SQL(), s)
}

func TestSnapshotKeepsItsView(t *testing.T) {
	t.Parallel()
	sourcesuite.SnapshotKeepsItsView(t, backend, 200)
}

func TestSnapshotResumesInsideABatch(t *testing.T) {
	t.Parallel()
	sourcesuite.SnapshotResumesInsideABatch(t, backend)
}

func TestSnapshotValuesMatchStream(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.Exec(t, `DROP TABLE outbox`)
	d.Exec(t, `CREATE TYPE mood AS ENUM ('so-so', 'gut ß')`)
	d.Exec(t, `CREATE DOMAIN code AS varchar(8) CHECK (value <> '')`)
	d.Exec(t, `CREATE TABLE outbox (id bigint PRIMARY KEY, aggregate_id text, gone int, payload jsonb, j json, b bytea, u uuid, t text, v varchar(20), c char(8),
		i2 int2, i4 int4, n numeric, f4 float4, f8 float8, o bool, d date, tm time, tz timetz, ts timestamp, tstz timestamptz, iv interval,
		a text[], ai int[], e mood, dom code, net inet, x xml, r int4range, m money, bits varbit, p point, g int GENERATED ALWAYS AS (i4 / 2) STORED)`)
	d.Exec(t, `ALTER TABLE outbox DROP COLUMN gone`)
	d.Exec(t, `ALTER TABLE outbox OWNER TO cdc`)
	// The database's default settings must have no effect.
	d.Exec(t, `ALTER DATABASE `+d.Name+` SET datestyle = 'German, DMY'`)
	d.Exec(t, `ALTER DATABASE `+d.Name+` SET timezone = 'Asia/Kathmandu'`)
	d.Exec(t, `ALTER DATABASE `+d.Name+` SET bytea_output = 'escape'`)
	d.Exec(t, `ALTER DATABASE `+d.Name+` SET extra_float_digits = 0`)
	d.Exec(t, `ALTER DATABASE `+d.Name+` SET intervalstyle = 'iso_8601'`)
	const values = `'{"b": 1.10, "a": [1e20, "ä\u0001"]}', '{"z":1, "z":2 }', '\x00ff5c', 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11', E'tab\t''quote" \\ 日本', 'v', 'c',
		-32768, 2147483647, 'NaN', '1e-30', 0.1::float8 + 0.2, true, '0044-03-15 BC', '24:00', '01:02:03.4+05:45', 'infinity', '2026-11-30 12:34:56.789012+01', '1 year -2 days 03:04:05.6',
		'{"a,b","c\"d",NULL,""}', '{1,NULL,3}', 'gut ß', 'x', '10.0.0.0/8', '<a>&amp;</a>', '[1,5)', '12.34', B'0101', '(1.5,-2)'`
	insert := func(id int) {
		d.Exec(t, fmt.Sprintf(`INSERT INTO outbox (id, aggregate_id, payload, j, b, u, t, v, c, i2, i4, n, f4, f8, o, d, tm, tz, ts, tstz, iv, a, ai, e, dom, net, x, r, m, bits, p) VALUES (%d, 'a', %s)`, id, values))
		d.Exec(t, fmt.Sprintf(`INSERT INTO outbox (id, t, b, v) VALUES (%d, '', '', repeat('ß', 20))`, id+1))
	}
	insert(1)
	s := newSource(t, d.config())
	at := beginSnapshot(t, s)
	insert(3)
	r := sourcesuite.Read(t, s, at).Until(4)
	r.Close()
	for i := range 2 {
		snapshot, log := r.Rows[i], r.Rows[i+2]
		if len(snapshot.Values) != len(log.Values) || len(snapshot.Values) != 31 {
			t.Fatalf("row %d: %d values, in the log %d", i, len(snapshot.Values), len(log.Values))
		}
		for c := range snapshot.Values {
			a, b := snapshot.Table.Columns[c], log.Table.Columns[c]
			if a.Name != b.Name || a.Kind != b.Kind {
				t.Errorf("column %d is %+v, in the log %+v", c, a, b)
			}
			if v, w := snapshot.Values[c], log.Values[c]; c > 0 && (v.State != w.State || string(v.Data) != string(w.Data) || (v.Data == nil) != (w.Data == nil)) {
				t.Errorf("%s: %q (%d), in the log %q (%d)", a.Name, v.Data, v.State, w.Data, w.State)
			}
		}
	}
}

// Tables are read in sequence, an interrupted one is resumed, and a partitioned one is read completely. The rows of an
// inheritance child arrive once, under its own name, as in the stream.
func TestSnapshotOfSeveralTables(t *testing.T) {
	t.Parallel()
	d := keyed(t)
	d.Exec(t, `CREATE TABLE child (PRIMARY KEY (id)) INHERITS (outbox)`)
	d.Exec(t, `INSERT INTO child (id, aggregate_id) VALUES (77, 'child')`)
	d.Exec(t, `CREATE TABLE "Partitioned.Box" (id bigint, at timestamptz, aggregate_id text, payload jsonb, PRIMARY KEY (at, id)) PARTITION BY RANGE (at)`)
	d.Exec(t, `CREATE TABLE p1 PARTITION OF "Partitioned.Box" FOR VALUES FROM (minvalue) TO ('2026-01-01')`)
	d.Exec(t, `CREATE TABLE p2 PARTITION OF "Partitioned.Box" DEFAULT`)
	d.Exec(t, `CREATE TABLE empty (id int PRIMARY KEY, aggregate_id text, payload jsonb)`)
	for _, name := range []string{`child`, `"Partitioned.Box"`, `p1`, `p2`, `empty`} {
		d.Exec(t, `ALTER TABLE `+name+` OWNER TO cdc`)
	}
	d.Exec(t, `INSERT INTO outbox (aggregate_id) SELECT 'a' FROM generate_series(1, 1500)`)
	d.Exec(t, `INSERT INTO "Partitioned.Box" SELECT i, '2026-01-01'::timestamptz + (i - 750) * interval '1 hour', 'p' FROM generate_series(1, 1500) i`)
	c := d.config()
	c.Tables = append(c.Tables, source.TableName{Name: "empty"}, source.TableName{Name: "Partitioned.Box"}, source.TableName{Name: "child"})
	s := newSource(t, c)
	at := beginSnapshot(t, s)
	var want []string
	for _, name := range []string{"outbox", "Partitioned.Box"} {
		for _, n := range sourcesuite.Numbers(1, 1500) {
			want = append(want, name+" "+n)
		}
	}
	want = append(want, "child 77")
	var all []string
	for len(all) < len(want) {
		r := sourcesuite.Read(t, newProcess(t, c), at).Until(1) // a new process each time
		for _, row := range r.Rows {
			all = append(all, row.Table.Name+" "+string(row.Values[0].Data))
		}
		at = r.Close()
	}
	sourcesuite.Same(t, "the tables", all, want)
	d.Exec(t, `INSERT INTO empty VALUES (1, 'e')`)
	r := sourcesuite.Read(t, newProcess(t, c), at).Until(1)
	sourcesuite.Same(t, "the log", sourcesuite.IDs(r.Rows), []string{"1"})
	r.Close()
}

// A column type change rewrites the table, which then appears empty in an older view. So a replacement view locks all
// remaining tables at the start.
func TestResumedSnapshotLocksAllTables(t *testing.T) {
	t.Parallel()
	d := keyed(t)
	d.Exec(t, `CREATE TABLE other (id int PRIMARY KEY, aggregate_id text, payload jsonb)`)
	d.Exec(t, `ALTER TABLE other OWNER TO cdc`)
	d.Exec(t, `INSERT INTO outbox (aggregate_id) SELECT 'a' FROM generate_series(1, 3000)`)
	d.Exec(t, `INSERT INTO other SELECT i, 'a' FROM generate_series(1, 10) i`)
	c := d.config()
	c.Tables = append(c.Tables, source.TableName{Name: "other"})
	at := beginSnapshot(t, newSource(t, c))
	d.Exec(t, `SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE datname = current_database() AND state = 'idle in transaction'`)
	r := sourcesuite.Read(t, newProcess(t, c), at).Until(1)
	migration := d.session(t)
	exec(t, migration, `SET lock_timeout = '100ms'`)
	_, err := migration.ExecContext(t.Context(), `ALTER TABLE other ALTER id TYPE bigint`)
	r.Until(3000).CaughtUp()
	if len(r.Rows) != 3010 {
		t.Errorf("%d rows of 3010; ALTER TABLE returned: %v", len(r.Rows), err)
	}
	r.Close()
}

// The slot's snapshot is taken before any table can be locked. A table rewritten since then appears empty, and must
// count neither as empty nor as read.
func TestBeginDetectsConcurrentRewrite(t *testing.T) {
	t.Parallel()
	for _, mode := range []source.Start{source.StartSnapshot, source.StartAuto} {
		t.Run(string(mode), func(t *testing.T) {
			t.Parallel()
			d := keyed(t)
			s := newProcess(t, d.config())
			result := make(chan error, 1)
			waits := func(what, where string, args ...any) {
				harness.Eventually(t, what, func() bool {
					return d.Int(t, `SELECT count(*) FROM pg_locks WHERE NOT granted AND `+where, args...) > 0
				})
			}
			transaction := func() (conn *sql.Conn, xid int64) {
				conn = d.session(t)
				exec(t, conn, `BEGIN`)
				if err := conn.QueryRowContext(t.Context(), `SELECT pg_current_xact_id()::text::bigint`).Scan(&xid); err != nil {
					t.Fatal(err)
				}
				return conn, xid
			}
			// Slot creation waits for the open transactions, and then once more for those that are open at that point.
			first, xid := transaction()
			go func() {
				_, err := s.Begin(t.Context(), database.First{Mode: mode})
				result <- err
			}()
			waits("the slot waits for a transaction", `transactionid::text::bigint = $1`, xid)
			second, xid := transaction()
			exec(t, first, `COMMIT`)
			waits("the slot waits for another one", `transactionid::text::bigint = $1`, xid)
			d.Exec(t, `INSERT INTO outbox (aggregate_id) VALUES ('a')`)
			migration := d.session(t)
			exec(t, migration, `BEGIN`, `ALTER TABLE outbox ALTER payload TYPE json`)
			exec(t, second, `COMMIT`)
			waits("the view waits for the table", `relation = 'outbox'::regclass`)
			exec(t, migration, `COMMIT`)
			if err := <-result; err == nil || fault.As(err) != nil {
				t.Errorf("Begin = %v, want a retryable error", err)
			}
			if n := d.Int(t, `SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1`, d.slot); n != 0 {
				t.Error("the slot was not dropped")
			}
		})
	}
}

// Rows arrive in commit order if it can be determined. Otherwise the start fails.
func TestSnapshotOrder(t *testing.T) {
	t.Parallel()
	aggregate := func(*source.Table) ([]string, bool) { return []string{"aggregate_id"}, true }
	perRow := func(*source.Table) ([]string, bool) { return nil, true }
	unknown := func(*source.Table) ([]string, bool) { return nil, false }
	const rows = `INSERT INTO outbox SELECT (array['d0000000-0000-0000-0000-000000000000', 'a0000000-0000-0000-0000-000000000000', 'b0000000-0000-0000-0000-000000000000'])[i]::uuid, `
	byTime := []string{"d", "a", "b"}
	byKey := []string{"a", "b", "d"}
	d := emptyDatabase(t)
	for name, c := range map[string]struct {
		table    string
		insert   string
		snapshot database.SnapshotConfig
		want     []string // nil if an error is expected
		code     string
	}{
		"uuid and a time":                               {`(id uuid PRIMARY KEY, aggregate_id text, created_at timestamptz NOT NULL)`, rows + `'x', now() + i * interval '1 s' FROM generate_series(1, 3) i`, database.SnapshotConfig{Aggregate: aggregate}, byTime, ""},
		"a time that may be NULL":                       {`(id uuid PRIMARY KEY, aggregate_id text, "createdAt" timestamp)`, rows + `'x', CASE WHEN i > 1 THEN now() + i * interval '1 s' END FROM generate_series(1, 3) i`, database.SnapshotConfig{Aggregate: aggregate}, byTime, ""},
		"a number that may be NULL":                     {`(id uuid PRIMARY KEY, aggregate_id text, creation_time bigint)`, rows + `'x', nullif(i, 1) * 4 FROM generate_series(1, 3) i`, database.SnapshotConfig{Aggregate: unknown}, byTime, ""},
		"two events of an aggregate with the same time": {`(id uuid PRIMARY KEY, aggregate_id text, created_at timestamptz NOT NULL)`, rows + `'x', now() FROM generate_series(1, 3) i`, database.SnapshotConfig{Aggregate: aggregate}, nil, fault.CodeSnapshotOrder},
		"events of other aggregates with the same time": {`(id uuid PRIMARY KEY, aggregate_id text, created_at timestamptz NOT NULL)`, rows + `i, now() FROM generate_series(1, 3) i`, database.SnapshotConfig{Aggregate: aggregate}, byKey, ""},
		"uuid only":                                   {`(id uuid PRIMARY KEY, aggregate_id text)`, rows + `'x' FROM generate_series(1, 3) i`, database.SnapshotConfig{Aggregate: aggregate}, nil, fault.CodeSnapshotOrder},
		"uuid only, one row per aggregate":            {`(id uuid PRIMARY KEY, aggregate_id text)`, rows + `i FROM generate_series(1, 3) i`, database.SnapshotConfig{Aggregate: aggregate}, byKey, ""},
		"uuid only, one selected row per aggregate":   {`(id uuid PRIMARY KEY, aggregate_id text)`, rows + `'x' FROM generate_series(1, 3) i`, database.SnapshotConfig{Aggregate: aggregate, Where: "id > 'c0000000-0000-0000-0000-000000000000' -- one"}, []string{"d"}, ""},
		"each event is an aggregate":                  {`(id uuid PRIMARY KEY, aggregate_id text)`, rows + `'x' FROM generate_series(1, 3) i`, database.SnapshotConfig{Aggregate: perRow}, byKey, ""},
		"aggregates in the payload":                   {`(id uuid PRIMARY KEY, aggregate_id text)`, rows + `i FROM generate_series(1, 3) i`, database.SnapshotConfig{Aggregate: unknown}, nil, fault.CodeSnapshotOrder},
		"no key":                                      {`(id uuid, aggregate_id text)`, rows + `i FROM generate_series(1, 3) i`, database.SnapshotConfig{Aggregate: aggregate}, nil, fault.CodeSnapshotOrder},
		"no key, custom order":                        {`(id uuid, aggregate_id text)`, rows + `4 - i FROM generate_series(1, 3) i`, database.SnapshotConfig{Aggregate: aggregate, OrderBy: "aggregate_id::int ASC"}, []string{"b", "a", "d"}, ""},
		"custom expression":                           {`(id uuid PRIMARY KEY, aggregate_id text)`, rows + `'x' FROM generate_series(1, 3) i`, database.SnapshotConfig{Aggregate: aggregate, OrderBy: `(CASE WHEN left(id::text, 1) IN ('d', ',') THEN 0 ELSE 1 END), id`}, byTime, ""},
		"NULL in the custom order":                    {`(id uuid PRIMARY KEY, aggregate_id text)`, rows + `nullif(i, 2) FROM generate_series(1, 3) i`, database.SnapshotConfig{Aggregate: aggregate, OrderBy: "aggregate_id"}, nil, fault.CodeSnapshotOrder},
		"NULL in the custom order of an excluded row": {`(id uuid PRIMARY KEY, aggregate_id text)`, rows + `nullif(i, 2) FROM generate_series(1, 3) i`, database.SnapshotConfig{Aggregate: aggregate, Where: "aggregate_id IS NOT NULL", OrderBy: "id, aggregate_id"}, []string{"b", "d"}, ""},
		"descending":                                  {`(id uuid PRIMARY KEY, aggregate_id text)`, rows + `i FROM generate_series(1, 3) i`, database.SnapshotConfig{Aggregate: aggregate, OrderBy: "aggregate_id DESC"}, nil, fault.CodeConfig},
		"no such column in the order":                 {`(id uuid PRIMARY KEY, aggregate_id text)`, rows + `i FROM generate_series(1, 3) i`, database.SnapshotConfig{Aggregate: aggregate, OrderBy: "nothing"}, nil, fault.CodeConfig},
		"invalid condition":                           {`(id bigint PRIMARY KEY, aggregate_id text)`, `INSERT INTO outbox SELECT i, 'x' FROM generate_series(1, 3) i`, database.SnapshotConfig{Where: "id >"}, nil, fault.CodeConfig},
		"transaction and offset":                      {`(id bigint, aggregate_id text, tx xid8, created_at timestamp, PRIMARY KEY (tx, id))`, `INSERT INTO outbox SELECT i, 'x', pg_current_xact_id(), now() FROM generate_series(3, 1, -1) i`, database.SnapshotConfig{Aggregate: aggregate}, sourcesuite.Numbers(1, 3), ""},
		"unique index as key":                         {`(id bigint NOT NULL UNIQUE, aggregate_id text)`, `INSERT INTO outbox SELECT i, 'x' FROM generate_series(3, 1, -1) i`, database.SnapshotConfig{Aggregate: aggregate}, sourcesuite.Numbers(1, 3), ""},
	} {
		t.Run(name, func(t *testing.T) {
			d.reset(t)
			d.createOutbox(t, c.table)
			d.Exec(t, c.insert)
			cfg := d.config()
			cfg.Snapshot = c.snapshot
			s := newSource(t, cfg)
			at, err := sourcesuite.TryBegin(t, s, source.StartSnapshot)
			if c.want == nil {
				if f := fault.As(err); f == nil || f.Code != c.code || f.Exit != fault.ExitConfig || f.Fix.String() == "" {
					t.Errorf("want %s: %v", c.code, err)
				}
				if n := d.Int(t, `SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1`, d.slot); n > 0 {
					t.Error("a slot was left behind")
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			r := sourcesuite.Read(t, s, at).Until(len(c.want))
			got := sourcesuite.IDs(r.Rows)
			for i := range got {
				got[i] = got[i][:1]
			}
			sourcesuite.Same(t, "order", got, c.want)
			r.Close()
		})
	}
}

// No position falls between rows with equal sort keys.
func TestSnapshotTies(t *testing.T) {
	t.Parallel()
	d := table(t, `(id bigint, aggregate_id text, n int)`)
	d.Exec(t, `INSERT INTO outbox SELECT i, 'a', CASE WHEN i <= 200 THEN 1 WHEN i <= 2900 THEN 2 ELSE 3 END FROM generate_series(1, 3000) i`)
	c := d.config()
	c.Snapshot.OrderBy = "n"
	at := beginSnapshot(t, newSource(t, c))
	seen := map[string]int{}
	for range 20 {
		r := sourcesuite.Read(t, newProcess(t, c), at).Until(1)
		for _, id := range sourcesuite.IDs(r.Rows) {
			seen[id]++
		}
		if r.Position == at { // the next run would read the same again
			r.Until(2900)
			for _, id := range sourcesuite.IDs(r.Rows) {
				seen[id]++
			}
		}
		at = r.Close()
		if !strings.Contains(string(at), "snapshot=") {
			break
		}
	}
	if len(seen) != 3000 {
		t.Errorf("%d of 3000 rows were read", len(seen))
	}
}

func TestSnapshotOfEmptyTable(t *testing.T) {
	t.Parallel()
	sourcesuite.SnapshotOfEmptyTable(t, backend)
}

// A slot that is older than the first start suggests a lost checkpoint, for which a snapshot is the wrong answer.
func TestSnapshotRejectsExistingSlot(t *testing.T) {
	t.Parallel()
	d := keyed(t)
	s := newSource(t, d.config())
	at := beginSnapshot(t, s)
	d.Exec(t, `INSERT INTO outbox (aggregate_id) VALUES ('a')`)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	// The position could not be saved, so the same process calls Begin again.
	if again, err := s.Begin(ctx, database.First{Mode: source.StartSnapshot, Intended: true}); err != nil || again != at {
		t.Errorf("second Begin: %s, %v", again, err)
	}
	other := newProcess(t, d.config())
	_, err := other.Begin(ctx, database.First{Mode: source.StartSnapshot})
	if f := fault.As(err); f == nil || f.Code != fault.CodeStartChoice || !strings.Contains(f.Fix.String(), "pg_drop_replication_slot") {
		t.Errorf("existing slot: %v", err)
	}
	// Follow the printed fix.
	d.Exec(t, `SELECT pg_drop_replication_slot($1)`, d.slot)
	if at, err := other.Begin(ctx, database.First{Mode: source.StartSnapshot}); err != nil || !strings.Contains(string(at), "snapshot=") {
		t.Errorf("after dropping the slot: %s, %v", at, err)
	}
}

// Setting the checkpoint to its own LSN, as the fix for an altered publication says, keeps the remaining snapshot
// rows.
func TestSnapshotSurvivesCheckpointSet(t *testing.T) {
	t.Parallel()
	d := keyed(t)
	d.Exec(t, `INSERT INTO outbox (aggregate_id) SELECT 'a' FROM generate_series(1, 3000)`)
	s := newSource(t, d.config())
	r := sourcesuite.Read(t, s, beginSnapshot(t, s)).Until(1000)
	at, done := r.Close(), len(r.Rows)
	d.Exec(t, `ALTER PUBLICATION `+d.slot+` DROP TABLE outbox`)
	d.Exec(t, `ALTER PUBLICATION `+d.slot+` ADD TABLE outbox`)
	_, err := s.Open(t.Context(), at)
	f := fault.As(err)
	if f == nil || f.Code != fault.CodePublicationLost {
		t.Fatalf("open: %v", err)
	}
	if _, err := s.Locate(t.Context(), "0/1", at); !fault.Is(err, fault.CodeStartChoice) {
		t.Errorf("another position in the middle of a snapshot: %v", err)
	}
	if at, err = s.Locate(t.Context(), "current", at); err != nil {
		t.Fatal(err)
	}
	r = sourcesuite.Read(t, s, at).Until(3000 - done)
	sourcesuite.Same(t, "the rest", sourcesuite.IDs(r.Rows), sourcesuite.Numbers(done+1, 3000))
	r.Close()
}

// The database's statement_timeout does not apply, because the first query on a large table may exceed it.
func TestSnapshotOutlastsStatementTimeout(t *testing.T) {
	t.Parallel()
	d := keyed(t)
	d.Exec(t, `INSERT INTO outbox (aggregate_id) VALUES ('a')`)
	d.Exec(t, `ALTER DATABASE `+d.Name+` SET statement_timeout = '1s'`)
	c := d.config()
	c.Snapshot.Where = "pg_sleep(1.5)::text IS NOT NULL" // simulates a large table
	if _, err := sourcesuite.TryBegin(t, newSource(t, c), source.StartSnapshot); err != nil {
		t.Error(err)
	}
}

// The server sends rows as it reads them, without collecting a chunk first.
func TestSnapshotWritesNoTemporaryFiles(t *testing.T) {
	t.Parallel()
	const n = 5000 // a whole number of chunks
	d := keyed(t)
	d.Exec(t, `INSERT INTO outbox (aggregate_id) SELECT repeat('a', 800) FROM generate_series(1, $1::int)`, n)
	d.Exec(t, `ANALYZE outbox`)
	d.Exec(t, `ALTER DATABASE `+d.Name+` SET work_mem = '1MB'`) // half a chunk, and enough for the catalog queries
	d.Exec(t, `ALTER DATABASE `+d.Name+` SET temp_file_limit = 0`)
	s := newSource(t, d.config())
	r := sourcesuite.Read(t, s, beginSnapshot(t, s)).Until(n)
	sourcesuite.Same(t, "all rows", sourcesuite.IDs(r.Rows), sourcesuite.Numbers(1, n))
	r.Close()
}

func TestSortBeyondTheTemporaryLimitHasAFix(t *testing.T) {
	t.Parallel()
	d := keyed(t)
	d.Exec(t, `INSERT INTO outbox (aggregate_id) SELECT repeat(md5(i::text), 25) FROM generate_series(1, 5000) i`)
	d.Exec(t, `ALTER DATABASE `+d.Name+` SET work_mem = '1MB'; ALTER DATABASE `+d.Name+` SET temp_file_limit = 0`)
	config := d.config()
	config.Snapshot.OrderBy = "aggregate_id"
	list := func() (fix string, err error) {
		s := newSource(t, config)
		all := database.Listing{Ordered: true, Columns: func(*source.Table) (string, string, error) { return "id", "", nil }}
		err = s.List(t.Context(), all, func([]database.Listed) error { return nil })
		return s.SpaceFix(err), err
	}
	if fix, err := list(); !strings.Contains(fix, "Raise temp_file_limit") {
		t.Fatalf("the fix for %v is %q, want it to name temp_file_limit", err, fix)
	}
	d.Exec(t, `ALTER DATABASE `+d.Name+` SET temp_file_limit = '100MB'`)
	if _, err := list(); err != nil {
		t.Errorf("after the fix: %v", err)
	}
}

// exceptInCount returns a filter whose condition takes effect only once the rows are read.
func exceptInCount(condition string) string {
	return "CASE WHEN current_query() LIKE 'SELECT count%' THEN true ELSE " + condition + " END"
}

// The requests that are in flight fail too, but only because the transaction is aborted.
func TestSnapshotReportsErrorAtLaterRow(t *testing.T) {
	t.Parallel()
	d := keyed(t)
	d.Exec(t, `INSERT INTO outbox (aggregate_id) SELECT CASE i WHEN 4000 THEN 'a' ELSE '1' END FROM generate_series(1, 9000) i`)
	d.Exec(t, `ANALYZE outbox`)
	c := d.config()
	c.Snapshot.Where = exceptInCount("aggregate_id::int IS NOT NULL")
	s := newSource(t, c)
	err := sourcesuite.Read(t, s, beginSnapshot(t, s)).UntilError()
	if pg := new(pgconn.PgError); !fault.Is(err, fault.CodeConfig) || !errors.As(err, &pg) || pg.Code != "22P02" {
		t.Errorf("got %v, want a configuration error caused by the invalid integer", err)
	}
}

// A statement that outlives its stream would keep its locks and block vacuum.
func TestClosingSnapshotCancelsLongStatement(t *testing.T) {
	t.Parallel()
	d := keyed(t)
	d.Exec(t, `INSERT INTO outbox (aggregate_id) SELECT 'a' FROM generate_series(1, 3000)`)
	d.Exec(t, `ANALYZE outbox`)
	c := d.config()
	c.Snapshot.Where = exceptInCount("pg_sleep(CASE id WHEN 2000 THEN 3600 ELSE 0 END)::text IS NOT NULL")
	s := newSource(t, c)
	r := sourcesuite.Read(t, s, beginSnapshot(t, s)).Until(1000)
	sleeping := func() bool {
		return d.Int(t, `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'`) > 0
	}
	harness.Eventually(t, "the statement sleeps", sleeping)
	r.Close()
	harness.Eventually(t, "the statement has ended", func() bool { return !sleeping() })
}
