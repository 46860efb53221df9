package snapshot

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// fakeStream yields the given batches, then returns err or blocks.
type fakeStream struct {
	database.NoStats
	batches   []source.Batch
	err       error
	confirmed source.Position
}

func (s *fakeStream) Next(ctx context.Context) (source.Batch, error) {
	if len(s.batches) > 0 {
		b := s.batches[0]
		s.batches = s.batches[1:]
		return b, nil
	}
	if s.err != nil {
		return source.Batch{}, s.err
	}
	<-ctx.Done()
	return source.Batch{}, ctx.Err()
}
func (s *fakeStream) Confirm(p source.Position) { s.confirmed = p }
func (*fakeStream) Close(context.Context) error { return nil }

func at(n int) source.Position {
	if n == 0 {
		return ""
	}
	return source.Position(fmt.Sprintf("x1?%03d", n))
}

func atOrAfter(a, b source.Position) bool { return a >= b }

// rows returns rows numbered from..to, each in its own transaction.
func rows(table *source.Table, from, to int) (all []source.Row) {
	for i := from; i <= to; i++ {
		all = append(all, source.Row{Table: table, Tx: &source.Tx{ID: fmt.Sprint(i)}, Index: uint32(i)})
	}
	return all
}

var knownTable, addedTable = &source.Table{Name: "k"}, &source.Table{Name: "f"}

// Merge keeps the pieces of a transaction together, confirms no position that the added tables still
// need, and ends when the snapshot is complete and the log has passed the boundary.
func TestMergeInterleavesLogAndSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &fakeStream{batches: []source.Batch{
			{Rows: rows(knownTable, 1, 1)}, {Rows: rows(knownTable, 2, 2), Position: at(5)}, // one transaction in two pieces
			{Rows: rows(knownTable, 3, 3), Position: at(20)}, {Rows: rows(knownTable, 4, 4), Position: at(30)},
		}}
		hold := make(chan struct{})
		boundary := func(context.Context) (source.Position, database.Stream, error) {
			<-hold
			return at(10), &fakeStream{batches: []source.Batch{{Rows: rows(addedTable, 1, 1), Position: at(10)}, {Rows: rows(addedTable, 2, 2), Position: at(10), CaughtUp: true}}}, nil
		}
		s := Merge(Pair{Known: at(1)}, log, boundary, atOrAfter, "")
		var got strings.Builder
		next := func() error {
			b, err := s.Next(t.Context())
			for _, r := range b.Rows {
				fmt.Fprintf(&got, "%s%d ", r.Table.Name, r.Index)
			}
			if b.Position != "" {
				s.Confirm(b.Position)
			}
			return err
		}
		if err := next(); err != nil {
			t.Fatal(err)
		}
		close(hold)
		synctest.Wait() // the boundary is ready but must wait for the end of the transaction
		if err := next(); err != nil || got.String() != "k1 k2 " || log.confirmed != "" {
			t.Errorf("%q, confirmed %q, %v", got.String(), log.confirmed, err)
		}
		for range 20 {
			synctest.Wait()
			err := next()
			if errors.Is(err, database.ErrReopen) {
				for _, row := range []string{"k3", "f1", "f2"} {
					if !strings.Contains(got.String(), row) {
						t.Errorf("%s is missing from %s", row, got.String())
					}
				}
				if log.confirmed > at(10) {
					t.Errorf("confirmed %s, which is after the boundary %s", log.confirmed, at(10))
				}
				_ = s.Close(t.Context())
				return
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		t.Errorf("the stream did not end after %s", got.String())
	})
}

// slowStream sleeps before every call to Next.
type slowStream struct {
	fakeStream
	delay time.Duration
}

func (s *slowStream) Next(ctx context.Context) (source.Batch, error) {
	time.Sleep(s.delay)
	return s.fakeStream.Next(ctx)
}

// The next stream reads from the boundary and yields another transaction first. So Merge must not end
// with a partly delivered transaction, whether it or an earlier stream delivered that part.
func TestMergeEndsBetweenTransactions(t *testing.T) {
	for name, c := range map[string]struct {
		at   Pair
		log  []source.Batch
		want string
	}{
		"first attempt": {Pair{Known: at(1)},
			[]source.Batch{{Rows: rows(knownTable, 1, 1), Position: at(20)}, {Rows: rows(knownTable, 2, 2)}, {Rows: rows(knownTable, 3, 3), Position: at(30)}}, "k1 f1 "},
		"resumed within a transaction": {Pair{Known: at(15), New: at(10)},
			[]source.Batch{{Position: at(20)}, {Rows: rows(knownTable, 2, 2)}, {Rows: rows(knownTable, 3, 3), Position: at(30)}}, "k2 k3 f1 "},
		"resumed at the end of the log": {Pair{Known: at(15), New: at(10)}, []source.Batch{{CaughtUp: true}}, "f1 "},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				log := &slowStream{fakeStream{batches: c.log}, 700 * time.Millisecond}
				existing := &slowStream{fakeStream{batches: []source.Batch{{Rows: rows(addedTable, 1, 1), Position: at(10), CaughtUp: true}}}, time.Second}
				boundary := func(context.Context) (source.Position, database.Stream, error) { return at(10), existing, nil }
				s := Merge(c.at, log, boundary, atOrAfter, "")
				var got strings.Builder
				var err error
				for err == nil {
					var b source.Batch
					b, err = s.Next(t.Context())
					for _, r := range b.Rows {
						fmt.Fprintf(&got, "%s%d ", r.Table.Name, r.Index)
					}
				}
				if !errors.Is(err, database.ErrReopen) || got.String() != c.want {
					t.Errorf("%v after %s, want %s", err, got.String(), c.want)
				}
				_ = s.Close(t.Context())
			})
		})
	}
}

