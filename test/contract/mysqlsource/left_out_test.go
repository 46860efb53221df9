package mysqlsource

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// reportingConfig returns a configuration with which the source can describe rows.
func (d testDB) reportingConfig() mysql.Config {
	config := d.config()
	config.Columns = sourcesuite.EventColumns
	return config
}

// leftOut requires exactly one start, of the given table, and returns its rows.
func (d testDB) leftOut(t *testing.T, s *mysql.Source, table string) source.RowSet {
	t.Helper()
	starts := s.TakeStarts()
	if len(starts) != 1 || starts[0].Table != d.name+"."+table || starts[0].Unknown {
		t.Fatalf("starts: %+v", starts)
	}
	return starts[0].LeftOut
}

// members returns the ids from 1 to n that may be in the set.
func members(set source.RowSet, n int) []string {
	return slices.DeleteFunc(sourcesuite.Numbers(1, n), func(id string) bool { return set.Contains([]byte(id), time.Time{}) == source.NotMember })
}

func TestStartReports(t *testing.T) {
	t.Parallel()
	each(t, narrowed(allServers, "mysql-nogtid", "mariadb"), func(t *testing.T, server string) { sourcesuite.StartReports(t, backend(server, nil)) })
}

func TestStartReportsManyRows(t *testing.T) {
	t.Parallel()
	eachExclusive(t, narrowed(flavors, "mariadb"), func(t *testing.T, server string) { sourcesuite.StartReportsManyRows(t, backend(server, nil)) })
}

func TestResumedSnapshotReports(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) { sourcesuite.ResumedSnapshotReports(t, backend(server, nil)) })
}

// Under load, each row is either left out or in the stream.
func TestStartNowReportsExactlyTheEarlierRows(t *testing.T) {
	t.Parallel()
	eachExclusive(t, positionKinds, func(t *testing.T, server string) {
		d := newSequencedDatabase(t, server)
		app := d.startApplication(t, 4)
		app.waitCommits(t, 30)
		s := newSource(t, d.reportingConfig())
		at := sourcesuite.Begin(t, s, source.StartNow)
		app.waitCommits(t, app.committed.Load()+10)
		app.end(t)
		set := d.leftOut(t, s, "outbox")
		unread, err := sourcesuite.Unread(t, s, at)
		if err != nil {
			t.Fatal(err)
		}
		later := sourcesuite.IDs(unread)
		for _, row := range d.session(t).table(t, "SELECT id FROM outbox") {
			if in := set.Contains([]byte(*row[0]), time.Time{}); in == source.MaybeMember || (in == source.Member) == slices.Contains(later, *row[0]) {
				t.Fatalf("row %s has membership %d, and the stream has %v", *row[0], in, later)
			}
		}
	})
}

// An open transaction delays nothing, with or without a key.
func TestStartNowDoesNotWaitForWriters(t *testing.T) {
	t.Parallel()
	each(t, narrowed(allServers, positionKinds...), func(t *testing.T, server string) {
		for _, key := range []string{"", " PRIMARY KEY"} {
			d := newDatabase(t, server, "CREATE TABLE outbox (id INT"+key+")")
			d.exec(t, "INSERT INTO outbox VALUES (1), (3)")
			w := d.session(t, "BEGIN", "INSERT INTO outbox VALUES (2)")
			s := newSource(t, d.reportingConfig())
			at := sourcesuite.Begin(t, s, source.StartNow)
			current, err := s.CurrentRows(t.Context())
			w.exec(t, "COMMIT")
			if err != nil {
				t.Fatal(err)
			}
			equal(t, members(current[d.name+".outbox"], 4), "1", "2", "3")
			want := []string{"1", "3"}
			if server == "mysql-nogtid" && key == "" { // the open transaction might have been logged already
				want = []string{"1", "2", "3"}
			}
			equal(t, members(d.leftOut(t, s, "outbox"), 4), want...)
			expectIDs(t, s, at, "2")
		}
	})
}

func TestAddedTableReportsStart(t *testing.T) {
	t.Parallel()
	each(t, narrowed(flavors, "mariadb"), func(t *testing.T, server string) {
		d := newDatabase(t, server, "CREATE TABLE outbox (id INT PRIMARY KEY, created_at DATETIME(6))")
		d.exec(t, "CREATE TABLE more LIKE outbox")
		config := d.reportingConfig()
		s := newSource(t, config)
		at := begin(t, s)
		equal(t, members(d.leftOut(t, s, "outbox"), 3))

		d.exec(t, "INSERT INTO more VALUES (1, '2026-01-02 03:04:05.678'), (2, '2026-01-01')")
		config.Tables, config.New = append(config.Tables, source.TableName{Name: "more"}), harness.DatedNow
		s = newProcessSource(t, config)
		r := sourcesuite.Read(t, s, at)
		for r.Position == at || sourcesuite.AddedPosition(r.Position) == "" {
			b, err := r.Stream.Next(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			r.Position = cmp.Or(b.Position, r.Position)
		}
		r.Close()
		set := d.leftOut(t, s, "more")
		if equal(t, members(set, 3), "1", "2"); !set.MaxCreated.Equal(time.Date(2026, 1, 2, 3, 4, 5, 678e6, time.UTC)) {
			t.Errorf("the latest row was created at %s", set.MaxCreated)
		}
	})
}

// A filter's rows are published and all others are left out, even if the filter depends on the time.
func TestFilteredSnapshotReportsTheRest(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, "CREATE TABLE outbox (id INT PRIMARY KEY, expires DATETIME(6))")
		d.exec(t, "INSERT INTO outbox VALUES (1, NULL), (2, UTC_TIMESTAMP(6) + INTERVAL 3 SECOND), (3, '2020-01-01'), (4, '2999-01-01')")
		config := d.reportingConfig()
		config.Snapshot.Where = "expires > NOW(6) -- a comment"
		s := newSource(t, config)
		at := beginSnapshot(t, s)
		omitted := members(d.leftOut(t, s, "outbox"), 5)
		w := d.session(t)
		harness.Eventually(t, "row 2 expires", func() bool { return w.value(t, "SELECT expires < UTC_TIMESTAMP(6) FROM outbox WHERE id = 2") == "1" })
		published := sourcesuite.IDs(sourcesuite.Read(t, newProcessSource(t, config), at).Until(1).Rows)
		equal(t, slices.Sorted(slices.Values(append(published, omitted...))), "1", "2", "3", "4")
	})
}

