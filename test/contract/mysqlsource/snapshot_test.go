package mysqlsource

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"go.uber.org/zap/zaptest"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// newKeyedDatabase returns a database whose outbox has a primary key and rows 1 to n.
func newKeyedDatabase(t *testing.T, server string, n int) testDB {
	t.Helper()
	d := newDatabase(t, server, `CREATE TABLE outbox (id BIGINT AUTO_INCREMENT PRIMARY KEY, aggregate_id VARCHAR(40) NOT NULL, payload JSON, published_at DATETIME NULL)`)
	sourcesuite.Fill(t, d.db, `INSERT INTO outbox (id, aggregate_id, payload) VALUES `, n, func(i int) string { return fmt.Sprintf(`(%d, %d, '{"n": %d}')`, i, i%7, i) })
	return d
}

// closeViewOnCleanup closes the source's view when the test ends, so that its tables can be dropped.
func closeViewOnCleanup(t *testing.T, s *mysql.Source) {
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		if _, err := s.Begin(ctx, database.First{Mode: source.StartNow}); err != nil {
			t.Error(err)
		}
	})
}

// beginSnapshot acquires the lease and creates the first position, with a snapshot.
func beginSnapshot(t *testing.T, s *mysql.Source) source.Position {
	t.Helper()
	closeViewOnCleanup(t, s)
	return sourcesuite.Begin(t, s, source.StartSnapshot)
}

// newProcessSource returns a source as a new process would have it, with nothing but the configuration.
func newProcessSource(t *testing.T, c mysql.Config) *mysql.Source {
	t.Helper()
	c.Name = harness.Unique("another") // the first one's lease may still be held
	s := newSource(t, c)
	sourcesuite.Acquire(t, s)
	closeViewOnCleanup(t, s)
	return s
}

func TestSnapshotThenBinlog(t *testing.T) {
	t.Parallel()
	each(t, positionKinds, func(t *testing.T, server string) {
		sourcesuite.SnapshotThenLog(t, backend(server, nil))
	})
}

func TestSnapshotResumesInAnotherProcess(t *testing.T) {
	t.Parallel()
	each(t, positionKinds, func(t *testing.T, server string) {
		// The transaction with the late rows is larger than Hold.
		sourcesuite.SnapshotResumesInAnotherProcess(t, backend(server, func(c *mysql.Config) { c.Hold = 20 }))
	})
}

func TestSnapshotNoticesLostRows(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) { sourcesuite.SnapshotNoticesLostRows(t, backend(server, nil)) })
}

func TestSnapshotCountsAcrossViews(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) { sourcesuite.SnapshotCountsAcrossViews(t, backend(server, nil)) })
}

func TestTemporarySnapshotIgnoresLostRows(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, "CREATE TABLE outbox (id BIGINT PRIMARY KEY, aggregate_id VARCHAR(40))")
		s, err := mysql.NewTemporary(d.config(), zaptest.NewLogger(t))
		if err != nil {
			t.Fatal(err)
		}
		sourcesuite.TemporarySnapshotIgnoresLostRows(t, d.db, s)
	})
}

// Without an index for the order, one statement sorts all rows. Its result exceeds the socket buffers, so Close has to
// interrupt it.
func TestSnapshotResumesInOriginalView(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		if harness.SelectsCase(server == "mysql") {
			t.Run("chunks", func(t *testing.T) { sourcesuite.SnapshotKeepsItsView(t, backend(server, nil), 200) })
		}
		t.Run("one statement", func(t *testing.T) {
			sourcesuite.SnapshotKeepsItsView(t, backend(server, func(c *mysql.Config) { c.Snapshot.OrderBy = "id + 0" }), 2000)
		})
	})
}

func TestSnapshotResumesInsideBatch(t *testing.T) {
	t.Parallel()
	sourcesuite.SnapshotResumesInsideABatch(t, backend("mariadb-defaults", nil))
}

// A snapshot produces the same bytes as the binlog for every type and sample value.
func TestSnapshotValuesMatchBinlog(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) {
		for i, group := range inTables(t, samples(), server) {
			t.Run(fmt.Sprint("table ", i), func(t *testing.T) { compareSnapshotWithBinlog(t, server, group) })
		}
	})
}