// If the log never reports CaughtUp, the snapshot waits only until the log passes logEnd.
func TestMergeDoesNotStarveSnapshotOnBusyLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &fakeStream{batches: []source.Batch{{Position: at(20)}, {Position: at(40)}}}
		existing := &fakeStream{batches: []source.Batch{{Rows: rows(addedTable, 1, 1), Position: at(10), CaughtUp: true}}}
		boundary := func(context.Context) (source.Position, database.Stream, error) { return at(10), existing, nil }
		s := Merge(Pair{Known: at(15), New: at(10)}, log, boundary, atOrAfter, at(30))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for n := 0; n == 0; {
			b, err := s.Next(ctx)
			if err != nil {
				t.Fatal(err)
			}
			n = len(b.Rows)
		}
		_ = s.Close(t.Context())
	})
}

// A resumed Merge with no rows left ends after the first transaction, before another one starts.
func TestMergeEndsBeforeAnotherTransaction(t *testing.T) {
	for range 50 {
		synctest.Test(t, func(t *testing.T) {
			log := &fakeStream{batches: []source.Batch{{Rows: rows(knownTable, 2, 2), Position: at(30)}, {Rows: rows(knownTable, 3, 3)}}}
			boundary := func(context.Context) (source.Position, database.Stream, error) { return at(20), nil, nil }
			s := Merge(Pair{Known: at(15), New: at(20)}, log, boundary, atOrAfter, "")
			n, err := 0, error(nil)
			for err == nil {
				var b source.Batch
				b, err = s.Next(t.Context())
				n += len(b.Rows)
			}
			if !errors.Is(err, database.ErrReopen) || n != 1 {
				t.Errorf("%d rows, %v", n, err)
			}
			_ = s.Close(t.Context())
		})
	}
}

func TestResumedMergeKeepsPositionOfAddedTables(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &fakeStream{batches: []source.Batch{{Rows: rows(knownTable, 1, 1), Position: at(5)}}}
		boundary := func(context.Context) (source.Position, database.Stream, error) {
			time.Sleep(time.Second)
			return at(10), nil, nil
		}
		s := Merge(Pair{Known: at(1), New: at(10)}, log, boundary, atOrAfter, "")
		b, err := s.Next(t.Context())
		if pair, ok := ParsePair(b.Position); err != nil || !ok || pair.Known != at(5) || pair.New != at(10) {
			t.Errorf("position after the first rows: %q, %v", b.Position, err)
		}
		_ = s.Close(t.Context())
	})
}

// CatchUp drops delivered rows and keeps Batch.At aligned with the remaining ones.
func TestCatchUpDropsDeliveredRows(t *testing.T) {
	t.Parallel()
	all := append(rows(knownTable, 1, 2), rows(addedTable, 3, 4)...)
	all = append(all, rows(knownTable, 5, 5)...)
	log := &fakeStream{batches: []source.Batch{{Rows: all, Position: at(50), At: func(n int) source.Position { return at(n * 10) }}}}
	delivered := func(r *source.Row) bool { return r.Table == knownTable && r.Index < 4 }
	s := CatchUp(Pair{Known: at(40), New: at(1)}, log, atOrAfter, delivered)
	b, err := s.Next(t.Context())
	if err != nil || len(b.Rows) != 3 || b.Rows[0].Index != 3 || b.Rows[2].Index != 5 {
		t.Fatalf("%+v, %v", b.Rows, err)
	}
	pair, ok := ParsePair(b.At(1))
	if !ok || pair.New != at(30) || pair.Known != at(40) {
		t.Errorf("position after the first row: %q", b.At(1))
	}
	if b.At(2) != at(40) || b.Position != at(50) {
		t.Errorf("where the positions meet: %q, then %q", b.At(2), b.Position)
	}
	if _, err := s.Next(t.Context()); !errors.Is(err, database.ErrReopen) {
		t.Errorf("after catching up: %v", err)
	}
}
