package sourcesuite

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// Maintenance runs the scenarios that every database.Maintainer must pass. They are written with the helpers of
// Maintained; m.Pick(a, b) is a on Postgres and b on MySQL, where "DO 0" stands for no statement.
func Maintenance(t *testing.T, create func(*testing.T) Maintained) {
	for name, scenario := range map[string]func(Maintained){
		"paging":       pagesThroughOldRows,
		"selection":    sendsOnlySelectedRows,
		"unix times":   selectsUnixTimesInEveryUnit,
		"undated":      countsUndatedRows,
		"delete":       deletesExactlyTheListedRows,
		"archive":      archivesAtomically,
		"mark":         marksOnce,
		"mark listed":  marksListedRowsOnlyAsTheyWere,
		"assignments":  validatesAssignments,
		"partitions":   dropsOnlyProvenPartitions,
		"open inserts": passesUncommittedInserts,
		"open reader":  GivesWayToAnOpenReader,
		"identity": func(m Maintained) {
			other := create(m.T)
			for _, db := range []Maintained{m, other} {
				db.Run("CREATE TABLE outbox (id bigint PRIMARY KEY)")
			}
			_, err := m.Maintain(other.URL("cdc"))
			m.Refused(err, fault.CodeConfig, "another server or database")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			scenario(create(t))
		})
	}
}

func (m Maintained) timeType() string { return m.Pick("timestamptz", "datetime(3)") }

func pagesThroughOldRows(m Maintained) {
	// 2,400 old rows, a NULL time, a young row, and an old row after it. Multiplying by a prime shuffles the names.
	var values []string
	for i := range 2400 {
		values = append(values, fmt.Sprintf("(%d, 'k%d', %s)", i, i*7919%2400, daysAgo(20-i/1200)))
	}
	values = append(values,
		"(2400, 'null', NULL)",
		"(2401, 'young', "+daysAgo(1)+")",
		"(2402, 'late', "+daysAgo(10)+")")

	for _, c := range []struct {
		key, index string
		quick      int // the rows of a scan that stops at the first young row
		resumable  bool
	}{
		{key: "id", quick: 2400, resumable: true},
		{key: "created_at, id", quick: 2401, resumable: true},
		{key: "name", index: "created_at", quick: 2401, resumable: true},
		{key: "name", quick: 2401, resumable: false},
	} {
		inserted := strings.Join(values, ", ")
		if strings.Contains(c.key, "created_at") { // a primary key cannot be NULL
			inserted = strings.Replace(inserted, "NULL", daysAgo(0), 1)
		}
		m.Run("DROP TABLE IF EXISTS outbox",
			"CREATE TABLE outbox (id bigint, name varchar(20), created_at "+m.timeType()+", PRIMARY KEY ("+c.key+"))",
			"INSERT INTO outbox VALUES "+inserted)
		if c.index != "" {
			m.Run("CREATE INDEX by_age ON outbox (" + c.index + ")")
		}
		table := m.OpenGranted()
		label := fmt.Sprintf("%+v: ", c)
		require.Equal(m.T, label+"an index is suggested", table.MissingAgeIndex() != "", !c.resumable)

		all, _ := m.Scan(table, database.CandidateQuery{})
		old, _ := m.Scan(table, database.CandidateQuery{OlderThan: 7 * day})
		q := database.CandidateQuery{OlderThan: 7 * day, StopAtYoung: true}
		quick, last := m.Scan(table, q)
		distinct := map[string]bool{}
		for _, r := range quick {
			distinct[string(r.ID)] = true
		}
		require.Equal(m.T, label+"all rows", len(all), 2403)
		require.Equal(m.T, label+"old rows", len(old), 2401)
		require.Equal(m.T, label+"rows before a young one", len(quick), c.quick)
		require.Equal(m.T, label+"distinct rows before a young one", len(distinct), c.quick)
		require.Equal(m.T, label+"resumable", last.Resumable, c.resumable)
		if got := old[0].Created.Format("'2006-01-02'"); got != daysAgo(20) {
			m.T.Errorf("%+v: created %s, want %s", c, got, daysAgo(20))
		}

		// Once the young row is old, a resumed scan finds it, and the late row unless the first scan did.
		q.After = last.Next
		if c.resumable {
			m.Run("UPDATE outbox SET created_at = " + daysAgo(9) + " WHERE id = 2401")
			m.ExpectRows(m.Open(), q, map[int]string{2400: "2401 2402", 2401: "2401"}[c.quick])
		}
	}

	m.Run("ALTER TABLE outbox DROP COLUMN created_at")
	_, err := m.Open().Candidates(m.T.Context(), database.CandidateQuery{OlderThan: day, Limit: 1})
	m.Refused(err, fault.CodeTableUnusable, "no creation time column")
}

