package sourcesuite

import (
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/support/harness"
)

// countFields matches the counts in a position's cursor, which releases up to 0.5.0 do not write.
var countFields = regexp.MustCompile(`%2C%22(unread|total)%22%3A\d+`)

// SnapshotNoticesLostRows interrupts a snapshot of the ids 10, 20, … 200 after id 50, and changes the table. Another
// process then either publishes the other rows, or yields none and leaves a position that needs a decision.
func SnapshotNoticesLostRows(t *testing.T, backend Backend) {
	const unpublished = "published IS NULL"
	for _, c := range []struct {
		name       string
		where      string
		uncounted  bool // an earlier release has saved the position
		statements string
		lost, rows int
	}{
		{name: "first unread", statements: "DELETE FROM outbox WHERE id <= 70", lost: 2},
		{name: "middle", statements: "DELETE FROM outbox WHERE id = 120", lost: 1},
		{name: "last", statements: "DELETE FROM outbox WHERE id = 200", lost: 1},
		{name: "replaced by late rows", statements: "DELETE FROM outbox WHERE id = 120; INSERT INTO outbox (id) VALUES (121), (122)", lost: 1},
		{name: "truncated and refilled", statements: "TRUNCATE TABLE outbox; INSERT INTO outbox (id) VALUES (60), (200)", lost: 15},
		{name: "moved behind the cursor", statements: "UPDATE outbox SET id = 1 WHERE id = 120", lost: 1},
		{name: "only read and later rows", rows: 16,
			statements: "INSERT INTO outbox (id) VALUES (121); DELETE FROM outbox WHERE id <= 50 OR id = 121"},
		{name: "selected by the filter", where: unpublished, statements: "DELETE FROM outbox WHERE id = 120", lost: 1},
		{name: "omitted by the filter", where: "id <> 120", statements: "DELETE FROM outbox WHERE id = 120", rows: 14},
		{name: "no longer selected", where: unpublished, statements: "UPDATE outbox SET published = 1 WHERE id > 180", rows: 13},
		{name: "uncounted, last", uncounted: true, statements: "DELETE FROM outbox WHERE id = 200", lost: 1},
		{name: "uncounted, read", uncounted: true, statements: "DELETE FROM outbox WHERE id <= 50", rows: 15},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := backend(t, keyedColumns)
			Fill(t, d.SQL, "INSERT INTO outbox (id) VALUES ", 20, func(i int) string { return fmt.Sprintf("(%d)", 10*i) })
			first := d.New(t, Options{Where: c.where})
			r := Read(t, first, Begin(t, first, source.StartSnapshot))
			at := r.Next().At(5)
			r.CaughtUp().Close() // the view has ended
			if c.uncounted {
				at = source.Position(countFields.ReplaceAllString(string(at), ""))
			}
			for statement := range strings.SplitSeq(c.statements, ";") {
				exec(t, d.SQL, statement)
			}

			s := d.New(t, Options{Name: harness.Unique("another"), Where: c.where})
			Acquire(t, s)
			r = Read(t, s, at)
			batch, err := r.TryNext()
			if c.lost == 0 {
				if err != nil {
					t.Fatalf("the snapshot does not continue: %v", err)
				}
				if n := len(r.Until(c.rows).CaughtUp().Rows); n != c.rows {
					t.Errorf("%d rows, want %d", n, c.rows)
				}
				return
			}
			if !errors.Is(err, database.ErrReopen) {
				t.Fatalf("the snapshot goes on without the lost rows: %d rows, error %v", len(batch.Rows), err)
			}
			_, err = s.Open(t.Context(), r.Close())
			if !fault.Is(err, fault.CodeDecisionNeeded) || !strings.Contains(err.Error(), fmt.Sprintf("(at least %d)", c.lost)) {
				t.Errorf("the next stream: %v, want a decision about %d rows", err, c.lost)
			}
		})
	}
}

// SnapshotCountsAcrossViews resumes a snapshot twice. The late rows that the second view has skipped do not count as
// read, which would hide as many deleted rows from the third.
func SnapshotCountsAcrossViews(t *testing.T, backend Backend) {
	d := backend(t, keyedColumns)
	Fill(t, d.SQL, "INSERT INTO outbox (id) VALUES ", 20, func(i int) string { return fmt.Sprintf("(%d)", 10*i) })
	at := Begin(t, d.New(t, Options{}), source.StartSnapshot)
	exec(t, d.SQL, "INSERT INTO outbox (id) VALUES (11), (12)")
	r := Read(t, d.newProcess(t), at)
	at = r.Next().At(5)
	r.Close()

	exec(t, d.SQL, "DELETE FROM outbox WHERE id = 120")
	if batch, err := Read(t, d.newProcess(t), at).TryNext(); !errors.Is(err, database.ErrReopen) {
		t.Errorf("the snapshot goes on without the lost row: %d rows, error %v", len(batch.Rows), err)
	}
}

// TemporarySnapshotIgnoresLostRows has the source of `outboxd dev` lose its view, and then an unread row.
func TemporarySnapshotIgnoresLostRows(t *testing.T, db *sql.DB, s database.Database) {
	Fill(t, db, "INSERT INTO outbox (id, aggregate_id) VALUES ", 20, func(i int) string { return fmt.Sprintf("(%d, 'a')", i) })
	r := Read(t, s, Begin(t, s, source.StartSnapshot))
	at := r.Next().At(5)
	r.CaughtUp().Close()
	exec(t, db, "DELETE FROM outbox WHERE id = 6")
	r = Read(t, s, at).Until(14)
	Same(t, "the remaining rows", IDs(r.Rows), Numbers(7, 20))
	r.Close()
}