// compareSnapshotWithBinlog writes each sample's values, one per row, before the snapshot and again after it under other keys.
func compareSnapshotWithBinlog(t *testing.T, server string, group []sample) {
	var columns []string
	limit := 0
	for i, s := range group {
		columns = append(columns, fmt.Sprintf("c%d %s", i, s.column))
		limit = max(limit, len(s.values))
	}
	d := newDatabase(t, server, "CREATE TABLE outbox (id INT PRIMARY KEY, "+strings.Join(columns, ", ")+")")
	w := d.session(t, "SET SESSION sql_mode = '', time_zone = '+03:00'")
	insert := func(from int) {
		for row := range limit + 1 { // the last row is all NULL
			names, values := []string{"id"}, []string{fmt.Sprint(from + row)}
			for i, s := range group {
				if row < len(s.values) {
					names, values = append(names, fmt.Sprintf("c%d", i)), append(values, s.values[row])
				}
			}
			w.exec(t, fmt.Sprintf("INSERT INTO outbox (%s) VALUES (%s)", strings.Join(names, ", "), strings.Join(values, ", ")))
		}
	}
	insert(0)
	s := newSource(t, d.config())
	at := beginSnapshot(t, s)
	insert(limit + 1)
	r := sourcesuite.Read(t, s, at).Until(2 * (limit + 1))
	r.Close()
	compareRows(t, r.Rows, func(c int) string {
		if c == 0 {
			return "id"
		}
		return group[c-1].column
	})
}

// compareRows compares the first half of the rows, from the snapshot, with the second half, from the binlog.
func compareRows(t *testing.T, rows []source.Row, definition func(column int) string) {
	t.Helper()
	half := len(rows) / 2
	snapshot, log := rows[0].Table, rows[half].Table
	if fmt.Sprint(snapshot) != fmt.Sprint(log) || len(snapshot.Columns) != len(log.Columns) {
		t.Fatalf("table %s has %d columns, but in the binlog %s has %d", snapshot, len(snapshot.Columns), log, len(log.Columns))
	}
	for c := range snapshot.Columns {
		if a, b := snapshot.Columns[c], log.Columns[c]; a != b {
			t.Errorf("%.80s: column %+v, in the binlog %+v", definition(c), a, b)
		}
		for i := range half {
			v, w := rows[i].Values[c], rows[i+half].Values[c]
			if c > 0 && (v.State != w.State || string(v.Data) != string(w.Data)) {
				t.Errorf("%.80s, row %d: %.100q (%d), in the binlog %.100q (%d)", definition(c), i, v.Data, v.State, w.Data, w.State)
			}
		}
	}
}