func deletesExactlyTheListedRows(m Maintained) {
	m.Run("CREATE TABLE outbox (seq bigint, part varchar(9), id varchar(9), created_at "+m.timeType()+
		", PRIMARY KEY (seq, part))",
		fmt.Sprintf("INSERT INTO outbox VALUES (10, 'x''y', 'same', %s), (20, 'x', 'same', %s), (30, 'x', 'locked', %[1]s), (40, 'x', 'reused', %[1]s)", daysAgo(9), daysAgo(0)))
	table := m.Open()
	_, err := table.Deleter(m.T.Context(), "")
	m.Apply(m.Refused(err, fault.CodeGrantMissing, "purge"))
	d, err := table.Deleter(m.T.Context(), "")
	m.Must(err)
	rows := m.ExpectRows(table, database.CandidateQuery{OlderThan: 7 * day, Limit: 2}, "locked reused same")

	// Rows 10, 30 and 40 are listed. Then another event takes the key of 40, and 30 is locked, so only 10 is deleted.
	m.Run("DELETE FROM outbox WHERE seq = 40", "INSERT INTO outbox VALUES (40, 'x', 'new', "+daysAgo(9)+")")
	tx := m.Hold("SELECT 1 FROM outbox WHERE seq = 30 AND part = 'x' FOR UPDATE",
		"INSERT INTO outbox VALUES (11, 'x', 'open', NULL)")
	m.Delete(d, rows, 1)
	m.Must(tx.Commit())
	m.Expect("SELECT seq FROM outbox ORDER BY 1", "11 20 30 40")

	tx = m.Hold(m.Pick("LOCK TABLE outbox", "LOCK TABLES outbox WRITE"))
	if _, err := d.Delete(m.T.Context(), rows); !errors.Is(err, database.ErrLockTimeout) {
		m.T.Errorf("got %v, want a lock timeout", err)
	}
	_, err = tx.Exec(m.Pick("SELECT", "UNLOCK TABLES"))
	m.Must(errors.Join(err, tx.Rollback()))
	m.Delete(d, rows, 1)
	m.Expect("SELECT seq FROM outbox ORDER BY 1", "11 20 40")
}

// passesUncommittedInserts marks and deletes rows beside an open transaction. To the server, a scan of a small table
// seems cheaper than lookups, but it would wait for that transaction.
func passesUncommittedInserts(m Maintained) {
	for i, definition := range []string{
		"(id bigint, n int, done int, PRIMARY KEY (id))",
		"(id varchar(9), n int, done int, PRIMARY KEY (id))",
		"(id bigint, n int, done int, PRIMARY KEY (id, n))" + m.Pick("", " PARTITION BY HASH (n) PARTITIONS 2"),
		"(id bigint, n int, done int, PRIMARY KEY (n)" + m.Pick("); CREATE INDEX ON outbox (id)", ", KEY (id))"),
	} {
		m.Run("DROP TABLE IF EXISTS outbox, copy",
			"CREATE TABLE outbox "+definition,
			"CREATE TABLE copy (id text, n int, done int)")
		table := m.OpenGranted()
		grantUpdate := strings.Replace(table.Grants()[0], "DELETE", "UPDATE", 1)
		grantArchive := strings.NewReplacer("SELECT, DELETE", "INSERT", "outbox", "copy").Replace(table.Grants()[0])
		m.Run(grantUpdate, grantArchive)
		marker, err := table.Marker(m.T.Context(), "done = 1", nil)
		m.Must(err)
		d, err := table.Deleter(m.T.Context(), "copy")
		m.Must(err)

		for _, count := range []int{1, 3, 40, 1500} {
			var values []string
			var ids [][]byte
			for id := 2; id <= 2*count; id += 2 {
				values = append(values, fmt.Sprintf("(%d, %[1]d, 0)", id))
				ids = append(ids, fmt.Append(nil, id))
			}
			m.Run("INSERT INTO outbox VALUES " + strings.Join(values, ", "))
			tx := m.Hold("INSERT INTO outbox VALUES (1, 1, 0), (3, 3, 0), (9999, 9999, 0)")
			result, err := marker.Mark(m.T.Context(), ids, acceptAll)
			if err != nil {
				m.T.Fatalf("table %d: mark %d rows: %v", i, count, err)
			}
			require.Equal(m.T, fmt.Sprintf("table %d: marked rows", i), result.Marked, count)
			rows, _ := m.Scan(table, database.CandidateQuery{})
			m.Delete(d, rows, count)
			m.Must(tx.Rollback())
		}
	}
}

