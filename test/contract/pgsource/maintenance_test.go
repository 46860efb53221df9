package pgsource

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// maintained creates no slot, so it can use a shared server. Its publication is "pub".
func maintained(t *testing.T, service string) sourcesuite.Maintained {
	d := testDB{harness.NewPostgres(t, service), "pub"}
	return sourcesuite.Maintained{Database: d.Postgres, T: t, WriterURL: d.URL("norights"), New: func(url string) database.Database {
		c := d.config()
		c.URL, c.Columns = url, sourcesuite.IDColumn
		return newSource(t, c)
	}}
}

const publishOutbox = "CREATE PUBLICATION pub FOR TABLE outbox WITH (publish = 'insert', publish_via_partition_root = true)"

func TestMaintenance(t *testing.T) {
	t.Parallel()
	sourcesuite.Maintenance(t, func(t *testing.T) sourcesuite.Maintained { return maintained(t, server) })
}

// The planner expects few rows in a table that has grown since it was analyzed, and would sort all of them for each page.
func TestMaintenanceReadsEachRowOnceWithoutStatistics(t *testing.T) {
	t.Parallel()
	for name, key := range map[string]string{"by key": "bigserial", "by creation time": "uuid DEFAULT gen_random_uuid()"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const rows = 20_000
			m := maintained(t, server)
			m.Run("CREATE TABLE outbox (id "+key+" PRIMARY KEY, a varchar(255), b varchar(255), c varchar(255), created_at timestamptz) WITH (autovacuum_enabled = off)",
				"CREATE INDEX ON outbox (created_at)", publishOutbox, "GRANT SELECT ON outbox TO norights",
				"INSERT INTO outbox (created_at) SELECT to_timestamp(n) FROM generate_series(1, "+strconv.Itoa(rows)+") n")
			session, err := m.Maintain(m.WriterURL)
			m.Must(err)
			listed, _ := m.Scan(session.Tables()[0], database.CandidateQuery{OlderThan: time.Hour, StopAtYoung: true, Limit: 1000})
			// The index finds the first few rows, which takes the server hardly any more reads.
			oldest, _ := m.Scan(session.Tables()[0], database.CandidateQuery{OlderThan: time.Since(time.Unix(10, 0)), Limit: 500})
			session.Close()
			var read int
			harness.Eventually(t, "the session has reported its statistics", func() bool {
				m.Must(m.SQL().QueryRowContext(t.Context(), "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'outbox'").Scan(&read))
				return read >= rows
			})
			if len(listed) != rows || len(oldest) < 10 || read > rows*3/2 {
				t.Errorf("the server read %d rows to list %d of %d, and then the oldest %d", read, len(listed), rows, len(oldest))
			}
		})
	}
}

// Each partition has ten ids. Those that end in 0 were in the partition before it was attached.
func TestMaintenanceDoubtsRowsFromBeforeAttach(t *testing.T) {
	t.Parallel()
	m := maintained(t, server)
	create := func(n string) string { return "CREATE TABLE p" + n + " (LIKE outbox)" }
	bounds := func(n string) string { return " FOR VALUES FROM (" + n + "0) TO (" + n + "9)" }
	attach := func(n string) string { return "ALTER TABLE outbox ATTACH PARTITION p" + n + bounds(n) }
	fill := func(n string) string { return "INSERT INTO p" + n + " VALUES (" + n + "0)" }
	m.Run("CREATE TABLE outbox (id bigint PRIMARY KEY, n int) PARTITION BY RANGE (id)",
		create("1"), fill("1"), attach("1"), // before the connector started
		publishOutbox,
		"CREATE TABLE p2 PARTITION OF outbox"+bounds("2")+"; INSERT INTO outbox VALUES (22)",
		create("3")+"; "+attach("3"), // as pg_partman does
		create("4"), attach("4"),
		create("5"), fill("5"), attach("5"),
		create("6"), fill("6"), attach("6"),
		"CREATE TABLE p7 PARTITION OF outbox"+bounds("7"), "ALTER TABLE outbox DETACH PARTITION p7", fill("7"), attach("7"),
		create("8")+" PARTITION BY HASH (id); CREATE TABLE p8a PARTITION OF p8 FOR VALUES WITH (MODULUS 1, REMAINDER 0); "+fill("8")+"; "+attach("8"),
		"CREATE UNLOGGED TABLE p9 PARTITION OF outbox"+bounds("9"),
		"INSERT INTO outbox SELECT generate_series(11, 91, 10)",
		"UPDATE outbox SET n = 1 WHERE id < 40 OR id IN (60, 70)")
	m.SQL().SetMaxIdleConns(0) // a session reports its statistics when it ends
	m.ExpectRows(m.OpenGranted(), database.CandidateQuery{},
		"10 11 21 22 31 41 50:attached 51 60:attached 61:attached 70:attached 71:attached 80:attached 81 91:unlogged")

	// Statistics that were reset do not show that a partition was never updated.
	m.Run("SELECT pg_stat_reset()")
	m.ExpectRows(m.Open(), database.CandidateQuery{Partition: "public.p6"}, "60:attached 61:attached")
}

