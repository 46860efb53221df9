package snapshot_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/internal/snapshot"
	"github.com/outboxd/outboxd/source"
)

// script is a stream of batches that were written down; behind them it waits, or ends with err.
type script struct {
	batches   []source.Batch
	err       error
	confirmed source.Position
}

func (s *script) Next(ctx context.Context) (source.Batch, error) {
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
func (s *script) Confirm(p source.Position) { s.confirmed = p }
func (*script) Close(context.Context) error { return nil }

func at(n int) source.Position {
	if n == 0 {
		return ""
	}
	return source.Position(fmt.Sprintf("x1?%03d", n))
}

func notBefore(a, b source.Position) bool { return a >= b }

// rows are of one table, named like it and numbered.
func rows(table *source.Table, from, to int) (all []source.Row) {
	for i := from; i <= to; i++ {
		all = append(all, source.Row{Table: table, Tx: &source.Tx{ID: fmt.Sprint(i)}, Index: uint32(i)})
	}
	return all
}

var known, fresh = &source.Table{Name: "k"}, &source.Table{Name: "f"}

// The pieces of a transaction are not parted, no place of the log is confirmed that the new tables still need,
// and it is over when the rows are read and the log is past their place.
func TestBeside(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &script{batches: []source.Batch{
			{Rows: rows(known, 1, 1)}, {Rows: rows(known, 2, 2), Position: at(5)}, // one transaction in two pieces
			{Rows: rows(known, 3, 3), Position: at(20)}, {Rows: rows(known, 4, 4), Position: at(30)},
		}}
		hold := make(chan struct{})
		seam := func(context.Context) (source.Position, source.Stream, error) {
			<-hold
			return at(10), &script{batches: []source.Batch{{Rows: rows(fresh, 1, 1), Position: at(10)}, {Rows: rows(fresh, 2, 2), Position: at(10), CaughtUp: true}}}, nil
		}
		j := snapshot.Beside(snapshot.Pair{Known: at(1)}, log, seam, notBefore, "")
		var got strings.Builder
		next := func() error {
			b, err := j.Next(t.Context())
			for _, r := range b.Rows {
				fmt.Fprintf(&got, "%s%d ", r.Table.Name, r.Index)
			}
			if b.Position != "" {
				j.Confirm(b.Position)
			}
			return err
		}
		if err := next(); err != nil {
			t.Fatal(err)
		}
		close(hold)
		synctest.Wait() // the place of the new tables is there, and has to wait for the transaction's end
		if err := next(); err != nil || got.String() != "k1 k2 " || log.confirmed != "" {
			t.Errorf("%q, confirmed %q, %v", got.String(), log.confirmed, err)
		}
		for range 20 {
			synctest.Wait()
			err := next()
			if errors.Is(err, source.ErrReopen) {
				for _, row := range []string{"k3", "f1", "f2"} {
					if !strings.Contains(got.String(), row) {
						t.Errorf("without %s: %s", row, got.String())
					}
				}
				if log.confirmed > at(10) {
					t.Errorf("confirmed %s, and the new tables stand at %s", log.confirmed, at(10))
				}
				_ = j.Close(t.Context())
				return
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		t.Errorf("not over after %s", got.String())
	})
}

// slow takes its time for each batch, and for the end behind them.
type slow struct {
	script
	each time.Duration
}

func (s *slow) Next(ctx context.Context) (source.Batch, error) {
	time.Sleep(s.each)
	return s.script.Next(ctx)
}

// When the new tables' rows are read and the log is past their place, the log is read on from there. A transaction must not
// be handed on in part then, nor before in a stream that goes on: what comes first from that place is another one.
func TestBesideEndsBetweenTransactions(t *testing.T) {
	for name, c := range map[string]struct {
		at   snapshot.Pair
		log  []source.Batch
		want string
	}{
		"for the first time": {snapshot.Pair{Known: at(1)},
			[]source.Batch{{Rows: rows(known, 1, 1), Position: at(20)}, {Rows: rows(known, 2, 2)}, {Rows: rows(known, 3, 3), Position: at(30)}}, "k1 f1 "},
		"again, and the log begins within a transaction": {snapshot.Pair{Known: at(15), New: at(10)},
			[]source.Batch{{Position: at(20)}, {Rows: rows(known, 2, 2)}, {Rows: rows(known, 3, 3), Position: at(30)}}, "k2 k3 f1 "},
		"again, and nothing more is in the log": {snapshot.Pair{Known: at(15), New: at(10)}, []source.Batch{{CaughtUp: true}}, "f1 "},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				log := &slow{script{batches: c.log}, 700 * time.Millisecond}
				there := &slow{script{batches: []source.Batch{{Rows: rows(fresh, 1, 1), Position: at(10), CaughtUp: true}}}, time.Second}
				seam := func(context.Context) (source.Position, source.Stream, error) { return at(10), there, nil }
				j := snapshot.Beside(c.at, log, seam, notBefore, "")
				var got strings.Builder
				var err error
				for err == nil {
					var b source.Batch
					b, err = j.Next(t.Context())
					for _, r := range b.Rows {
						fmt.Fprintf(&got, "%s%d ", r.Table.Name, r.Index)
					}
				}
				if !errors.Is(err, source.ErrReopen) || got.String() != c.want {
					t.Errorf("%v behind %s, want %s", err, got.String(), c.want)
				}
				_ = j.Close(t.Context())
			})
		})
	}
}

