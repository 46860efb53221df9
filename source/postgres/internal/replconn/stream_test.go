package replconn

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/wiretest"
)

// walsender is a scripted server at the other end of a pipe, in a synctest bubble.
type walsender struct {
	t        *testing.T
	conn     net.Conn
	mu       sync.Mutex
	reported []uint64 // the LSN of each status update
}

func testConfig(from uint64, walEnd *WALEnd) StreamConfig {
	start := position.Position{System: "7", Timeline: 1, Database: "d", Slot: "s", Publication: 2, LSN: pglogrepl.LSN(from)}
	return StreamConfig{
		Decoder:   pgoutput.Config{Start: start, Tables: []pgsql.Table{{Schema: "public", Name: "outbox"}}, Logger: zap.NewNop()},
		Confirmed: start.LSN, WALEnd: walEnd,
	}
}

func startWalsender(t *testing.T, from uint64) (*walsender, *Stream) {
	return startWalsenderWith(t, from, &WALEnd{})
}

// startWalsenderWith is for a server whose WAL may extend past what it has decoded.
func startWalsenderWith(t *testing.T, from uint64, walEnd *WALEnd) (*walsender, *Stream) {
	return startWalsenderFor(t, testConfig(from, walEnd))
}

func startWalsenderFor(t *testing.T, cfg StreamConfig) (*walsender, *Stream) {
	ours, theirs := net.Pipe()
	w := &walsender{t: t, conn: theirs}
	go w.listen()
	s, err := startStream(&pgconn.HijackedConn{Conn: ours, Frontend: pgproto3.NewFrontend(ours, ours)}, cfg)
	if err != nil {
		t.Fatal(err)
	}
	return w, s
}

func (w *walsender) listen() {
	head := make([]byte, 5)
	for {
		if _, err := io.ReadFull(w.conn, head); err != nil {
			return
		}
		body := make([]byte, binary.BigEndian.Uint32(head[1:])-4)
		if _, err := io.ReadFull(w.conn, body); err != nil {
			return
		}
		switch head[0] {
		case 'd':
			w.mu.Lock()
			w.reported = append(w.reported, binary.BigEndian.Uint64(body[9:]))
			w.mu.Unlock()
		case 'X':
			_ = w.conn.Close()
			return
		}
	}
}

func (w *walsender) send(messages ...wiretest.Message) {
	for _, m := range messages {
		if _, err := w.conn.Write(m); err != nil {
			w.t.Errorf("send: %v", err)
		}
	}
}

func (w *walsender) row(commit, end uint64, id string) {
	w.send(wiretest.XLogData(commit, wiretest.Begin(commit)), wiretest.XLogData(commit, wiretest.Relation(1, "public", "outbox", wiretest.Col("id", 20))),
		wiretest.XLogData(commit, wiretest.Insert(1, id)), wiretest.XLogData(commit, wiretest.Commit(commit, end)))
}

func (w *walsender) statuses() (n int, last uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.reported) == 0 {
		return 0, 0
	}
	return len(w.reported), w.reported[len(w.reported)-1]
}

// next returns the next batch, or nil if none arrives in time.
func next(t *testing.T, s *Stream, wait time.Duration) *source.Batch {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), wait)
	defer cancel()
	b, err := s.Next(ctx)
	if ctx.Err() != nil {
		return nil
	}
	if err != nil {
		t.Fatalf("next: %v", err)
	}
	return &b
}

func lsn(t *testing.T, p source.Position) uint64 {
	t.Helper()
	at, err := position.Parse(p)
	if err != nil {
		t.Fatal(err)
	}
	return uint64(at.LSN)
}

