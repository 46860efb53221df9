package snapshot

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// fakeReader serves tables with the rows 1 to Through. If hang is set, it blocks after the last row.
type fakeReader struct {
	hang     bool
	finished bool
}

func (r *fakeReader) ReadTable(ctx context.Context, t Table, _ string, w *Writer) error {
	w.Begin(&source.Table{Name: t.Name}, []int{0}, nil)
	last, _ := strconv.Atoi(t.Through[0])
	for i := 1; i <= last; i++ {
		id := [][]byte{[]byte(strconv.Itoa(i))}
		if err := w.Add(id, id); err != nil {
			return err
		}
	}
	if r.hang {
		<-ctx.Done()
	}
	return ctx.Err()
}

func (*fakeReader) TableName(t Table) string { return t.Name }

func (*fakeReader) Interrupt(_ context.Context, wait func(time.Duration) bool) { wait(time.Second) }

func (r *fakeReader) Finish() { r.finished = true }

// testConfig describes a snapshot of 1500 rows in table a and 2 in table b.
func testConfig(r Reader) Config {
	return Config{
		Reader: r, Progress: &Progress{}, Logger: zap.NewNop(),
		Cursor: &Cursor{At: time.Now(), Tables: []Table{
			{Name: "a", Order: []string{"id"}, Through: []string{"1500"}}, {Name: "b", Order: []string{"id"}, Through: []string{"2"}},
		}},
		Position: func(c *Cursor) source.Position {
			if c == nil {
				return "end"
			}
			return source.Position(c.Text())
		},
	}
}

func mustNext(t *testing.T, s database.Stream) source.Batch {
	t.Helper()
	b, err := s.Next(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestStreamWithoutALogHasNoStats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := Start(testConfig(&fakeReader{}))
		defer s.Close(t.Context())
		expect.Equal(t, "bytes", s.ReceivedBytes(), 0)
		expect.Equal(t, "wait", s.Waiting(), nil)
		expect.Equal(t, "retention", s.Retention(), database.Retention{})
	})
}

func TestStreamYieldsTablesThenLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &fakeReader{}
		cfg := testConfig(r)
		cfg.Log = &fakeStream{batches: []source.Batch{{Position: at(7)}}}
		s := Start(cfg)
		defer s.Close(t.Context())

		c, err := ParseCursor(string(mustNext(t, s).Position))
		if err != nil || c.Done != 1000 || c.Tables[0].After[0] != "1000" {
			t.Fatalf("cursor after the first batch = %+v, %v", c, err)
		}
		synctest.Wait()
		if p := cfg.Progress.Load(); p.Table != "a" || p.Rows < 1000 || p.Estimate < p.Rows {
			t.Errorf("progress = %+v", p)
		}
		if c, err = ParseCursor(string(mustNext(t, s).Position)); err != nil || c.Done != 1500 || c.Tables[0].Name != "b" {
			t.Fatalf("cursor after table a = %+v, %v", c, err)
		}
		if b := mustNext(t, s); len(b.Rows) != 2 || b.Position != "end" || b.CaughtUp {
			t.Errorf("last snapshot batch = %+v", b)
		}
		if b := mustNext(t, s); b.Position != at(7) || !r.finished || cfg.Progress.Load() != nil {
			t.Errorf("after the snapshot: position %q, finished = %t, progress = %v", b.Position, r.finished, cfg.Progress.Load())
		}
	})
}

func TestStreamSkipsLateRows(t *testing.T) {
	cfg := testConfig(&fakeReader{})
	cfg.Cursor.Tables, cfg.Late, cfg.Reopen = cfg.Cursor.Tables[1:], &LateRows{}, true
	cfg.Late.Add("", "b", [][]byte{[]byte("1")})
	cfg.Late.Add("", "a", [][]byte{[]byte("2")})
	s := Start(cfg)
	defer s.Close(t.Context())
	if b := mustNext(t, s); len(b.Rows) != 1 || string(b.Rows[0].Values[0].Data) != "2" || !b.CaughtUp {
		t.Errorf("batch = %+v, want only row 2 and CaughtUp", b)
	}
	if last := s.LastReceived(); last == last.Round(0) {
		t.Errorf("LastReceived = %s, without a monotonic clock reading", last)
	}
	if _, err := s.Next(t.Context()); !errors.Is(err, database.ErrReopen) {
		t.Errorf("after the snapshot: %v, want ErrReopen", err)
	}
}

func TestStreamReportsLogFailureDuringSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, errLog, ended := &fakeReader{hang: true}, errors.New("connection lost"), make(chan struct{})
		cfg := testConfig(r)
		cfg.Log, cfg.LogEnded = &fakeStream{err: errLog}, ended
		s := Start(cfg)
		mustNext(t, s)
		close(ended)
		if _, err := s.Next(t.Context()); !errors.Is(err, errLog) {
			t.Errorf("Next = %v, want the log's error", err)
		}
		if err := s.Close(t.Context()); err != nil || r.finished {
			t.Errorf("Close = %v, finished = %t; want the view left open", err, r.finished)
		}
	})
}
