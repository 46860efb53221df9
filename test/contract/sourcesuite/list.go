package sourcesuite

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// EventColumns is a database.Listing.Columns for tables whose id column is "id".
func EventColumns(*source.Table) (id, created string, err error) { return "id", "", nil }

// List returns the rows that a listing selects.
func List(t testing.TB, s database.Database, what database.Listing) (rows []database.Listed, err error) {
	t.Helper()
	what.Columns = EventColumns
	err = s.List(t.Context(), what, func(listed []database.Listed) error {
		rows = append(rows, listed...)
		return nil
	})
	return rows, err
}

// Ranked joins the ids of rows with "=" if their ranks are equal, and with "<" if the rank increases.
func Ranked(rows []database.Listed) (text string) {
	for i, r := range rows {
		switch {
		case i == 0:
		case r.Rank == rows[i-1].Rank:
			text += "="
		case r.Rank > rows[i-1].Rank:
			text += "<"
		default:
			text += ">"
		}
		text += string(r.Values[0].Data)
	}
	return text
}

// expectListed compares the rows of a listing, as Ranked describes them, with want.
func expectListed(t testing.TB, s database.Database, listing database.Listing, what, want string) {
	t.Helper()
	rows, err := List(t, s, listing)
	if err != nil {
		t.Errorf("%s: %v", what, err)
		return
	}
	expect.Equal(t, what, Ranked(rows), want)
}

// listAll returns the rows of a listing, and stops the test unless there are n.
func listAll(t testing.TB, s database.Database, listing database.Listing, n int) []database.Listed {
	t.Helper()
	rows, err := List(t, s, listing)
	if err != nil {
		t.Fatalf("list: %v", err)
	}
	require.Equal(t, "listed rows", len(rows), n)
	return rows
}

// ListSelects selects rows by id and by condition, on a connector that has never started. Bad input is a fault and
// changes nothing.
func ListSelects(t *testing.T, backend Backend) {
	d := backend.withRows(t, 3000)
	s := d.New(t, Options{})
	for want, what := range map[string]database.Listing{
		"2<7":       {IDs: []string{"7", "2", "9999"}},
		"1000<2000": {Where: "id % 1000 = 0 OR id = 3000 -- a comment", ToID: "2999"},
		"8":         {IDs: []string{"7", "8"}, Where: "id > 7 AND 'a;b' <> ''"},
	} {
		what.Ordered = true
		expectListed(t, s, what, fmt.Sprintf("%+v", what), want)
	}

	for _, what := range []database.Listing{
		{IDs: []string{"1", "seven"}},
		{IDs: []string{"1' OR '1"}},
		{Where: "no_such_column = 1"},
		{Where: "id >"},
		{Where: "true); DELETE FROM outbox WHERE (true"},
		{Where: "true; DELETE FROM outbox"},
		{Where: "false) OR (true", ToID: "1"},
	} {
		rows, err := List(t, s, what)
		if !fault.Is(err, fault.CodeConfig) {
			t.Errorf("%+v: got %v, want the fault %s", what, err, fault.CodeConfig)
		}
		expect.Equal(t, fmt.Sprintf("rows of %+v", what), len(rows), 0)
	}

	rows := listAll(t, s, database.Listing{Ordered: true}, 3000)
	for i, r := range rows {
		require.Equal(t, fmt.Sprintf("id of row %d", i), string(r.Values[0].Data), fmt.Sprint(i+1))
		if i > 0 && r.Rank <= rows[i-1].Rank {
			t.Fatalf("row %d has rank %d, want more than %d", i, r.Rank, rows[i-1].Rank)
		}
	}

	stop := errors.New("stop")
	failing := func([]database.Listed) error { return stop }
	err := s.List(t.Context(), database.Listing{Columns: EventColumns}, failing)
	if !errors.Is(err, stop) {
		t.Errorf("the callback's error became %v", err)
	}
}

