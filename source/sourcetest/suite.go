package sourcetest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// Subject is a source under test with a way to write to its database. The
// outbox table has the columns id, aggregate_id and payload, and is empty.
type Subject struct {
	// New returns another Source for the same database and connector, as another process would have.
	New func(t *testing.T) database.Source
	// Commit writes rows in one transaction, one per id.
	Commit func(t *testing.T, ids ...string)
	// KeepsPlace is true if the server stores the position that Begin establishes, as a replication slot does.
	KeepsPlace bool
	// Rollback writes rows and rolls them back.
	Rollback func(t *testing.T, ids ...string)
}

// Run tests the database.Source contract. It calls newSubject once for each case, and each
// Subject must have a separate database.
func Run(t *testing.T, newSubject func(t *testing.T) Subject) {
	for _, c := range []struct {
		name string
		test func(*testing.T, Subject)
	}{
		{"streams only committed rows, in order", testCommitOrder},
		{"resumes immediately after a position", testResume},
		{"a large transaction has one position, at its end", testLargeTransaction},
		{"a batch reports its transaction boundaries", testTransactionBoundaries},
		{"resends only unconfirmed rows", testConfirm},
		{"the lease is exclusive", testExclusiveLease},
		{"rejects malformed and foreign positions", testInvalidPositions},
		{"auto rejects a table with rows", testAutoWithRows},
		{"continues an interrupted first start", testInterruptedFirstStart},
		{"Next stops on cancellation and after Close", testStreamEnd},
	} {
		t.Run(c.name, func(t *testing.T) { c.test(t, newSubject(t)) })
	}
}

const caseTimeout = 5 * time.Minute

// open acquires the lease and opens a stream at from, or at Begin's position if from is empty.
func open(t *testing.T, s database.Source, from source.Position) (database.Stream, source.Position) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), caseTimeout)
	defer cancel()
	lease, err := s.Acquire(ctx, nil)
	if err != nil {
		t.Fatalf("acquire: %v", err)
	}
	t.Cleanup(func() { release(t, lease) })
	if from == "" {
		from, err = s.Begin(ctx, database.First{Mode: source.StartNow})
		if err != nil {
			t.Fatalf("begin: %v", err)
		}
	}
	stream, err := s.Open(ctx, from)
	if err != nil {
		t.Fatalf("open at %s: %v", from, err)
	}
	return stream, from
}

func release(t *testing.T, l database.Lease) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), caseTimeout)
	defer cancel()
	if err := l.Release(ctx); err != nil {
		t.Errorf("release: %v", err)
	}
}

func closeStream(t *testing.T, s database.Stream) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), caseTimeout)
	defer cancel()
	if err := s.Close(ctx); err != nil {
		t.Errorf("close: %v", err)
	}
}

// collect reads at least n rows, up to a position, and returns their IDs and that position.
func collect(t *testing.T, s database.Stream, n int) (ids []string, last source.Position) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), caseTimeout)
	defer cancel()
	for len(ids) < n || last == "" { // last is "" in the middle of a transaction
		b, err := s.Next(ctx)
		if err != nil {
			t.Fatalf("next after %d of %d rows: %v", len(ids), n, err)
		}
		for _, r := range b.Rows {
			ids = append(ids, string(r.Values[r.Table.Column("id")].Data))
			size := 0
			for _, v := range r.Values {
				size += len(v.Data)
			}
			if int(r.Size) < size {
				t.Errorf("row %s has %d bytes, but Size is %d", ids[len(ids)-1], size, r.Size)
			}
		}
		if len(b.Rows) > 0 || b.Position != "" { // an empty batch without a position must not erase last
			last = b.Position
		}
	}
	return ids, last
}

func expectIDs(t *testing.T, got []string, want ...string) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("rows %v, want %v", got, want)
	}
}

func testCommitOrder(t *testing.T, s Subject) {
	stream, _ := open(t, s.New(t), "")
	defer closeStream(t, stream)
	s.Commit(t, "1", "2")
	s.Rollback(t, "3")
	s.Commit(t, "4")
	ids, _ := collect(t, stream, 3)
	expectIDs(t, ids, "1", "2", "4")
}

