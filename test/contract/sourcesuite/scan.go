package sourcesuite

import (
	"context"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Unread returns the rows in the log between from and its current end.
func Unread(t testing.TB, s database.Database, from source.Position) (rows []source.Row, err error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	logEnd, err := s.LogEnd(ctx)
	if err != nil {
		t.Fatalf("mark: %v", err)
	}
	err = s.ScanLog(ctx, from, logEnd, func(more []source.Row) error {
		rows = append(rows, more...)
		return nil
	})
	return rows, err
}

// RequireUnread requires the log after from to have exactly these ids.
func RequireUnread(t testing.TB, s database.Database, from source.Position, ids ...string) {
	t.Helper()
	rows, err := Unread(t, s, from)
	if err != nil {
		t.Fatalf("scan the log: %v", err)
	}
	Same(t, "unread rows", IDs(rows), ids)
}

// ScanBesideReader scans the log without the lease, before and while a stream is open. Neither disturbs the other.
func ScanBesideReader(t *testing.T, backend Backend) {
	d := backend.withRows(t, 3)
	s := d.New(t, Options{})
	scanner := d.New(t, Options{})
	covered := func(at source.Position, want int) {
		t.Helper()
		tables, err := scanner.CoveredTables(t.Context(), at)
		if err != nil {
			t.Errorf("covered tables: %v", err)
		}
		expect.Equal(t, "covered tables", len(tables), want)
	}
	first := Begin(t, s, source.StartSnapshot)
	covered(first, 0)
	RequireUnread(t, scanner, first)
	exec(t, d.SQL, "INSERT INTO outbox (id) VALUES (5), (4)")
	RequireUnread(t, scanner, first, "5", "4")

	r := Read(t, s, first).Until(5)
	at := r.Position
	covered(at, 1)
	exec(t, d.SQL, "INSERT INTO outbox (id) VALUES (6)")
	RequireUnread(t, scanner, at, "6")
	RequireUnread(t, scanner, PairPosition(at, at), "6")
	exec(t, d.SQL, "INSERT INTO outbox (id) VALUES (7)")
	Same(t, "the stream", IDs(r.Until(7).Rows), []string{"1", "2", "3", "5", "4", "6", "7"})
}

// UnfinishedPositions requires every method that takes a position to reject the intent of a recovery or a teardown.
func UnfinishedPositions(t *testing.T, backend Backend) {
	s := backend.withRows(t, 0).New(t, Options{})
	Begin(t, s, source.StartAuto)
	logEnd, err := s.LogEnd(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, at := range []source.Position{source.RecoveryKind + "1?x=1", source.TeardownKind + "1?x=1"} {
		errs := map[string]error{"Judge": s.ValidatePosition(t.Context(), at)}
		_, errs["Open"] = s.Open(t.Context(), at)
		_, errs["Passed"] = s.HasPassed(at, logEnd)
		_, errs["Covered"] = s.CoveredTables(t.Context(), at)
		_, errs["Unread"] = Unread(t, s, at)
		for method, err := range errs {
			if !fault.Is(err, fault.CodeUnfinished) {
				t.Errorf("%s at %s: %v", method, at, err)
			}
		}
	}
}
