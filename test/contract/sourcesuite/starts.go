package sourcesuite

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/support/harness"
)

// OnlyStart returns the one pending database.TableStart, which must be that of the named table.
func OnlyStart(t testing.TB, s database.Database, table string) database.TableStart {
	t.Helper()
	starts := s.TakeStarts()
	if len(starts) != 1 {
		t.Fatalf("want one start, got %+v", starts)
	}
	if !strings.HasSuffix(starts[0].Table, "."+table) {
		t.Fatalf("got the start of %s, want that of %s", starts[0].Table, table)
	}
	return starts[0]
}

// Members describes whether each of the ids 1 to n is in the set: y for yes, n for no and ? for maybe.
// For example, "yny" is a set with 1 and 3.
func Members(set source.RowSet, n int) (text string) {
	letters := map[source.Membership]string{source.Member: "y", source.NotMember: "n", source.MaybeMember: "?"}
	for id := 1; id <= n; id++ {
		text += letters[set.Contains(fmt.Append(nil, id), time.Time{})]
	}
	return text
}

// StartReports requires a first start to report exactly the rows that it does not publish.
func StartReports(t *testing.T, backend Backend) {
	for _, c := range []struct {
		mode        source.Start
		where, want string
	}{
		{source.StartNow, "", "ynyyn"},
		{source.StartSnapshot, "", "nnnnn"},
		{source.StartSnapshot, "published = 0 -- a comment", "ynnyn"}, // NULL does not select a row
		{source.StartSnapshot, "published = 7", "ynyyn"},
		{source.StartAuto, "", "nnnnn"},
	} {
		d := backend(t, keyedColumns)
		if c.mode != source.StartAuto {
			exec(t, d.SQL, "INSERT INTO outbox (id, published) VALUES (4, NULL), (1, 1), (3, 0)")
		}
		s := d.New(t, Options{Where: c.where, Columns: EventColumns})
		Begin(t, s, c.mode)
		exec(t, d.SQL, "INSERT INTO outbox (id) VALUES (2)")
		start := OnlyStart(t, s, "outbox")
		reporter := s
		label := fmt.Sprintf("%s where %q: ", c.mode, c.where)
		expect.Equal(t, label+"left out", Members(start.LeftOut, 5), c.want)
		expect.Equal(t, label+"the start is unknown", start.Unknown, false)
		expect.Equal(t, label+"starts that are reported twice", len(reporter.TakeStarts()), 0)

		want := "yyyyn"
		if c.mode == source.StartAuto {
			want = "nynnn"
		}
		current, err := reporter.CurrentRows(t.Context())
		if err != nil {
			t.Errorf("%scurrent rows: %v", label, err)
			continue
		}
		expect.Equal(t, label+"current rows", Members(current[start.Table], 5), want)
	}
}

// ResumedSnapshotReports requires a snapshot that another process resumes to report a row that no longer matches its
// filter.
func ResumedSnapshotReports(t *testing.T, backend Backend) {
	d := backend.withRows(t, 5)
	o := Options{Where: "published IS NULL", Columns: EventColumns}
	s := d.New(t, o)
	r := Read(t, s, Begin(t, s, source.StartSnapshot))
	at := r.Next().At(2)
	r.Close()
	exec(t, d.SQL, "INSERT INTO outbox (id) VALUES (6)")
	exec(t, d.SQL, "UPDATE outbox SET published = 1 WHERE id IN (1, 4, 6)")
	o.Name = harness.Unique("another")
	s = d.New(t, o)
	Acquire(t, s)
	r = Read(t, s, at).Until(3)
	Same(t, "the remaining rows", IDs(r.Rows), []string{"3", "5", "6"})
	expect.Equal(t, "left out", Members(OnlyStart(t, s, "outbox").LeftOut, 6), "nnnynn")
}

// StartReportsManyRows leaves out more rows than a set can list. They stay in doubt, unlike the selected and later
// rows.
func StartReportsManyRows(t *testing.T, backend Backend) {
	const n = source.MaxRowSetSize + 100
	d := backend(t, "id VARCHAR(10) PRIMARY KEY, published INT, created_at TIMESTAMP NULL")
	Fill(t, d.SQL, "INSERT INTO outbox VALUES ", n, func(i int) string {
		published := min(i-1, 1) // 0 only for e1
		return fmt.Sprintf("('e%d', %d, '2026-01-01 00:00:00')", i, published)
	})
	s := d.New(t, Options{Where: "published = 0", Columns: EventColumns})
	Begin(t, s, source.StartSnapshot)
	set := OnlyStart(t, s, "outbox").LeftOut

	rows := listAll(t, s, database.Listing{}, n)
	for _, r := range rows {
		id := r.Values[0].Data
		membership := set.Contains(id, r.Made)
		selected := string(id) == "e1"
		if (membership == source.NotMember) != selected {
			t.Fatalf("row %s has membership %d; only e1 must be outside the set", id, membership)
		}
	}
	if set.Contains([]byte("later"), rows[0].Made.Add(time.Second)) != source.NotMember {
		t.Errorf("a later row is in doubt; the bound is %s", set.MaxCreated)
	}
}