// Each partition has ten ids. Those that end in 0 were in the partition before it was attached.
func TestMarkingNotesPartitionsWithoutEarlierRows(t *testing.T) {
	t.Parallel()
	m := maintained(t, server)
	m.SQL().SetMaxIdleConns(0) // a session reports its statistics when it ends
	create := func(n string) string { return "CREATE TABLE p" + n + " (LIKE outbox)" }
	fill := func(n string) string { return "INSERT INTO p" + n + " VALUES (" + n + "0)" }
	attach := func(n string) string {
		return "ALTER TABLE outbox ATTACH PARTITION p" + n + " FOR VALUES FROM (" + n + "0) TO (" + n + "9)"
	}
	m.Run("CREATE TABLE outbox (id bigint PRIMARY KEY, done int) PARTITION BY RANGE (id)", publishOutbox, "GRANT SELECT, UPDATE ON outbox TO norights",
		create("1"), attach("1"),
		create("2"), attach("2"), "INSERT INTO outbox VALUES (22)",
		create("3"), fill("3"), attach("3"),
		create("4"), fill("4"), attach("4"), "UPDATE outbox SET done = 1 WHERE id = 40",
		create("5"), attach("5"))
	var note string
	open := func() database.MaintainedTable {
		session, err := m.Maintain(m.WriterURL)
		m.Must(err)
		session.(database.AttachNoteUser).UseAttachNote(
			func(context.Context) (string, error) { return note, nil },
			func(_ context.Context, text string) error { note = text; return nil })
		return session.Tables()[0]
	}
	marker, err := open().Marker(t.Context(), "done = 1", nil)
	m.Must(err)
	_, err = marker.Mark(t.Context(), [][]byte{[]byte("22")}, acceptAll)
	m.Must(err)

	m.Run("ALTER TABLE outbox DETACH PARTITION p5", fill("5"), attach("5"),
		"INSERT INTO outbox SELECT generate_series(11, 51, 10)", "UPDATE outbox SET done = 1")
	m.ExpectRows(open(), database.CandidateQuery{}, "11 21 22 30:attached 31:attached 40:attached 41:attached 50:attached 51:attached")
}

func TestMaintenanceDatesAttachByCommitTimestamp(t *testing.T) {
	t.Parallel()
	m := maintained(t, "postgres-timestamps")
	m.Run("CREATE TABLE outbox (id bigint, created_at timestamptz DEFAULT now(), n int) PARTITION BY RANGE (id)", publishOutbox,
		"CREATE TABLE p (LIKE outbox INCLUDING ALL)", "INSERT INTO p VALUES (1)", "ALTER TABLE outbox ATTACH PARTITION p DEFAULT",
		"INSERT INTO outbox VALUES (2)", "UPDATE outbox SET n = 1")
	m.SQL().SetMaxIdleConns(0)
	m.ExpectRows(m.OpenGranted(), database.CandidateQuery{}, "1:attached 2")
}

