package sourcesuite

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/load"
)

// numbers returns a FROM item whose column n has the numbers from 0 to count-1. count must be a multiple of 100.
func numbers(count int) string {
	upTo := func(end int) string {
		selects := make([]string, end)
		for i := range selects {
			selects[i] = fmt.Sprintf("SELECT %d AS n", i)
		}
		return "(" + strings.Join(selects, " UNION ALL ") + ")"
	}
	return fmt.Sprintf("(SELECT a.n * 100 + b.n AS n FROM %s a, %s b) numbers", upTo(count/100), upTo(100))
}

// The table has more rows than one page examines. Its first three rows are old and unmarked, and so is its last.
func sendsOnlySelectedRows(m Maintained) {
	const rows, selected = 12_000, "n < 3 OR n = 11999"
	server, err := url.Parse(m.WriterURL)
	m.Must(err)
	proxy, err := faultproxy.New(server.Host)
	m.Must(err)
	defer proxy.Close()
	server.Host = proxy.Addr()
	m.WriterURL = server.String()

	for _, key := range []string{"id", "name"} {
		m.Run("DROP TABLE IF EXISTS outbox",
			fmt.Sprintf(`CREATE TABLE outbox (id bigint, name varchar(32), created_at %s, done_at %[1]s,
				status varchar(9), sent boolean NOT NULL, PRIMARY KEY (%s))`, m.timeType(), key),
			fmt.Sprintf(`INSERT INTO outbox SELECT n, lpad(concat(n * 7919 %% 12007), 32, '0'), CASE WHEN %s THEN DATE %s ELSE DATE %s END,
				CASE WHEN NOT (%[1]s) THEN now() END, CASE WHEN n = 0 THEN NULL WHEN n = 1 THEN 'a' WHEN %[1]s THEN 'z' ELSE 'done' END,
				NOT (%[1]s) FROM %[4]s`, selected, daysAgo(9), daysAgo(1), numbers(rows)),
			"GRANT SELECT, UPDATE ON outbox TO "+server.User.Username())
		if key != "id" {
			m.Run("CREATE INDEX by_id ON outbox (id)")
		}

		for _, indexed := range []bool{false, true} {
			if indexed {
				m.Run("CREATE INDEX by_age ON outbox (created_at)",
					"CREATE INDEX by_status ON outbox (status, created_at)",
					"CREATE INDEX by_done ON outbox "+m.Pick("(name) WHERE done_at IS NULL", "(done_at)"),
					"CREATE INDEX by_sent ON outbox "+m.Pick("(name) WHERE NOT sent", "(sent)"))
			}
			table := m.Open()
			m.expectRange(table, database.ColumnRange{Column: "id", First: "98", Last: "100"}, 5, "98 99 100")
			m.expectRange(table, database.ColumnRange{Column: "id", First: "98", Last: "100"}, 2, "98 99")
			midnight := strings.Trim(daysAgo(9), "'") + " 00:00:00"
			m.expectRange(table, database.ColumnRange{Column: "created_at", First: midnight, Last: midnight}, 5,
				map[bool]string{true: "0 1 11999 2", false: "no index"}[indexed])
			for _, assignment := range []string{"", "done_at = now()", "status = 'done'", "sent = true"} {
				label := fmt.Sprintf("key %s, indexed %t, assignment %q: ", key, indexed, assignment)
				q := database.CandidateQuery{OlderThan: 7 * day, Limit: 100}
				if assignment != "" {
					q.OlderThan = 0
					q.Unmarked, err = table.Marker(m.T.Context(), assignment, nil)
					m.Must(err)
				}
				before := proxy.Forwarded(faultproxy.ToClient)
				m.ExpectRows(table, q, "0 1 11999 2")
				expect.AtMost(m.T, label+"bytes from the server", proxy.Forwarded(faultproxy.ToClient)-before, 2*rows)

				if walksBlocks := key != "id" && m.Dialect() == load.Postgres; indexed || !walksBlocks {
					page, err := table.Candidates(m.T.Context(), q)
					m.Must(err)
					expect.Equal(m.T, label+"the first page is the last", page.Done, indexed)
				}
				q.Limit = 1
				m.ExpectRows(table, q, "0 1 11999 2")
			}
		}
	}
}

// expectRange compares the ids of a range with want. It sorts them unless the range is one of ids.
func (m Maintained) expectRange(table database.MaintainedTable, r database.ColumnRange, limit int, want string) {
	m.T.Helper()
	rows, ok, err := table.ReadRange(m.T.Context(), r, limit)
	m.Must(err)
	var ids []string
	for _, row := range rows {
		ids = append(ids, string(row.ID))
	}
	if r.Column != "id" {
		slices.Sort(ids)
	}
	if !ok {
		ids = []string{"no index"}
	}
	expect.Equal(m.T, fmt.Sprintf("the rows of %+v", r), strings.Join(ids, " "), want)
}

// The old rows are far behind young ones, in a table with two partitions.
func selectsUnixTimesInEveryUnit(m Maintained) {
	m.Run("CREATE TABLE outbox (id bigint PRIMARY KEY, made bigint) PARTITION BY HASH (id)" + m.Pick("", " PARTITIONS 2"))
	for i := range 2 {
		m.Run(m.Pick(fmt.Sprintf("CREATE TABLE p%d PARTITION OF outbox FOR VALUES WITH (MODULUS 2, REMAINDER %[1]d)", i), "DO 0"))
	}
	young, old := time.Now().Add(-7*day+time.Hour), time.Now().Add(-7*day-time.Hour)
	m.Run(fmt.Sprintf("INSERT INTO outbox SELECT n, %d FROM %s", young.UnixMilli(), numbers(2000)),
		fmt.Sprintf("INSERT INTO outbox VALUES (2001, %d), (2002, %d), (2003, %d), (2004, %d), (2005, 0), (2006, NULL), (2007, %d)",
			old.Unix(), old.UnixMilli(), old.UnixMicro(), old.UnixNano(), young.Unix()))
	q := database.CandidateQuery{OlderThan: 7 * day, Limit: 2}
	m.ExpectRows(m.OpenGranted(), q, "2001 2002 2003 2004")

	m.Run("CREATE INDEX by_age ON outbox (made)")
	table := m.Open()
	m.ExpectRows(table, q, "2001 2002 2003 2004")
	q.Partition = m.Pick("public.p1", "p1")
	first, _ := m.Scan(table, q)
	q.Partition = m.Pick("public.p0", "p0")
	second, _ := m.Scan(table, q)
	expect.Equal(m.T, "old rows of both partitions", len(first)+len(second), 4)
	millis := fmt.Sprint(old.UnixMilli())
	m.expectRange(table, database.ColumnRange{Column: "made", First: millis, Last: millis}, 5, "2002")
}