// The snapshot follows the commit order if that can be determined, and otherwise does not start.
func TestSnapshotOrder(t *testing.T) {
	t.Parallel()
	aggregate := func(*source.Table) ([]string, bool) { return []string{"aggregate_id"}, true }
	alone := func(*source.Table) ([]string, bool) { return nil, true }
	unknown := func(*source.Table) ([]string, bool) { return nil, false }
	uuids := func(rest func(i int) string) string {
		var rows []string
		for i, c := range []string{"d", "a", "b"} {
			rows = append(rows, fmt.Sprintf("('%s0000000-0000-0000-0000-000000000000', %s)", c, rest(i+1)))
		}
		return "INSERT INTO outbox VALUES " + strings.Join(rows, ", ")
	}
	const uuid = `(id CHAR(36) PRIMARY KEY, aggregate_id VARCHAR(40)`
	each := func(i int) string { return fmt.Sprintf("'%d'", i) }
	one := func(int) string { return "'x'" }
	at := func(aggregate string) func(int) string {
		return func(i int) string { return fmt.Sprintf("'"+aggregate+"', '2026-11-30 12:00:0%d'", i) }
	}
	inTime, inKey := []string{"d", "a", "b"}, []string{"a", "b", "d"}
	cases := map[string]struct {
		table    string
		insert   string
		snapshot database.SnapshotConfig
		want     []string // nil if an error is expected
		code     string
	}{
		"uuid and a time":          {uuid + `, created_at DATETIME NOT NULL)`, uuids(at("x")), database.SnapshotConfig{Aggregate: aggregate}, inTime, ""},
		"uuid and an indexed time": {uuid + `, created_at TIMESTAMP NULL, KEY (created_at))`, uuids(at("x")), database.SnapshotConfig{Aggregate: aggregate}, inTime, ""},
		"a time that may be NULL": {uuid + `, createdAt DATETIME(6))`, uuids(func(i int) string {
			return fmt.Sprintf("'x', NULLIF('2026-11-30 12:00:0%d', '2026-11-30 12:00:01')", i)
		}), database.SnapshotConfig{Aggregate: aggregate}, inTime, ""},
		"a number that may be NULL":                   {uuid + `, creation_time BIGINT)`, uuids(func(i int) string { return fmt.Sprintf("'x', NULLIF(%d, 1) * 4", i) }), database.SnapshotConfig{Aggregate: unknown}, inTime, ""},
		"two events of an aggregate at one time":      {uuid + `, created_at DATETIME NOT NULL)`, uuids(func(int) string { return "'x', '2026-11-30'" }), database.SnapshotConfig{Aggregate: aggregate}, nil, fault.CodeSnapshotOrder},
		"events of other aggregates at one time":      {uuid + `, created_at DATETIME NOT NULL)`, uuids(func(i int) string { return fmt.Sprintf("'%d', '2026-11-30'", i) }), database.SnapshotConfig{Aggregate: aggregate}, inKey, ""},
		"only a uuid":                                 {uuid + `)`, uuids(one), database.SnapshotConfig{Aggregate: aggregate}, nil, fault.CodeSnapshotOrder},
		"only a uuid, one row per aggregate":          {uuid + `)`, uuids(each), database.SnapshotConfig{Aggregate: aggregate}, inKey, ""},
		"only a uuid, one matching row per aggregate": {uuid + `)`, uuids(one), database.SnapshotConfig{Aggregate: aggregate, Where: "id > 'c' -- one"}, []string{"d"}, ""},
		"each row is its own aggregate":               {uuid + `)`, uuids(one), database.SnapshotConfig{Aggregate: alone}, inKey, ""},
		"aggregates in the payload":                   {uuid + `)`, uuids(each), database.SnapshotConfig{Aggregate: unknown}, nil, fault.CodeSnapshotOrder},
		"no key":                                      {`(id CHAR(36), aggregate_id VARCHAR(40))`, uuids(each), database.SnapshotConfig{Aggregate: aggregate}, nil, fault.CodeSnapshotOrder},
		"no key, a custom order":                      {`(id CHAR(36), aggregate_id VARCHAR(40))`, uuids(each), database.SnapshotConfig{OrderBy: "aggregate_id"}, nil, fault.CodeSnapshotOrder},
		"a key that may be NULL":                      {`(id CHAR(36) UNIQUE, aggregate_id VARCHAR(40))`, uuids(each), database.SnapshotConfig{OrderBy: "aggregate_id"}, nil, fault.CodeSnapshotOrder},
		"a custom expression":                         {uuid + `)`, uuids(one), database.SnapshotConfig{OrderBy: "CASE WHEN LEFT(id, 1) IN ('d', ',') THEN 0 ELSE 1 END, id ASC"}, inTime, ""},
		"text as numbers":                             {uuid + `)`, uuids(func(i int) string { return fmt.Sprintf("'%d'", i*5) }), database.SnapshotConfig{OrderBy: "CAST(aggregate_id AS UNSIGNED)"}, inTime, ""},
		"a member of the payload":                     {uuid + `, payload JSON)`, uuids(func(i int) string { return fmt.Sprintf(`'x', '{"n": %d}'`, i*5) }), database.SnapshotConfig{OrderBy: "JSON_EXTRACT(payload, '$.n') + 0"}, inTime, ""},
		"an ENUM by its number":                       {uuid + `, e ENUM('z', 'y', 'x'))`, uuids(func(i int) string { return fmt.Sprintf("'x', %d", i) }), database.SnapshotConfig{OrderBy: "e + 0"}, inTime, ""},
		"an ENUM by its label":                        {uuid + `, e ENUM('z', 'y', 'x'))`, uuids(func(i int) string { return fmt.Sprintf("'x', %d", i) }), database.SnapshotConfig{OrderBy: "e"}, nil, fault.CodeSnapshotOrder},
		"NULL in the custom order":                    {uuid + `)`, uuids(func(i int) string { return fmt.Sprintf("NULLIF(%d, 2)", i) }), database.SnapshotConfig{OrderBy: "aggregate_id"}, nil, fault.CodeSnapshotOrder},
		"descending":                                  {uuid + `)`, uuids(each), database.SnapshotConfig{OrderBy: "aggregate_id DESC"}, nil, fault.CodeConfig},
		"no such column in the order":                 {uuid + `)`, uuids(each), database.SnapshotConfig{OrderBy: "nothing"}, nil, fault.CodeConfig},
		"a malformed condition":                       {uuid + `)`, uuids(each), database.SnapshotConfig{Aggregate: alone, Where: "id >"}, nil, fault.CodeConfig},
		"a condition with an invalid value":           {uuid + `, created_at DATETIME NOT NULL)`, uuids(at("x")), database.SnapshotConfig{Aggregate: aggregate, Where: "created_at > TIMESTAMP 'yesterday'"}, nil, fault.CodeConfig},
		"a unique key instead of a primary key":       {`(id BIGINT NOT NULL UNIQUE, aggregate_id VARCHAR(40))`, `INSERT INTO outbox VALUES (3, 'x'), (1, 'x'), (2, 'x')`, database.SnapshotConfig{Aggregate: aggregate}, sourcesuite.Numbers(1, 3), ""},
		"an engine without snapshots":                 {`(id BIGINT PRIMARY KEY, aggregate_id VARCHAR(40)) ENGINE = MyISAM`, `INSERT INTO outbox VALUES (3, 'x')`, database.SnapshotConfig{Aggregate: aggregate}, nil, fault.CodeTableUnusable},
	}
	for i, name := range slices.Sorted(maps.Keys(cases)) {
		c, servers := cases[name], flavors
		if c.code != fault.CodeConfig { // otherwise it depends on the server's error
			servers = narrowed(flavors, flavors[i%2])
		}
		for _, server := range servers {
			t.Run(server+"/"+name, func(t *testing.T) {
				t.Parallel()
				d := newDatabase(t, server, `CREATE TABLE outbox `+c.table)
				d.exec(t, c.insert)
				cfg := d.config()
				cfg.Snapshot = c.snapshot
				cfg.URL = withoutTLS(cfg.URL) // handshakes would be most of the test's work
				s := newSource(t, cfg)
				if c.code != fault.CodeTableUnusable { // such a table refuses every start
					closeViewOnCleanup(t, s)
				}
				at, err := sourcesuite.TryBegin(t, s, source.StartSnapshot)
				if c.want == nil {
					if f := fault.As(err); f == nil || f.Code != c.code || f.Exit != fault.ExitConfig || f.Fix.String() == "" {
						t.Errorf("want %s: %v", c.code, err)
					}
					return
				}
				if err != nil {
					t.Fatal(err)
				}
				r := sourcesuite.Read(t, s, at).Until(1)
				// Check the order, then resume after each row as if it ended a chunk.
				got := sourcesuite.IDs(r.Rows)
				for i := range got {
					got[i] = got[i][:1]
				}
				sourcesuite.Same(t, "order", got, c.want)
				r.Close()
				b := sourcesuite.Read(t, s, at).Next()
				for n := 1; n < len(c.want); n++ {
					rest := sourcesuite.IDs(sourcesuite.Read(t, newProcessSource(t, cfg), b.At(n)).Until(len(c.want) - n).Rows)
					for i := range rest {
						rest[i] = rest[i][:1]
					}
					sourcesuite.Same(t, fmt.Sprintf("after %d rows", n), rest, c.want[n:])
				}
			})
		}
	}
}

func TestSnapshotOfEmptyTable(t *testing.T) {
	t.Parallel()
	each(t, narrowed(flavors, "mysql"), func(t *testing.T, server string) {
		sourcesuite.SnapshotOfEmptyTable(t, backend(server, nil))
	})
}