func mustClose(t *testing.T, s *Stream) {
	t.Helper()
	if err := s.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

// I2: neither reading nor keepalives advance the LSN that is reported to the server.
func TestStreamReportsOnlyConfirmedLSN(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, s := startWalsender(t, 0x50)
		w.row(0x100, 0x130, "1")
		b := next(t, s, time.Second)
		w.send(wiretest.Keepalive(0x500, true))
		time.Sleep(10 * time.Second)
		if n, last := w.statuses(); n == 0 || last != 0x50 {
			t.Errorf("reported %#x in %d statuses before any confirmation", last, n)
		}
		if urgent := next(t, s, time.Second); urgent == nil || !urgent.Urgent { // this lets the stream read again
			t.Errorf("batch after a reply request = %+v, want an urgent one", urgent)
		}
		synctest.Wait()
		s.Confirm(b.Position)
		synctest.Wait()
		if _, last := w.statuses(); last != 0x130 {
			t.Errorf("reported %#x after confirming 0x130", last)
		}
		mustClose(t, s)
	})
}

// At low rates Next reads the connection itself. It still reacts to everything else, and the background goroutine
// takes over when Next is not called any more.
func TestNextTakesTurnsWithBackground(t *testing.T) {
	t.Parallel()
	errAbort := errors.New("abort")
	for _, name := range []string{"row", "cancel", "abort", "server closes", "close"} {
		synctest.Test(t, func(t *testing.T) {
			ours, theirs := net.Pipe()
			w, abort, cfg := &walsender{t: t, conn: theirs}, make(chan error, 1), testConfig(0x50, &WALEnd{})
			go w.listen()
			cfg.Abort = abort
			s, err := startStream(&pgconn.HijackedConn{Conn: ours, Frontend: pgproto3.NewFrontend(ours, ours)}, cfg)
			if err != nil {
				t.Fatal(err)
			}
			defer mustClose(t, s)
			w.row(0x100, 0x130, "1")
			first := next(t, s, time.Second)
			synctest.Wait()
			if len(s.turn) == 0 {
				t.Fatal("the background goroutine kept the turn at a low rate")
			}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			result := make(chan error, 1)
			go func() {
				_, err := s.Next(ctx)
				result <- err
			}()
			synctest.Wait()
			s.Confirm(first.Position)
			synctest.Wait()
			if _, last := w.statuses(); last != 0x130 || len(result) > 0 {
				t.Fatalf("reported %#x after confirming 0x130; Next has returned: %t", last, len(result) > 0)
			}

			var want error
			switch name {
			case "row":
				w.row(0x200, 0x230, "2")
			case "cancel":
				want = context.Canceled
				cancel()
			case "abort":
				want = errAbort
				abort <- errAbort
			case "server closes":
				_ = theirs.Close()
			case "close":
				mustClose(t, s)
			}
			synctest.Wait()
			if len(result) == 0 {
				t.Fatalf("%s: Next has not returned", name)
			}
			if err := <-result; name == "server closes" || name == "close" {
				if <-s.Ended(); err == nil {
					t.Errorf("%s: Next returned no error", name)
				}
				return
			} else if !errors.Is(err, want) {
				t.Errorf("%s: Next returned %v, want %v", name, err, want)
			}
			before, _ := w.statuses()
			time.Sleep(2*StatusInterval + time.Second)
			if after, _ := w.statuses(); after < before+2 {
				t.Errorf("%s: %d status updates in two intervals without a call of Next", name, after-before)
			}
		})
	}
}

func TestStreamSendsStatusUnderBackpressure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, s := startWalsender(t, 0x50)
		w.row(0x100, 0x130, "1")
		time.Sleep(5 * time.Minute)
		if n, _ := w.statuses(); n < int(5*time.Minute/StatusInterval)-1 {
			t.Errorf("%d statuses in five minutes without a reader", n)
		}
		if b := next(t, s, time.Second); b == nil || len(b.Rows) != 1 {
			t.Errorf("batch %+v after the pause", b)
		}
		mustClose(t, s)
	})
}

