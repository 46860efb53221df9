package sourcesuite

import (
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// Maintained is a database for tests of database.Maintainer. Its outbox table is "outbox", with the id column "id".
type Maintained struct {
	harness.Database
	T *testing.T
	// WriterURL is for a user without any privilege.
	WriterURL string
	// New returns a source with IDColumn as its Config.Columns.
	New func(url string) database.Database
}

// IDColumn is a Config.Columns for Maintained. If the table has a column "made", that is its creation time.
func IDColumn(t *source.Table) (id, created string, err error) {
	if t.Column("made") >= 0 {
		created = "made"
	}
	return "id", created, nil
}

// Pick returns the text for the database's dialect.
func (m Maintained) Pick(postgres, mysql string) string {
	if m.Dialect() == load.Postgres {
		return postgres
	}
	return mysql
}

// Must fails the test if err is not nil.
func (m Maintained) Must(err error) {
	m.T.Helper()
	if err != nil {
		m.T.Fatal(err)
	}
}

// Run executes statements as the administrator, each in its own transaction.
func (m Maintained) Run(statements ...string) {
	m.T.Helper()
	for _, s := range statements {
		if _, err := m.SQL().ExecContext(m.T.Context(), s); err != nil {
			m.T.Fatalf("%.300s: %v", s, err)
		}
	}
}

// Hold executes statements in a transaction that stays open.
func (m Maintained) Hold(statements ...string) *sql.Tx {
	m.T.Helper()
	tx, err := m.SQL().BeginTx(m.T.Context(), nil)
	m.Must(err)
	for _, s := range statements {
		_, err := tx.ExecContext(m.T.Context(), s)
		m.Must(err)
	}
	return tx
}

// Expect compares a query's single column, joined by spaces, with want.
func (m Maintained) Expect(query, want string) {
	m.T.Helper()
	rows, err := m.SQL().QueryContext(m.T.Context(), query)
	m.Must(err)
	defer rows.Close() //nolint:errcheck // Err reports it
	var got []string
	for rows.Next() {
		var v sql.NullString
		m.Must(rows.Scan(&v))
		got = append(got, v.String)
	}
	m.Must(rows.Err())
	if strings.Join(got, " ") != want {
		m.T.Errorf("%s: got %v, want %s", query, got, want)
	}
}

// Refused checks that err is a fault with the code that mentions text, and returns its fix.
func (m Maintained) Refused(err error, code, text string) string {
	m.T.Helper()
	if !fault.Is(err, code) {
		m.T.Fatalf("got %v, want the fault %s with %q", err, code, text)
	}
	if !strings.Contains(err.Error(), text) {
		m.T.Fatalf("the fault does not mention %q: %v", text, err)
	}
	return fault.As(err).Fix.String()
}

// Apply executes the statements of a fix.
func (m Maintained) Apply(fix string) {
	m.T.Helper()
	m.Run(strings.Split(fix, "; ")...)
}

// Maintain opens a session on url for the source at the database's own URL.
func (m Maintained) Maintain(url string) (database.Maintenance, error) {
	session, err := m.New(url).Maintain(m.T.Context(), m.New(m.URL("cdc")))
	if err == nil {
		m.T.Cleanup(session.Close)
	}
	return session, err
}

// Open returns the outbox table in a new session of the writer.
func (m Maintained) Open() database.MaintainedTable {
	m.T.Helper()
	session, err := m.Maintain(m.WriterURL)
	m.Must(err)
	return session.Tables()[0]
}

// OpenGranted is Open after the table's Grants.
func (m Maintained) OpenGranted() database.MaintainedTable {
	m.T.Helper()
	table := m.Open()
	m.Run(table.Grants()...)
	return table
}

// Scan returns the rows of all pages, and the last page.
func (m Maintained) Scan(
	table database.MaintainedTable,
	q database.CandidateQuery,
) (rows []database.Candidate, page database.CandidatePage) {
	m.T.Helper()
	if q.Limit == 0 {
		q.Limit = 700
	}
	for !page.Done {
		var err error
		page, err = table.Candidates(m.T.Context(), q)
		m.Must(err)
		if len(page.Rows) > q.Limit {
			m.T.Fatalf("a page has %d rows, want at most %d", len(page.Rows), q.Limit)
		}
		rows = append(rows, page.Rows...)
		q.After = page.Next
	}
	return rows, page
}

// ExpectRows compares the ids of a scan, each with its doubt, with want.
func (m Maintained) ExpectRows(table database.MaintainedTable, q database.CandidateQuery, want string) []database.Candidate {
	m.T.Helper()
	rows, _ := m.Scan(table, q)
	var got []string
	for _, r := range rows {
		got = append(got, strings.TrimSuffix(string(r.ID)+":"+r.Doubt, ":"))
	}
	slices.Sort(got)
	if strings.Join(got, " ") != want {
		m.T.Errorf("listed %v, want %s", got, want)
	}
	return rows
}

// Delete deletes rows and compares their number with want.
func (m Maintained) Delete(d database.Deleter, rows []database.Candidate, want int) {
	m.T.Helper()
	deleted, err := d.Delete(m.T.Context(), rows)
	m.Must(err)
	require.Equal(m.T, "deleted rows", deleted, want)
}

const day = 24 * time.Hour

// daysAgo returns a literal for midnight in UTC.
func daysAgo(n int) string {
	return fmt.Sprintf("'%s'", time.Now().UTC().AddDate(0, 0, -n).Format(time.DateOnly))
}

// ExpectDroppable compares the names of the partitions without a Keep reason with want, and returns those.
func (m Maintained) ExpectDroppable(
	table database.MaintainedTable,
	olderThan time.Duration,
	want string,
) []database.Partition {
	m.T.Helper()
	all, err := table.Partitions(m.T.Context(), olderThan)
	m.Must(err)
	var droppable []database.Partition
	var names []string
	for _, p := range all {
		if p.Keep == "" {
			droppable = append(droppable, p)
			names = append(names, strings.TrimPrefix(p.Name, "public."))
		}
	}
	if strings.Join(names, " ") != want {
		m.T.Fatalf("partitions %+v, want %q to be droppable", all, want)
	}
	return droppable
}