func archivesAtomically(m Maintained) {
	m.Run("CREATE TABLE outbox (id bigint PRIMARY KEY, payload text, created_at "+m.timeType()+")",
		"INSERT INTO outbox VALUES (1, 'a', NULL), (2, 'b', NULL)")
	table := m.OpenGranted()
	refusal := func(name string) error {
		_, err := table.Deleter(m.T.Context(), name)
		return err
	}
	m.Refused(refusal("outbox"), fault.CodeTableUnusable, "is an outbox table")
	m.Refused(refusal("a; b"), fault.CodeTableUnusable, "not a valid name")
	m.Apply(m.Refused(refusal("copy"), fault.CodeTableUnusable, "does not exist"))
	m.Must(refusal("copy"))
	m.Run(m.Pick("ALTER TABLE copy SET UNLOGGED", "ALTER TABLE copy ENGINE = MyISAM"))
	m.Refused(refusal("copy"), fault.CodeTableUnusable, m.Pick("logged", "MyISAM"))

	// This archive already has id 2, so it rejects the batch, and neither table may change.
	m.Run("CREATE TABLE old_rows (note text, created_at date, id bigint PRIMARY KEY)",
		"INSERT INTO old_rows (id) VALUES (2)")
	if err := refusal("old_rows"); strings.Contains(err.Error(), "no privilege") { // MySQL hides the table
		m.Apply(fault.As(err).Fix.String())
	}
	m.Apply(m.Refused(refusal("old_rows"), fault.CodeTableUnusable, "lacks columns"))
	if err := refusal("old_rows"); err != nil {
		m.Apply(m.Refused(err, fault.CodeGrantMissing, "outbox"))
	}
	d, err := table.Deleter(m.T.Context(), "old_rows")
	m.Must(err)
	rows := m.ExpectRows(table, database.CandidateQuery{}, "1 2")
	_, err = d.Delete(m.T.Context(), rows)
	m.Refused(err, fault.CodeTableUnusable, "rejects a row")
	m.Expect("SELECT id FROM outbox ORDER BY 1", "1 2")
	m.Expect("SELECT id FROM old_rows", "2")

	m.Run("DELETE FROM old_rows")
	m.Delete(d, rows, 2)
	m.Expect("SELECT concat(id, payload) FROM old_rows ORDER BY id", "1a 2b")
	m.Expect("SELECT id FROM outbox", "")
}