// I2: idle progress comes after 60 s or 16 MiB, or immediately when the server requests a reply. It comes sooner after
// a burst of writes and after the start, so that the server can release WAL.
func TestStreamIdleProgress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, s := startWalsender(t, 0x50)
		// Keepalives prevent the stream from timing out.
		stop := make(chan struct{})
		var end atomic.Uint64
		end.Store(0x60)
		var keepalives sync.WaitGroup
		keepalives.Go(func() {
			for {
				select {
				case <-time.After(time.Second):
					w.send(wiretest.Keepalive(end.Load(), false))
				case <-stop:
					return
				}
			}
		})
		if b := next(t, s, 10*time.Second); b == nil || b.Position != "" || !b.CaughtUp {
			t.Errorf("CaughtUp is not reported: %+v", b)
		}
		if b := next(t, s, 5*time.Second); b == nil || lsn(t, b.Position) != 0x60 {
			t.Errorf("no progress after the start: %+v", b)
		}
		if b := next(t, s, time.Minute); b != nil {
			t.Errorf("progress although the WAL did not advance: %+v", b)
		}
		end.Store(0x68)
		if b := next(t, s, 5*time.Second); b == nil || lsn(t, b.Position) != 0x68 {
			t.Errorf("no progress after a minute: %+v", b)
		}
		end.Store(0x6a)
		if b := next(t, s, 50*time.Second); b != nil {
			t.Errorf("progress too early: %+v", b)
		}
		if b := next(t, s, 15*time.Second); b == nil || lsn(t, b.Position) != 0x6a {
			t.Errorf("no progress after another minute: %+v", b)
		}
		end.Store(0x60 + 4*IdleBytes)
		if b := next(t, s, 2*time.Second); b == nil || lsn(t, b.Position) != 0x60+4*IdleBytes || !b.Urgent {
			t.Errorf("no urgent progress after 64 MiB: %+v", b)
		}
		end.Store(0x68 + 4*IdleBytes)
		if b := next(t, s, 5*time.Second); b == nil || lsn(t, b.Position) != 0x68+4*IdleBytes {
			t.Errorf("no progress soon after a burst: %+v", b)
		}
		time.Sleep(2 * turnInterval) // until the pipe has a reader again; two blocked writers would stop the fake clock
		w.send(wiretest.Keepalive(0x70+4*IdleBytes, true))
		if b := next(t, s, 500*time.Millisecond); b == nil || !b.Urgent {
			t.Errorf("batch after a reply request = %+v, want an urgent one", b)
		}
		close(stop)
		keepalives.Wait()
		mustClose(t, s)
	})
}

// A keepalive shows how far the server has decoded, which may be before the end of the WAL.
func TestStreamIsCaughtUpOnlyAtWALEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		walEnd := &WALEnd{}
		walEnd.Observe(0x1001)
		w, s := startWalsenderWith(t, 0x50, walEnd)
		expect := func(at uint64, ends ...bool) {
			t.Helper()
			w.send(wiretest.Keepalive(at, false))
			var got []bool
			for b := next(t, s, time.Second); b != nil; b = next(t, s, time.Second) {
				got = append(got, b.CaughtUp)
			}
			if !slices.Equal(got, ends) {
				t.Errorf("keepalive at %#x: CaughtUp = %v, want %v", at, got, ends)
			}
		}
		expect(0x800)
		expect(0x1001, true)
		walEnd.Observe(0x3001)
		expect(0x2001) // slightly behind still counts
		walEnd.Observe(0x5001)
		expect(0x2002, false)
		expect(0x3002)
		walEnd.Observe(0x6000) // a page boundary may be inside a record
		expect(0x5001, true)
		mustClose(t, s)
	})
}

