package sourcesuite

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/source"
)

const keyedColumns = "id BIGINT PRIMARY KEY, aggregate_id VARCHAR(40), payload JSON, published INT"

// withRows creates an outbox with the ids 1 to n.
func (b Backend) withRows(t *testing.T, n int) Subject {
	t.Helper()
	d := b(t, keyedColumns)
	Fill(t, d.SQL, "INSERT INTO outbox (id, payload) VALUES ", n, func(i int) string {
		return fmt.Sprintf(`(%d, '{"n": %[1]d}')`, i)
	})
	return d
}

func inSnapshot(at source.Position) bool { return strings.Contains(string(at), "snapshot=") }

// SnapshotThenLog requires the rows as they were when the snapshot was taken, and then the log.
// Concurrent inserts, updates and deletes cause neither a gap nor a duplicate at the boundary.
func SnapshotThenLog(t *testing.T, backend Backend) {
	const n = 12_000 // MySQL reads 5000 rows per statement
	d := backend.withRows(t, n)
	late, err := d.SQL.BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	const insertLate = "INSERT INTO outbox (id) VALUES (12001)" // committed after higher ids
	if !d.BeginWaitsForWriters {
		exec(t, late, insertLate)
	}
	s := d.New(t, Options{})
	at := Begin(t, s, source.StartSnapshot)
	if d.BeginWaitsForWriters {
		exec(t, late, insertLate)
	}
	Fill(t, d.SQL, "INSERT INTO outbox (id) VALUES ", 10, func(i int) string { return fmt.Sprintf("(%d)", n+1+i) })
	exec(t, d.SQL, `UPDATE outbox SET published = 1, payload = '{"n": 0}' WHERE id <= 2000`)
	exec(t, d.SQL, "DELETE FROM outbox WHERE id BETWEEN 1000 AND 1999")
	if err := late.Commit(); err != nil {
		t.Fatal(err)
	}

	r := Read(t, s, at).Until(n + 11).CaughtUp()
	if payload := string(r.Rows[0].Values[2].Data); payload != `{"n": 1}` {
		t.Errorf("the first row's payload is %s, not its value in the snapshot", payload)
	}
	Same(t, "snapshot and log", IDs(r.Rows), slices.Concat(Numbers(1, n), Numbers(n+2, n+11), []string{"12001"}))
	if progress := s.SnapshotProgress(); progress != nil {
		t.Errorf("a finished snapshot is still reported: %+v", progress)
	}
	at = r.Close()
	if inSnapshot(at) {
		t.Errorf("the position after the snapshot still has a cursor: %s", at)
	}
	exec(t, d.SQL, "INSERT INTO outbox (id) VALUES (12012)")
	Same(t, "the next stream", IDs(Read(t, d.newProcess(t), at).Until(1).Rows), []string{"12012"})
}

// SnapshotResumesInAnotherProcess loses the snapshot's view halfway. Rows committed since then come only
// from the log, whatever their key; rows updated since then come from the table; there are no duplicates.
func SnapshotResumesInAnotherProcess(t *testing.T, backend Backend) {
	const n = 8000
	d := backend(t, keyedColumns)
	Fill(t, d.SQL, "INSERT INTO outbox (id) VALUES ", n, func(i int) string { return fmt.Sprintf("(%d)", 2*i) })
	s := d.New(t, Options{})
	r := Read(t, s, Begin(t, s, source.StartSnapshot)).Until(1500)
	at := r.Close()
	done := len(r.Rows)
	progress := s.SnapshotProgress()
	if progress == nil {
		t.Fatal("an unfinished snapshot reports no progress")
	}
	if progress.Rows < 1500 {
		t.Errorf("progress: %d rows, want at least 1500", progress.Rows)
	}
	if progress.Estimate < 2000 {
		t.Errorf("progress: an estimate of %d rows, want at least 2000", progress.Estimate)
	}
	if progress.Table == "" {
		t.Error("progress: no table")
	}

	// Odd keys on both sides of the cursor.
	exec(t, d.SQL, "INSERT INTO outbox (id, aggregate_id) VALUES (11, 'late'), (15001, 'late'), (15003, 'late'), (17001, 'new')")
	exec(t, d.SQL, "UPDATE outbox SET published = 1 WHERE id % 2 = 0")
	exec(t, d.SQL, "DELETE FROM outbox WHERE id = 2") // already read
	var want []string
	for i := done + 1; i <= n; i++ {
		want = append(want, fmt.Sprint(2*i))
	}
	want = append(want, "11", "15001", "15003", "17001")
	r = Read(t, d.newProcess(t), at).Until(len(want)).CaughtUp()
	Same(t, "the remaining rows", IDs(r.Rows), want)

	Read(t, s, r.Close()).Close() // the first process takes over again
	if p := s.SnapshotProgress(); p != nil {
		t.Errorf("progress of a finished snapshot: %+v", p)
	}
}

// SnapshotKeepsItsView reopens the stream in the same process, as after a Kafka outage.
// The next stream reads the same view, so rows deleted meanwhile are still published.
func SnapshotKeepsItsView(t *testing.T, backend Backend, payloadBytes int) {
	const attempts = 5
	for range attempts {
		if tryKeepingView(t, backend, payloadBytes) {
			return
		}
	}
	t.Fatalf("closing a stream was slow in all %d attempts", attempts)
}

// tryKeepingView reports false if a Close took so long that a source may give up its view.
func tryKeepingView(t *testing.T, backend Backend, payloadBytes int) bool {
	const n = 8000
	d := backend(t, keyedColumns)
	payload := strings.Repeat("x", payloadBytes)
	Fill(t, d.SQL, "INSERT INTO outbox (id, payload) VALUES ", n, func(i int) string {
		return fmt.Sprintf(`(%d, '"%s"')`, i, payload)
	})
	s := d.New(t, Options{})
	at := Begin(t, s, source.StartSnapshot)
	var ids []string
	for len(ids) < 5500 {
		r := Read(t, s, at).Until(1000)
		began := time.Now()
		at = r.Close()
		ids = append(ids, IDs(r.Rows)...)
		if took := time.Since(began); took >= time.Second {
			t.Logf("Close took %v; starting over", took)
			return false
		}
		exec(t, d.SQL, "DELETE FROM outbox WHERE id % 3 = 0")
	}
	r := Read(t, s, at).Until(n - len(ids)).CaughtUp()
	Same(t, "all rows", append(ids, IDs(r.Rows)...), Numbers(1, n))
	r.Close()
	return true
}

// SnapshotResumesInsideABatch resumes after a row in the middle of a batch, as when the next row is rejected.
func SnapshotResumesInsideABatch(t *testing.T, backend Backend) {
	d := backend.withRows(t, 20)
	s := d.New(t, Options{})
	r := Read(t, s, Begin(t, s, source.StartSnapshot))
	batch := r.Next()
	r.Close()
	r = Read(t, d.newProcess(t), batch.At(7)).Until(13)
	Same(t, "after the seventh row", IDs(r.Rows), Numbers(8, 20))
	r.Close()
}

// SnapshotOfEmptyTable requires a first position without a cursor, from which the log is read.
func SnapshotOfEmptyTable(t *testing.T, backend Backend) {
	d := backend.withRows(t, 0)
	at := Begin(t, d.New(t, Options{}), source.StartSnapshot)
	if inSnapshot(at) {
		t.Errorf("the position has a cursor: %s", at)
	}
	exec(t, d.SQL, "INSERT INTO outbox (id) VALUES (1)")
	Same(t, "the log", IDs(Read(t, d.newProcess(t), at).Until(1).Rows), []string{"1"})
}