// ListRanks requires equal ranks exactly where the sort order does not determine the commit order.
func ListRanks(t *testing.T, backend Backend) {
	d := backend(t, "id VARCHAR(10) PRIMARY KEY, aggregate_id VARCHAR(40), n INT, created_at TIMESTAMP NULL")
	insertEach(t, d,
		"'d', 'x', 1, '2026-01-01 00:00:01'",
		"'c', 'x', 1, '2026-01-01 00:00:02'",
		"'b', 'x', 2, '2026-01-01 00:00:02'",
		"'a', 'x', 3, '2026-01-01 00:00:03'")
	expect := func(orderBy, want string) {
		t.Helper()
		s := d.New(t, Options{OrderBy: orderBy})
		expectListed(t, s, database.Listing{Ordered: true}, fmt.Sprintf("order by %q", orderBy), want)
	}
	expect("", "d<b=c<a")
	expect("n", "c<d<b<a")
	_, err := List(t, d.New(t, Options{OrderBy: "nullif(n, 3)"}), database.Listing{Ordered: true})
	if !fault.Is(err, fault.CodeSnapshotOrder) {
		t.Errorf("with a NULL sort key: %v", err)
	}
	exec(t, d.SQL, "ALTER TABLE outbox DROP COLUMN created_at")
	expect("", "a=b=c=d")

	d = backend(t, "id INT, n INT")
	insertEach(t, d, "3, 2", "1, 1", "1, 1")
	expect("n", "1=1<3")
	expect("", "3=1=1")
}

// ListConvertsBounds lists by time where the creation time has no zone and the server is at -08:00. d has the columns
// id and created_at, whose default is the server's clock. useUTC makes that default UTC.
func ListConvertsBounds(t *testing.T, d Subject, useUTC string) {
	const h = time.Hour
	now := time.Now().Truncate(time.Second)
	// write stores rows that are 30 hours, 3 hours and no time old, on a clock with that offset.
	write := func(offset time.Duration) {
		exec(t, d.SQL, "DELETE FROM outbox")
		Fill(t, d.SQL, "INSERT INTO outbox VALUES ", 3, func(i int) string {
			age := []time.Duration{30 * h, 3 * h, 0}[i-1]
			return fmt.Sprintf("(%d, '%s')", i, now.UTC().Add(offset-age).Format(time.DateTime))
		})
	}
	expect := func(what string, zone *time.Location, listing database.Listing, want string) []database.Listed {
		t.Helper()
		listing.Ordered = true
		rows, err := List(t, d.New(t, Options{TimeZone: func(*source.Table) *time.Location { return zone }}), listing)
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		require.Equal(t, what, Ranked(rows), want)
		return rows
	}

	since := database.Listing{Since: now.Add(-2 * h)}
	until := database.Listing{Until: now.Add(-2 * h)}
	for _, c := range []struct {
		what         string
		offset       time.Duration  // of the clock that wrote the rows
		zone         *time.Location // the configured one, if any
		since, until string         // the rows of each listing, as Ranked describes them
	}{
		{"the server's zone", -8 * h, nil, "3", "1<2<3"},
		{"UTC", 0, nil, "2<3", "1<2"},
		{"a zone that the rows show", 9 * h, nil, "2<3", "1<2<3"},
		{"a configured zone", 9 * h, time.FixedZone("", 9*3600), "3", "1<2"},
	} {
		write(c.offset)
		expect(c.what, c.zone, since, c.since)
		expect(c.what, c.zone, until, c.until)
		newest := expect(c.what, c.zone, database.Listing{}, "1<2<3")[2]
		if want := now.Add(c.offset); !newest.Made.Equal(want) {
			t.Errorf("%s: the newest row has the value %s, want %s", c.what, newest.Made, want)
		}
		if !newest.Tx.CommitAt.Equal(now) {
			t.Errorf("%s: the newest row has the instant %s, want %s", c.what, newest.Tx.CommitAt, now)
		}
	}

	write(-11 * h)
	expect("a zone west of the server's", nil, since, "3")
	write(0)
	exec(t, d.SQL, useUTC)
	expect("a default in UTC", nil, since, "3")
}