// A server that is silent while it decodes a large transaction starts over with each stream. It gets more time until
// it has passed the WAL that existed then.
func TestStreamExtendsSilenceLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		walEnd := &WALEnd{}
		walEnd.Observe(0x1001)
		silence := func(at uint64) time.Duration {
			w, s := startWalsenderWith(t, 0x50, walEnd)
			w.send(wiretest.Keepalive(at, false))
			began := time.Now()
			for {
				if _, err := s.Next(t.Context()); err != nil {
					_ = w.conn.Close()
					return time.Since(began)
				}
			}
		}
		first := silence(0x60)
		for i, last := 0, first; i < 5; i++ {
			now := silence(0x61 + uint64(i)) // each attempt gets a little further
			if now < last*3/2 {
				t.Errorf("the limit grew from %v to only %v", last, now)
			}
			last = now
		}
		if now := silence(0x1001); now > first {
			t.Errorf("after the old end of the WAL, the limit is still %v", now)
		}
	})
}

// I3: a keepalive inside a transaction is not a resume point.
func TestStreamIgnoresKeepalivesInsideTransactions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, s := startWalsender(t, 0x50)
		w.send(wiretest.XLogData(0x100, wiretest.Begin(0x100)), wiretest.XLogData(0x100, wiretest.Relation(1, "public", "outbox", wiretest.Col("id", 20))),
			wiretest.XLogData(0x100, wiretest.Insert(1, "1")), wiretest.Keepalive(0x200, true))
		if b := next(t, s, 5*time.Second); b != nil {
			t.Errorf("batch %+v inside a transaction", b)
		}
		w.send(wiretest.XLogData(0x100, wiretest.Commit(0x100, 0x130)))
		if b := next(t, s, time.Second); b == nil || lsn(t, b.Position) != 0x130 {
			t.Errorf("batch %+v at the commit", b)
		}
		mustClose(t, s)
	})
}

// I2: while the process was frozen, the server requested a reply and then sent a later transaction.
func TestStreamPositionsNeverDecrease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, s := startWalsender(t, 0x50)
		w.send(slices.Concat(wiretest.Keepalive(0x140, true), wiretest.XLogData(0x1d0, wiretest.Begin(0x1d0)),
			wiretest.XLogData(0x1d0, wiretest.Relation(1, "public", "outbox", wiretest.Col("id", 20))), wiretest.XLogData(0x1d0, wiretest.Insert(1, "1")), wiretest.XLogData(0x1d0, wiretest.Commit(0x1d0, 0x200))))
		if b := next(t, s, time.Second); b == nil || lsn(t, b.Position) != 0x200 {
			t.Errorf("batch %+v", b)
		}
		if b := next(t, s, time.Second); b == nil || !b.Urgent || lsn(t, b.Position) != 0x200 {
			t.Errorf("batch after a reply request = %+v, want an urgent one at 0x200", b)
		}
		mustClose(t, s)
	})
}

func TestStreamReassemblesFragmentedMessages(t *testing.T) {
	t.Parallel()
	for _, size := range []int{3 * bufferBytes, 2 * largeBytes} {
		synctest.Test(t, func(t *testing.T) {
			w, s := startWalsender(t, 0x50)
			big, other := strings.Repeat("x", size), strings.Repeat("y", size)
			var all wiretest.Message
			for _, m := range []wiretest.Message{
				wiretest.XLogData(1, wiretest.Begin(0x100)), wiretest.XLogData(1, wiretest.Relation(1, "public", "outbox", wiretest.Col("id", 25))),
				wiretest.XLogData(1, wiretest.Insert(1, big)), wiretest.XLogData(1, wiretest.Insert(1, "small")), wiretest.XLogData(1, wiretest.Insert(1, other)),
				wiretest.XLogData(1, wiretest.Insert(1, "last")), wiretest.XLogData(1, wiretest.Commit(0x100, 0x130)),
			} {
				all = append(all, m...)
			}
			go func() {
				for len(all) > 0 {
					n := min(len(all), 70001)
					if len(all) < 200 {
						n = 1
					}
					w.send(all[:n])
					all = all[n:]
				}
			}()
			var rows []source.Row
			for len(rows) < 4 {
				b := next(t, s, time.Minute)
				if b == nil {
					t.Fatal("no batch arrived")
				}
				rows = append(rows, b.Rows...)
			}
			for i, want := range []string{big, "small", other, "last"} {
				if string(rows[i].Values[0].Data) != want {
					t.Errorf("%d bytes: value %d is not what was sent", size, i)
				}
			}
			mustClose(t, s)
		})
	}
}