func testResume(t *testing.T, s Subject) {
	src := s.New(t)
	stream, _ := open(t, src, "")
	s.Commit(t, "1")
	_, at := collect(t, stream, 1)
	s.Commit(t, "2")
	collect(t, stream, 1)
	closeStream(t, stream)
	ctx, cancel := context.WithTimeout(t.Context(), caseTimeout)
	defer cancel()
	reopened, err := src.Open(ctx, at)
	if err != nil {
		t.Fatal(err)
	}
	defer closeStream(t, reopened)
	ids, _ := collect(t, reopened, 1)
	expectIDs(t, ids, "2")
}

func testLargeTransaction(t *testing.T, s Subject) {
	src := s.New(t)
	stream, first := open(t, src, "")
	want := make([]string, 5000)
	for i := range want {
		want[i] = fmt.Sprint(i + 1)
	}
	s.Commit(t, want...)
	ctx, cancel := context.WithTimeout(t.Context(), caseTimeout)
	defer cancel()
	var got []string
	positions := 0
	for len(got) < len(want) {
		b, err := stream.Next(ctx)
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range b.Rows {
			if int(r.Index) != len(got) {
				t.Fatalf("row %d has index %d", len(got), r.Index)
			}
			got = append(got, string(r.Values[0].Data))
		}
		if b.Position != "" && len(b.Rows) > 0 {
			positions++
		}
	}
	expectIDs(t, got, want...)
	if positions > 1 {
		t.Errorf("%d positions inside one transaction", positions)
	}
	closeStream(t, stream)

	// Nothing was confirmed, so the first position still yields the whole transaction.
	reopened, err := src.Open(ctx, first)
	if err != nil {
		t.Fatal(err)
	}
	defer closeStream(t, reopened)
	ids, _ := collect(t, reopened, len(want))
	if len(ids) != len(want) {
		t.Errorf("%d rows the second time, want the whole transaction", len(ids))
	}
}

// Transactions that commit while no stream is open can share a batch.
func testTransactionBoundaries(t *testing.T, s Subject) {
	src := s.New(t)
	stream, first := open(t, src, "")
	closeStream(t, stream)
	s.Commit(t, "1", "2")
	s.Commit(t, "3")
	s.Commit(t, "4", "5")
	ctx, cancel := context.WithTimeout(t.Context(), caseTimeout)
	defer cancel()
	stream, err := src.Open(ctx, first)
	if err != nil {
		t.Fatal(err)
	}

	positions := map[int]source.Position{} // by the number of preceding rows
	for n := 0; n < 5; {
		b, err := stream.Next(ctx)
		if err != nil {
			t.Fatal(err)
		}
		for i := range b.Rows {
			if at := b.At(i + 1); at != "" {
				positions[n+i+1] = at
			}
		}
		n += len(b.Rows)
	}
	closeStream(t, stream)
	if len(positions) != 3 {
		t.Fatalf("positions %v, want one after each of three transactions", positions)
	}

	all := []string{"1", "2", "3", "4", "5"}
	for _, n := range []int{2, 3} { // ascending, because a server may discard the log before an opened position
		reopened, err := src.Open(ctx, positions[n])
		if err != nil {
			t.Fatal(err)
		}
		ids, _ := collect(t, reopened, len(all)-n)
		expectIDs(t, ids, all[n:]...)
		closeStream(t, reopened)
	}
}

func testConfirm(t *testing.T, s Subject) {
	src := s.New(t)
	stream, _ := open(t, src, "")
	s.Commit(t, "1")
	_, at := collect(t, stream, 1)
	stream.Confirm(at)
	s.Commit(t, "2")
	collect(t, stream, 1)
	closeStream(t, stream)

	// Reading row 2 does not confirm it, however often that happens.
	for range 3 {
		ctx, cancel := context.WithTimeout(t.Context(), caseTimeout)
		reopened, err := src.Open(ctx, at)
		cancel()
		if err != nil {
			t.Fatal(err)
		}
		ids, _ := collect(t, reopened, 1)
		expectIDs(t, ids, "2")
		closeStream(t, reopened)
	}
}

