package sourcesuite

import (
	"fmt"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source/database"
)

// Of 1,000 rows, the first, one in the middle and the last have no creation time.
func countsUndatedRows(m Maintained) {
	type column struct{ definition, dated, first, others string }
	columns := []column{
		{m.timeType(), daysAgo(9), "NULL", "NULL"},
		{"bigint", "1600000000", "NULL", "0"},
		{"bigint NOT NULL", "1600000000000", "-1", "0"},
	}
	if zero := m.Pick("", "'0000-00-00 00:00:00'"); zero != "" {
		columns = append(columns, column{"datetime NOT NULL", daysAgo(9), zero, zero}, column{"timestamp NULL", daysAgo(9), "NULL", zero})
	}
	for _, c := range columns {
		m.Run("DROP TABLE IF EXISTS outbox",
			"CREATE TABLE outbox (id bigint PRIMARY KEY, made "+c.definition+")",
			fmt.Sprintf("INSERT INTO outbox SELECT n, %s FROM %s", c.dated, numbers(1000)))
		m.expectUndated(m.OpenGranted(), c.definition+", healthy", 2000, 0, true)

		update := m.Pick("UPDATE", "UPDATE IGNORE") // which accepts the zero date
		m.Run(update+" outbox SET made = "+c.first+" WHERE id = 0", update+" outbox SET made = "+c.others+" WHERE id IN (500, 999)")
		table := m.Open()
		old, _ := m.Scan(table, database.CandidateQuery{OlderThan: day})
		expect.Equal(m.T, c.definition+": old rows", len(old), 997)
		m.expectUndated(table, c.definition+", all rows", 1200, 3, true)
		m.expectUndated(table, c.definition+", both ends", 100, 2, false)

		m.Run(m.Pick("CREATE INDEX by_age ON outbox (made)", "ALTER TABLE outbox ADD INDEX by_age (made)"))
		table = m.Open()
		m.expectUndated(table, c.definition+", indexed", 100, 3, true)
		m.expectUndated(table, c.definition+", indexed and too many", 2, 2, false)
	}

	m.Run("ALTER TABLE outbox DROP COLUMN made")
	_, err := m.Open().CountUndated(m.T.Context(), 2)
	m.Refused(err, fault.CodeTableUnusable, "no creation time column")
}

func (m Maintained) expectUndated(table database.MaintainedTable, label string, examine int, rows int64, exact bool) {
	m.T.Helper()
	got, err := table.CountUndated(m.T.Context(), examine)
	m.Must(err)
	expect.Equal(m.T, label, got, database.Undated{Column: "made", Rows: rows, Exact: exact})
}