// A second copy of a large row could exceed the container's memory limit.
//
//test:tier norace
func TestStreamKeepsLargeRowsOnce(t *testing.T) {
	const size = 64 << 20
	message := append(append(wiretest.XLogData(1, wiretest.Begin(0x100)), wiretest.XLogData(1, wiretest.Relation(1, "public", "outbox", wiretest.Col("id", 25)))...),
		append(wiretest.XLogData(1, wiretest.Insert(1, strings.Repeat("x", size))), wiretest.XLogData(1, wiretest.Commit(0x100, 0x130))...)...)
	w, s := startWalsender(t, 0x50)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		w.send(message)
	}()
	for rows := 0; rows == 0; {
		b := next(t, s, time.Minute)
		if b == nil {
			t.Fatal("no batch arrived")
		}
		rows += len(b.Rows)
	}
	runtime.ReadMemStats(&after)
	if took := after.TotalAlloc - before.TotalAlloc; took > size*5/4 {
		t.Errorf("%d MiB for a row of %d", took>>20, size>>20)
	}
	<-sent // the commit follows the row
	mustClose(t, s)
}

// warning returns an object_not_in_prerequisite_state notice raised by the given server source file.
func warning(file, message string) wiretest.Message {
	return wiretest.Frame('N', append(wiretest.Message{'S'}.Str("WARNING"), append(wiretest.Message{'C'}.Str("55000"), append(wiretest.Message{'F'}.Str(file), append(wiretest.Message{'M'}.Str(message), 0)...)...)...))
}

// The warning about a disconnected standby has the same SQLSTATE as the one about a skipped publication.
func TestUnrelatedWarningsDoNotEndStream(t *testing.T) {
	w, s := startWalsender(t, 0x50)
	w.send(warning("slot.c", `replication slot "standby" specified in parameter "synchronized_standby_slots" does not have active_pid`))
	w.row(0x100, 0x130, "1")
	if b := next(t, s, time.Minute); b == nil || len(b.Rows) != 1 {
		t.Errorf("got %+v", b)
	}
	mustClose(t, s)
}

func TestStreamEnds(t *testing.T) {
	t.Parallel()
	failed := wiretest.Frame('E', append(wiretest.Message{'S'}.Str("FATAL"), append(wiretest.Message{'C'}.Str("42704"), append(wiretest.Message{'M'}.Str("publication \"p\" does not exist"), 0)...)...))
	for name, c := range map[string]struct {
		script func(*walsender)
		code   string
	}{
		"server closes":       {func(w *walsender) { _ = w.conn.Close() }, ""},
		"server ends copy":    {func(w *walsender) { w.send(wiretest.Frame('c', nil)) }, ""},
		"publication dropped": {func(w *walsender) { w.send(failed) }, fault.CodePublicationLost},
		"publication is skipped": {func(w *walsender) {
			w.send(warning("pgoutput.c", "skipped loading publication"))
		}, fault.CodePublicationLost},
		"undecodable WAL":      {func(w *walsender) { w.send(wiretest.XLogData(1, wiretest.Message{'?'})) }, ""},
		"invalid frame length": {func(w *walsender) { w.send(wiretest.Message{'d', 0xff, 0xff, 0xff, 0xff}) }, ""},
		"server is silent":     {func(*walsender) {}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w, s := startWalsender(t, 0x50)
				c.script(w)
				_, err := s.Next(t.Context())
				if err == nil {
					t.Fatal("the stream did not end")
				}
				if f := fault.As(err); (f == nil) != (c.code == "") || f != nil && f.Code != c.code {
					t.Errorf("ended with %v", err)
				}
				_ = w.conn.Close()
			})
		})
	}
}