// A table that cannot be read in time delays the start by the time limits only.
func TestStartNowWithLockedTable(t *testing.T) {
	t.Parallel()
	eachImmediately(t, flavors, func(t *testing.T, server string) {
		d := newKeyedDatabase(t, server, 1)
		s := newSource(t, d.reportingConfig())
		sourcesuite.Acquire(t, s)
		defer d.session(t, "LOCK TABLES outbox WRITE").exec(t, "UNLOCK TABLES")
		if _, err := s.Begin(t.Context(), database.First{Mode: source.StartNow}); err != nil {
			t.Fatal(err)
		}
		if set := d.leftOut(t, s, "outbox"); !set.Unbounded() {
			t.Errorf("left out: %+v", set)
		}
	})
}

const partitionedTable = `CREATE TABLE outbox (id INT PRIMARY KEY, published_at DATETIME NULL) PARTITION BY RANGE (id)
	(PARTITION p0 VALUES LESS THAN (10), PARTITION p1 VALUES LESS THAN (20), PARTITION p2 VALUES LESS THAN (30), PARTITION p3 VALUES LESS THAN MAXVALUE)`

// What purging and marking write neither stops a stream nor makes it warn, whether it is current or reads it later.
func TestMaintenanceDoesNotDisturbStream(t *testing.T) {
	t.Parallel()
	each(t, narrowed(allServers, withoutMetadata...), func(t *testing.T, server string) {
		d := newDatabase(t, server, partitionedTable)
		config := d.reportingConfig()
		config.OnUpdate = source.UpdateIgnore
		core, logs := observer.New(zap.WarnLevel)
		s, err := mysql.New(config, zap.New(core))
		if err != nil {
			t.Fatal(err)
		}
		at := begin(t, s)
		live := sourcesuite.Read(t, s, at)
		for i, statements := range [][]string{
			{"UPDATE outbox SET published_at = NOW()"},
			{"CREATE TABLE outbox_archive LIKE outbox", "INSERT INTO outbox_archive SELECT * FROM outbox", "DELETE FROM outbox"},
			{"DO SLEEP(1.1)", "ALTER TABLE outbox DROP PARTITION p0"},
			{"ALTER TABLE outbox DROP PARTITION p1, p2", "UPDATE outbox SET published_at = NOW()"},
		} {
			d.exec(t, fmt.Sprintf("INSERT INTO outbox (id) VALUES (%d)", 10*i+1))
			live.Until(i + 1)
			for _, statement := range statements {
				d.exec(t, statement)
			}
		}
		d.exec(t, "INSERT INTO outbox (id) VALUES (41)")
		want := []string{"1", "11", "21", "31", "41"}
		equal(t, sourcesuite.IDs(live.Until(5).Rows), want...)
		live.Close()
		expectIDs(t, s, at, want...)
		sourcesuite.RequireUnread(t, s, at, want...)
		for _, entry := range logs.All() {
			if strings.Contains(fmt.Sprint(entry.ContextMap()), d.name) { // the server is shared
				t.Errorf("%s: %v", entry.Message, entry.ContextMap())
			}
		}
	})
}

// Rows that reach the table without row events are never published, so they must not count as delivered.
func TestUnloggedRowsAreReported(t *testing.T) {
	t.Parallel()
	each(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, partitionedTable)
		d.exec(t, "CREATE TABLE other (id INT PRIMARY KEY, published_at DATETIME NULL)")
		d.exec(t, "CREATE TABLE ghost LIKE outbox")
		s := newSource(t, d.reportingConfig())
		at := begin(t, s)
		d.leftOut(t, s, "outbox")
		want := []database.TableStart{{Table: d.name + ".outbox", Unknown: true, Supplement: true}}
		for i, statements := range [][]string{
			{"INSERT INTO other (id) VALUES (1)", "ALTER TABLE outbox EXCHANGE PARTITION p0 WITH TABLE other"},
			{"INSERT INTO ghost (id) VALUES (2)", "RENAME TABLE outbox TO old, ghost TO outbox"},
			{"DROP TABLE outbox", "ALTER TABLE old RENAME TO outbox"},
		} {
			for _, statement := range statements {
				d.exec(t, statement)
			}
			id := fmt.Sprint(11 + i)
			d.exec(t, "INSERT INTO outbox (id) VALUES ("+id+")")
			sourcesuite.RequireUnread(t, s, at, id)
			if got := s.TakeStarts(); !reflect.DeepEqual(got, want) {
				t.Errorf("after scanning %q: %+v", statements, got)
			}
			at = expectIDs(t, s, at, id)
			if got := s.TakeStarts(); !reflect.DeepEqual(got, want) {
				t.Errorf("after streaming %q: %+v", statements, got)
			}
		}
	})
}