// A log that never says that its end is reached keeps the new tables waiting no longer than up to the end that it had.
func TestBesideOfABusyLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &script{batches: []source.Batch{{Position: at(20)}, {Position: at(40)}}}
		there := &script{batches: []source.Batch{{Rows: rows(fresh, 1, 1), Position: at(10), CaughtUp: true}}}
		seam := func(context.Context) (source.Position, source.Stream, error) { return at(10), there, nil }
		j := snapshot.Beside(snapshot.Pair{Known: at(15), New: at(10)}, log, seam, notBefore, at(30))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for n := 0; n == 0; {
			b, err := j.Next(ctx)
			if err != nil {
				t.Fatal(err)
			}
			n = len(b.Rows)
		}
		_ = j.Close(t.Context())
	})
}

// Taken in once more with nothing left to read, it is over behind the first transaction: no other may begin in it.
func TestBesideEndsBeforeAnotherTransaction(t *testing.T) {
	for range 50 {
		synctest.Test(t, func(t *testing.T) {
			log := &script{batches: []source.Batch{{Rows: rows(known, 2, 2), Position: at(30)}, {Rows: rows(known, 3, 3)}}}
			seam := func(context.Context) (source.Position, source.Stream, error) { return at(20), nil, nil }
			j := snapshot.Beside(snapshot.Pair{Known: at(15), New: at(20)}, log, seam, notBefore, "")
			n, err := 0, error(nil)
			for err == nil {
				var b source.Batch
				b, err = j.Next(t.Context())
				n += len(b.Rows)
			}
			if !errors.Is(err, source.ErrReopen) || n != 1 {
				t.Errorf("%d rows, %v", n, err)
			}
			_ = j.Close(t.Context())
		})
	}
}

// Where tables are taken in once more after a restart, no place forgets how far they were.
func TestBesideKeepsThePlaceOfTheNew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &script{batches: []source.Batch{{Rows: rows(known, 1, 1), Position: at(5)}}}
		seam := func(context.Context) (source.Position, source.Stream, error) {
			time.Sleep(time.Second)
			return at(10), nil, nil
		}
		j := snapshot.Beside(snapshot.Pair{Known: at(1), New: at(10)}, log, seam, notBefore, "")
		b, err := j.Next(t.Context())
		if pair, joining := snapshot.PairOf(b.Position); err != nil || !joining || pair.Known != at(5) || pair.New != at(10) {
			t.Errorf("behind the first rows: %q, %v", b.Position, err)
		}
		_ = j.Close(t.Context())
	})
}

// What the known tables had is passed over, and the places within a batch go with the rows that are left.
func TestBehind(t *testing.T) {
	t.Parallel()
	all := append(rows(known, 1, 2), rows(fresh, 3, 4)...)
	all = append(all, rows(known, 5, 5)...)
	log := &script{batches: []source.Batch{{Rows: all, Position: at(50), At: func(n int) source.Position { return at(n * 10) }}}}
	had := func(r *source.Row) bool { return r.Table == known && r.Index < 4 }
	j := snapshot.Behind(snapshot.Pair{Known: at(40), New: at(1)}, log, notBefore, had)
	b, err := j.Next(t.Context())
	if err != nil || len(b.Rows) != 3 || b.Rows[0].Index != 3 || b.Rows[2].Index != 5 {
		t.Fatalf("%+v, %v", b.Rows, err)
	}
	pair, joining := snapshot.PairOf(b.At(1))
	if !joining || pair.New != at(30) || pair.Known != at(40) {
		t.Errorf("behind the first row: %q", b.At(1))
	}
	if b.At(2) != at(40) || b.Position != at(50) {
		t.Errorf("where they meet: %q, then %q", b.At(2), b.Position)
	}
	if _, err := j.Next(t.Context()); !errors.Is(err, source.ErrReopen) {
		t.Errorf("behind that: %v", err)
	}
}