func marksOnce(m Maintained) {
	for _, c := range []struct {
		idType  string
		literal func(id string) string
	}{
		{"varchar(9)", func(id string) string {
			return "'" + strings.NewReplacer("'", "''", `\`, m.Pick(`\`, `\\`)).Replace(id) + "'"
		}},
		{m.Pick("bytea", "varbinary(9)"), func(id string) string {
			return fmt.Sprintf(m.Pick(`'\x%x'`, "x'%x'"), id)
		}},
	} {
		const odd = `'"\,{` // an id that needs quoting
		row := func(id, status string) string {
			return fmt.Sprintf("INSERT INTO outbox (id, status) VALUES (%s, '%s')", c.literal(id), status)
		}
		m.Run("DROP TABLE IF EXISTS outbox",
			"CREATE TABLE outbox (id "+c.idType+" PRIMARY KEY, status varchar(20) NOT NULL, done_at "+m.timeType()+", n int DEFAULT 0)",
			row(odd, "pending"), row("locked", "failed"), row("other", "pending"))
		table := m.Open()
		const assignment = "STATUS = 'a, (b''', done_at = now(), n = coalesce(n, 0) + 1"
		marker, err := table.Marker(m.T.Context(), assignment, nil)
		if err != nil || c.idType == "varchar(9)" { // MySQL keeps the privileges of a dropped table
			m.Apply(m.Refused(err, fault.CodeGrantMissing, "mark"))
			marker, err = table.Marker(m.T.Context(), assignment, nil)
		}
		m.Must(err)

		mark := func(want string) {
			m.T.Helper()
			r, err := marker.Mark(m.T.Context(), [][]byte{[]byte(odd), []byte("locked"), []byte("open")}, acceptAll)
			if err != nil {
				m.T.Fatalf("%s: mark: %v", c.idType, err)
			}
			got := fmt.Sprintf("%d %s %s", r.Marked, r.Locked, r.Missing)
			require.Equal(m.T, c.idType+": marked, locked and missing", got, want)
		}
		tx := m.Hold("SELECT 1 FROM outbox WHERE id = "+c.literal("locked")+" FOR UPDATE", row("open", "pending"))
		mark("1 [locked] [open]")
		m.ExpectRows(table, database.CandidateQuery{Unmarked: marker}, "locked other")
		m.Must(tx.Commit())
		mark("2 [] []")
		mark("0 [] []")
		m.ExpectRows(table, database.CandidateQuery{Unmarked: marker}, "other")
		m.Expect("SELECT concat(status, n) FROM outbox WHERE done_at IS NOT NULL", "a, (b'1 a, (b'1 a, (b'1")
	}
}

// A source may pass over a changed row without asking, or read it again and have it refused.
func marksListedRowsOnlyAsTheyWere(m Maintained) {
	m.Run("CREATE TABLE outbox (id bigint PRIMARY KEY, payload text, done int)",
		"INSERT INTO outbox (id, payload) VALUES (1, 'read'), (2, 'read'), (3, 'read'), (4, 'read'), (5, 'read')")
	table := m.OpenGranted()
	m.Run(strings.Replace(table.Grants()[0], "DELETE", "UPDATE", 1))
	marker, err := table.Marker(m.T.Context(), "done = 1", []string{"payload"})
	m.Must(err)
	rows := m.ExpectRows(table, database.CandidateQuery{Unmarked: marker}, "1 2 3 4 5")
	isAsRead := func(_ []byte, row *source.Row) bool {
		return string(row.Values[row.Table.Column("payload")].Data) == "read"
	}

	m.Run("UPDATE outbox SET payload = 'updated' WHERE id = 2", "DELETE FROM outbox WHERE id IN (3, 4)",
		"INSERT INTO outbox (id, payload) VALUES (3, 'new')")
	tx := m.Hold("SELECT 1 FROM outbox WHERE id = 5 FOR UPDATE")
	r, err := marker.MarkListed(m.T.Context(), rows, isAsRead)
	m.Must(errors.Join(err, tx.Rollback()))
	require.Equal(m.T, "marked, locked and missing", fmt.Sprintf("%d %s %s", r.Marked, r.Locked, r.Missing), m.Pick("1 [2 3 5] [4]", "1 [5] [4]"))
	m.Expect("SELECT id FROM outbox WHERE done = 1", "1")

	// After TRUNCATE, a new row has the id and the location of the first.
	m.Run("TRUNCATE outbox", "INSERT INTO outbox (id, payload) VALUES (1, 'new')")
	_, err = marker.MarkListed(m.T.Context(), rows, isAsRead)
	m.Must(err)
	m.Expect("SELECT id FROM outbox WHERE done = 1", "")
}

func validatesAssignments(m Maintained) {
	m.Run("CREATE TABLE outbox (seq bigint, shard int, id bigint, payload text, created_at " + m.timeType() + ", done_at TIMESTAMP(0) NULL DEFAULT NULL, seen_at " + m.timeType() + " NOT NULL, PRIMARY KEY (seq, shard)) PARTITION BY HASH (shard)")
	m.Run(m.Pick("CREATE TABLE p PARTITION OF outbox FOR VALUES WITH (MODULUS 1, REMAINDER 0)", "DO 0"))
	refusal := func(assignment string) error {
		_, err := m.Open().Marker(m.T.Context(), assignment, []string{"payload"})
		return err
	}
	for assignment, want := range map[string]string{
		"payload = ''":               "record",
		"id = 1":                     "record",
		"seq = 1":                    "key",
		"shard = 1":                  "partition column",
		"created_at = now()":         "creation time",
		"absent = 1":                 "does not have",
		"seen_at = now()":            "does not distinguish",
		"done_at = now() WHERE true": "WHERE",
	} {
		m.Refused(refusal(assignment), fault.CodeConfig, want)
	}
	m.Apply(m.Refused(refusal("done_at = now()"), fault.CodeTableUnusable, "no index"))
	m.Apply(m.Refused(refusal("done_at = now()"), fault.CodeGrantMissing, "mark"))
	m.Must(refusal("done_at = now()"))
	m.Refused(refusal("done_at = now(1, 2"), fault.CodeConfig, "parentheses")
	m.Refused(refusal("done_at = abs(1, 2)"), fault.CodeConfig, "cannot be applied")
}

func acceptAll([]byte, *source.Row) bool { return true }