func TestMaintenanceDoubtsFilteredRows(t *testing.T) {
	t.Parallel()
	if !atLeast(t, "15") {
		t.Skip("row filters need PostgreSQL 15")
	}
	m := maintained(t, server)
	m.Run("CREATE TABLE outbox (id bigint PRIMARY KEY, status text, done_at timestamptz)", "CREATE TABLE child () INHERITS (outbox)",
		"CREATE PUBLICATION pub FOR TABLE ONLY outbox WHERE (status = 'ready') WITH (publish = 'insert')",
		"INSERT INTO outbox VALUES (1, 'ready'), (2, 'draft'), (3, NULL)", "INSERT INTO child VALUES (4, 'ready')")
	m.SQL().SetMaxIdleConns(0)
	table := m.OpenGranted()
	m.ExpectRows(table, database.CandidateQuery{}, "1 2:row_filter 3:row_filter")
	_, err := table.Marker(t.Context(), "status = 'sent'", nil)
	m.Refused(err, fault.CodeConfig, "row filter")

	// Row 2 now passes the filter, and was never published.
	m.Run("UPDATE outbox SET status = 'ready' WHERE id = 2")
	m.ExpectRows(m.Open(), database.CandidateQuery{}, "1:row_filter 2:row_filter 3:row_filter")
	m.Run("ALTER PUBLICATION pub SET TABLE ONLY outbox WHERE (id > 1)")
	m.ExpectRows(m.Open(), database.CandidateQuery{}, "1:row_filter 2 3")
}

func TestMaintenanceOfTableWithoutKey(t *testing.T) {
	t.Parallel()
	m := maintained(t, server)
	m.Run("CREATE TABLE outbox (id bigint, done_at timestamp)", "CREATE INDEX ON outbox (id)", "CREATE PUBLICATION other FOR TABLE outbox",
		"INSERT INTO outbox VALUES (1), (2), (3)", "GRANT UPDATE ON outbox TO norights",
		"ALTER DATABASE "+m.Database.(*harness.Postgres).Name+" SET timezone = 'Asia/Tokyo'")
	table := m.OpenGranted()
	_, err := table.Deleter(t.Context(), "")
	m.Refused(err, fault.CodeTableUnusable, "replica identity")
	_, err = table.Marker(t.Context(), "done_at = now()", nil)
	m.Refused(err, fault.CodeTableUnusable, "replica identity")
	steps := fault.As(err).Fix
	m.Run(steps[len(steps)-1].Commands...)

	// Rewriting the table gives row 2 the location of row 1, and they have the same xmin.
	d, err := table.Deleter(t.Context(), "")
	m.Must(err)
	first := m.ExpectRows(table, database.CandidateQuery{}, "1 2 3")[:1]
	m.Run("DELETE FROM outbox WHERE id = 1", "VACUUM FULL outbox")
	m.Delete(d, first, 0)

	marker, err := table.Marker(t.Context(), "done_at = now()", nil)
	m.Must(err)
	_, err = marker.Mark(t.Context(), [][]byte{[]byte("2")}, acceptAll)
	m.Must(err)
	m.Expect("SELECT round(extract(epoch FROM done_at - (now() AT TIME ZONE 'UTC')) / 3600) FROM outbox WHERE id = 2", "9")
}

func TestMaintenanceNamesItsOwnURL(t *testing.T) {
	t.Parallel()
	m := maintained(t, server)
	_, err := m.Maintain(strings.Replace(m.WriterURL, "/test_", "/absent_", 1))
	if fix := m.Refused(err, fault.CodeConfig, "does not exist"); !strings.Contains(fix, "OUTBOXD_MAINTENANCE_URL") {
		t.Errorf("the fix is %q", fix)
	}
}

func acceptAll([]byte, *source.Row) bool { return true }