// insertEach inserts each row in a transaction of its own.
func insertEach(t *testing.T, d Subject, rows ...string) {
	t.Helper()
	for _, values := range rows {
		exec(t, d.SQL, "INSERT INTO outbox VALUES ("+values+")")
	}
}

// Aggregate is a Snapshot.Aggregate for tables with the column aggregate_id.
func Aggregate(*source.Table) ([]string, bool) { return []string{"aggregate_id"}, true }

// IDCase is a table whose events of one aggregate have these ids, in the order of their creation times.
type IDCase struct {
	Key, Prepare string // the definition of the id column, and a statement to run, if any
	IDs          []int64
	Want         string // as Ranked returns it, or "" for a refusal
}

// ListOrdersIDs requires listings and snapshots to sort by id only where the ids are in order. serial defines an id
// that the server generates.
func ListOrdersIDs(t *testing.T, backend Backend, serial string, more ...IDCase) {
	for _, c := range append(more,
		IDCase{Key: serial, IDs: []int64{1, 51, 2, 52}, Want: "1<2<51<52"},
		IDCase{Key: "BIGINT", IDs: []int64{1, 2, 51, 52}, Want: "1<2<51<52"},
		IDCase{Key: "BIGINT", IDs: []int64{1, 51, 2, 52}, Want: "1<51<2<52"},
		IDCase{Key: "BIGINT", IDs: []int64{11, 10, 21, 20, 31, 30}, Want: "11<10<21<20<31<30"},
		IDCase{Key: "BIGINT", IDs: []int64{1<<50 + 100, 1 << 50}, Want: "1125899906842624<1125899906842724"},
		IDCase{Key: "BIGINT", IDs: []int64{1, 3, 2, 4}},
	) {
		t.Run(fmt.Sprint(c.Key, c.IDs), func(t *testing.T) {
			d := backend(t, "id "+c.Key+" PRIMARY KEY, aggregate_id VARCHAR(40), created_at TIMESTAMP NULL")
			if c.Prepare != "" {
				exec(t, d.SQL, c.Prepare)
			}
			Fill(t, d.SQL, "INSERT INTO outbox VALUES ", len(c.IDs), func(i int) string {
				return fmt.Sprintf("(%d, 'x', '2026-01-01 00:00:%02d')", c.IDs[i-1], i)
			})
			s := d.New(t, Options{Aggregate: Aggregate})
			if c.Want == "" {
				_, err := List(t, s, database.Listing{Ordered: true})
				expectOrderRefusal(t, "the listing", err)
				Acquire(t, s)
				_, err = s.Begin(t.Context(), database.First{Mode: source.StartSnapshot})
				expectOrderRefusal(t, "the snapshot", err)
				return
			}
			expectListed(t, s, database.Listing{Ordered: true}, "the listing", c.Want)
			snapshot := Read(t, s, Begin(t, s, source.StartSnapshot)).Until(len(c.IDs))
			Same(t, "the snapshot", IDs(snapshot.Rows), strings.Split(c.Want, "<"))
		})
	}
}

// expectOrderRefusal checks that err refuses to guess the order, and suggests sorting by created_at.
func expectOrderRefusal(t testing.TB, what string, err error) {
	t.Helper()
	if !fault.Is(err, fault.CodeSnapshotOrder) {
		t.Errorf("%s: got %v, want the fault %s", what, err, fault.CodeSnapshotOrder)
		return
	}
	if fix := fault.As(err).Fix.String(); !strings.Contains(fix, "OUTBOXD_SNAPSHOT_ORDER_BY=created_at ") {
		t.Errorf("%s: the fix does not name the column: %s", what, fix)
	}
}