func testExclusiveLease(t *testing.T, s Subject) {
	ctx, cancel := context.WithTimeout(t.Context(), caseTimeout)
	defer cancel()
	first, err := s.New(t).Acquire(ctx, nil)
	if err != nil {
		t.Fatal(err)
	}

	waits := make(chan string, 10)
	got := make(chan database.Lease, 1)
	go func() {
		l, err := s.New(t).Acquire(ctx, func(holder string) { waits <- holder })
		if err != nil {
			t.Errorf("second acquire: %v", err)
		}
		got <- l
	}()
	select {
	case <-waits:
	case l := <-got:
		t.Fatalf("two holders (%v)", l)
	case <-ctx.Done():
		t.Fatal("the second Acquire neither returned nor reported that it is waiting")
	}
	if !first.Valid() {
		t.Error("the second Acquire invalidated the first lease")
	}
	release(t, first)
	if first.Valid() {
		t.Error("valid after release")
	}
	if second := <-got; second != nil {
		release(t, second)
	}
}

func testInvalidPositions(t *testing.T, s Subject) {
	src := s.New(t)
	stream, _ := open(t, src, "")
	closeStream(t, stream)
	for p, code := range map[source.Position]string{
		"":          fault.CodeCheckpointUnreadable,
		"x":         fault.CodeCheckpointUnreadable,
		"fake:7":    fault.CodeCheckpointUnreadable,
		"fake1?n=7": fault.CodeForeign, // of another source
	} {
		_, err := src.Open(t.Context(), p)
		if !fault.Is(err, code) || fault.ExitCode(err) != fault.ExitPosition {
			t.Errorf("position %q: %v, want %s", p, err, code)
		}
	}
}

func testAutoWithRows(t *testing.T, s Subject) {
	s.Commit(t, "1")
	ctx, cancel := context.WithTimeout(t.Context(), caseTimeout)
	defer cancel()
	src := s.New(t)
	lease, err := src.Acquire(ctx, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer release(t, lease)
	if _, err := src.Begin(ctx, database.First{Mode: source.StartAuto}); !fault.Is(err, fault.CodeStartChoice) {
		t.Errorf("auto with rows: %v", err)
	}
	if _, err := src.Begin(ctx, database.First{Mode: source.StartResume}); fault.ExitCode(err) != fault.ExitPosition {
		t.Errorf("resume without a checkpoint: %v", err)
	}
	// Intended tells the source that an earlier first start did not finish, and may have left objects on the server.
	if _, err := src.Begin(ctx, database.First{Mode: source.StartNow, Intended: true}); err != nil {
		t.Errorf("now after that: %v", err)
	}
}

// Simulates a crash between Begin and the first checkpoint. If the server stores the
// position, the next Begin returns it and rows committed in between are kept. Otherwise
// the first start begins again.
func testInterruptedFirstStart(t *testing.T, s Subject) {
	src := s.New(t)
	ctx, cancel := context.WithTimeout(t.Context(), caseTimeout)
	defer cancel()
	lease, err := src.Acquire(ctx, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := src.Begin(ctx, database.First{Mode: source.StartNow}); err != nil {
		t.Fatal(err)
	}
	want := []string{"2"}
	s.Commit(t, "1")
	if s.KeepsPlace {
		want = []string{"1", "2"}
	}
	at, err := src.Begin(ctx, database.First{Mode: source.StartNow, Intended: true})
	if err != nil {
		t.Fatal(err)
	}
	release(t, lease)
	stream, _ := open(t, src, at)
	defer closeStream(t, stream)
	s.Commit(t, "2")
	ids, _ := collect(t, stream, len(want))
	expectIDs(t, ids, want...)
}

func testStreamEnd(t *testing.T, s Subject) {
	stream, _ := open(t, s.New(t), "")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for {
		_, err := stream.Next(ctx)
		if err == context.Canceled { //nolint:errorlint // the contract: the cause itself
			break
		}
		if err != nil {
			t.Fatalf("next with a cancelled context: %v", err)
		}
	}
	closeStream(t, stream)
	if _, err := stream.Next(t.Context()); err == nil {
		t.Error("Next succeeded on a closed stream")
	}
}