// The last confirmation reaches the server even after a fault has ended the stream.
func TestStreamCloseReportsLastConfirmation(t *testing.T) {
	t.Parallel()
	for _, ended := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w, s := startWalsender(t, 0x50)
			w.row(0x100, 0x130, "1")
			b := next(t, s, time.Second)
			if ended {
				w.send(warning("pgoutput.c", "skipped loading publication"))
				if _, err := s.Next(t.Context()); fault.As(err) == nil {
					t.Errorf("the stream ends with %v", err)
				}
			}
			s.Confirm(b.Position)
			mustClose(t, s)
			if _, last := w.statuses(); last != 0x130 {
				t.Errorf("last reported %#x", last)
			}
		})
	}
}

// Allocations between the connection and the engine are per read and per batch, not per row.
func TestStreamAllocations(t *testing.T) {
	for _, c := range []struct {
		transactions, each int
		limit              float64
	}{{30, 10, 20}, {300, 1, 30}, {1, 1, 10}} {
		w, s := startWalsender(t, 0x50)
		w.send(wiretest.XLogData(0, wiretest.Relation(1, "public", "outbox", wiretest.OutboxColumns...)))
		var batch wiretest.Message
		for range c.transactions {
			batch = append(batch, wiretest.XLogData(0x100, wiretest.Begin(0x100))...)
			for range c.each {
				batch = append(batch, wiretest.XLogData(0x100, wiretest.Insert(1, "12345", "customer-77", `{"order": 12345, "note": "`+strings.Repeat("x", 250)+`"}`, `\x00ff`))...)
			}
			batch = append(batch, wiretest.XLogData(0x100, wiretest.Commit(0x100, 0x130))...)
		}
		allocs := testing.AllocsPerRun(100, func() {
			go w.send(batch) // a pipe has no buffer, and it may be Next's turn to read
			if b, err := s.Next(t.Context()); err != nil || len(b.Rows) != c.transactions*c.each {
				t.Fatalf("%d rows, %v", len(b.Rows), err)
			}
		})
		if allocs > c.limit {
			t.Errorf("%.0f allocations for a batch of %d transactions with %d rows each, want %.0f at most", allocs, c.transactions, c.each, c.limit)
		}
		mustClose(t, s)
	}
}

func TestStreamReportsIdleProgressSoonerWhileItIsAwaited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var awaited atomic.Bool
		cfg := testConfig(0x50, &WALEnd{})
		cfg.awaited = awaited.Load
		w, s := startWalsenderFor(t, cfg)
		w.send(wiretest.Keepalive(0x500, false))
		for b := next(t, s, 2*hurriedInterval); b != nil; b = next(t, s, 2*hurriedInterval) {
			if b.Position != "" {
				t.Fatalf("progress that nobody awaits: %+v", b)
			}
		}
		awaited.Store(true)
		if b := next(t, s, hurriedInterval); b == nil || lsn(t, b.Position) != 0x500 {
			t.Errorf("no idle progress: %+v", b)
		}
		mustClose(t, s)
	})
}

// PostgreSQL 14 sends BEGIN and COMMIT for every transaction on other tables. They count as idle progress,
// so a busy database does not cause a checkpoint save for each of them.
func TestStreamTreatsEmptyTransactionsAsIdle(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, s := startWalsender(t, 0x50)
		w.row(0x100, 0x130, "1")
		next(t, s, time.Second)
		var end uint64
		for commit := uint64(0x200); commit < 0x500; commit += 0x100 {
			end = commit + 0x30
			w.send(wiretest.XLogData(commit, wiretest.Begin(commit)), wiretest.XLogData(commit, wiretest.Commit(commit, end)))
			if b := next(t, s, idleIntervalAfterBurst/10); b != nil {
				t.Fatalf("a batch for an empty transaction: %+v", b)
			}
		}
		if b := next(t, s, 2*idleIntervalAfterBurst); b == nil || lsn(t, b.Position) != end {
			t.Errorf("no idle progress to %#x: %+v", end, b)
		}
		mustClose(t, s)
	})
}
