package postgres

import (
	"context"
	"encoding/binary"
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
)

// walsender is a scripted server at the other end of a pipe, in a synctest bubble.
type walsender struct {
	t    *testing.T
	conn net.Conn
	mu   sync.Mutex
	told []uint64 // confirmed places of the status messages
}

func startWalsender(t *testing.T, from uint64) (*walsender, *stream) {
	return startWalsenderOf(t, from, &horizon{})
}

// startWalsenderOf is a server whose log may go further than it has read.
func startWalsenderOf(t *testing.T, from uint64, far *horizon) (*walsender, *stream) {
	ours, theirs := net.Pipe()
	w := &walsender{t: t, conn: theirs}
	go w.listen()
	at := place{system: "7", timeline: 1, database: "d", slot: "s", publication: 2, lsn: pglogrepl.LSN(from)}
	s, err := startStream(&pgconn.HijackedConn{Conn: ours, Frontend: pgproto3.NewFrontend(ours, ours)}, at, at.lsn,
		newDecoder(at, map[TableName]bool{{"public", "outbox"}: true}, zap.NewNop()), far)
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
			w.told = append(w.told, binary.BigEndian.Uint64(body[9:]))
			w.mu.Unlock()
		case 'X':
			_ = w.conn.Close()
			return
		}
	}
}

func (w *walsender) send(messages ...wire) {
	for _, m := range messages {
		if _, err := w.conn.Write(m); err != nil {
			w.t.Errorf("send: %v", err)
		}
	}
}

func (w *walsender) row(commit, end uint64, id string) {
	w.send(walData(commit, beginMessage(commit, commitTime)), walData(commit, relationMessage(1, "public", "outbox", col{"id", 20})),
		walData(commit, insertMessage(1, id)), walData(commit, commitMessage(commit, end, commitTime)))
}

func (w *walsender) statuses() (n int, last uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.told) == 0 {
		return 0, 0
	}
	return len(w.told), w.told[len(w.told)-1]
}

// next takes a batch; none within the time is nil.
func next(t *testing.T, s *stream, wait time.Duration) *source.Batch {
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
	at, err := parsePlace(p)
	if err != nil {
		t.Fatal(err)
	}
	return uint64(at.lsn)
}

func closed(t *testing.T, s *stream) {
	t.Helper()
	if err := s.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

// I2: only what was confirmed is told, however much was read and whatever keepalives say.
func TestStreamTellsOnlyWhatIsConfirmed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, s := startWalsender(t, 0x50)
		w.row(0x100, 0x130, "1")
		b := next(t, s, time.Second)
		w.send(keepalive(0x500, true))
		time.Sleep(10 * time.Second)
		if n, last := w.statuses(); n == 0 || last != 0x50 {
			t.Errorf("told %#x in %d statuses before any confirmation", last, n)
		}
		if urgent := next(t, s, time.Second); urgent == nil || !urgent.Urgent { // now it reads again
			t.Errorf("the server asked, and nothing urgent came: %+v", urgent)
		}
		synctest.Wait()
		s.Confirm(b.Position)
		synctest.Wait()
		if _, last := w.statuses(); last != 0x130 {
			t.Errorf("told %#x right after the confirmation of 0x130", last)
		}
		closed(t, s)
	})
}

// C41: nobody takes the batch; the session lives on.
func TestStreamKeepsTheSessionUnderBackPressure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, s := startWalsender(t, 0x50)
		w.row(0x100, 0x130, "1")
		time.Sleep(5 * time.Minute)
		if n, _ := w.statuses(); n < int(5*time.Minute/statusInterval)-1 {
			t.Errorf("%d statuses in five minutes without a reader", n)
		}
		if b := next(t, s, time.Second); b == nil || len(b.Rows) != 1 {
			t.Errorf("batch %+v after the pause", b)
		}
		closed(t, s)
	})
}

// I2: idle progress after 60 s or 16 MiB, at once when the server asks, never
// before; but soon after much was written, or after the stream began, so that
// the server lets go of the log.
func TestStreamIdleProgress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, s := startWalsender(t, 0x50)
		// life answers statuses, as a server does, so that silence is no end.
		stop := make(chan struct{})
		var end atomic.Uint64
		end.Store(0x60)
		var life sync.WaitGroup
		life.Go(func() {
			for {
				select {
				case <-time.After(time.Second):
					w.send(keepalive(end.Load(), false))
				case <-stop:
					return
				}
			}
		})
		if b := next(t, s, 10*time.Second); b == nil || b.Position != "" || !b.CaughtUp {
			t.Errorf("the end of the log is not told: %+v", b)
		}
		if b := next(t, s, 5*time.Second); b == nil || lsn(t, b.Position) != 0x60 {
			t.Errorf("no progress after the beginning: %+v", b)
		}
		if b := next(t, s, time.Minute); b != nil {
			t.Errorf("progress, and nothing moved: %+v", b)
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
		end.Store(0x60 + 4*idleBytes)
		if b := next(t, s, 2*time.Second); b == nil || lsn(t, b.Position) != 0x60+4*idleBytes || !b.Urgent {
			t.Errorf("no urgent progress after 64 MiB: %+v", b)
		}
		end.Store(0x68 + 4*idleBytes)
		if b := next(t, s, 5*time.Second); b == nil || lsn(t, b.Position) != 0x68+4*idleBytes {
			t.Errorf("no progress soon after much was written: %+v", b)
		}
		w.send(keepalive(0x70+4*idleBytes, true))
		if b := next(t, s, 500*time.Millisecond); b == nil || !b.Urgent {
			t.Errorf("the server waits: %+v", b)
		}
		close(stop)
		life.Wait()
		closed(t, s)
	})
}

// A keepalive tells how far the server has read: that is the log's end only when it is as far as the log was
// when it was asked for.
func TestStreamKnowsTheEndOfTheLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		far := &horizon{}
		far.seen(0x1001)
		w, s := startWalsenderOf(t, 0x50, far)
		expect := func(at uint64, ends ...bool) {
			t.Helper()
			w.send(keepalive(at, false))
			var got []bool
			for b := next(t, s, time.Second); b != nil; b = next(t, s, time.Second) {
				got = append(got, b.CaughtUp)
			}
			if !slices.Equal(got, ends) {
				t.Errorf("the server is at %#x, and the end of the log is told: %v, want %v", at, got, ends)
			}
		}
		expect(0x800)
		expect(0x1001, true)
		far.seen(0x3001)
		expect(0x2001) // a moment behind
		far.seen(0x5001)
		expect(0x2002, false)
		expect(0x3002)
		far.seen(0x6000) // written up to the end of a page: there may be the middle of a record
		expect(0x5001, true)
		closed(t, s)
	})
}

// A server that says nothing while it decodes something large would begin anew with each stream: it
// gets more time, until it has passed what was in the log then.
func TestStreamBearsWithASilentServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		far := &horizon{}
		far.seen(0x1001)
		silence := func(at uint64) time.Duration {
			w, s := startWalsenderOf(t, 0x50, far)
			w.send(keepalive(at, false))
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
			now := silence(0x61 + uint64(i)) // it tells a little more on the way there
			if now < last*3/2 {
				t.Errorf("silent for %v, and then no longer than %v", last, now)
			}
			last = now
		}
		if now := silence(0x1001); now > first {
			t.Errorf("with all of that behind it, silence is noticed after %v", now)
		}
	})
}

// I3: a keepalive inside a transaction is no resume point.
func TestStreamIgnoresKeepalivesInsideTransactions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, s := startWalsender(t, 0x50)
		w.send(walData(0x100, beginMessage(0x100, commitTime)), walData(0x100, relationMessage(1, "public", "outbox", col{"id", 20})),
			walData(0x100, insertMessage(1, "1")), keepalive(0x200, true))
		if b := next(t, s, 5*time.Second); b != nil {
			t.Errorf("batch %+v inside a transaction", b)
		}
		w.send(walData(0x100, commitMessage(0x100, 0x130, commitTime)))
		if b := next(t, s, time.Second); b == nil || lsn(t, b.Position) != 0x130 {
			t.Errorf("batch %+v at the commit", b)
		}
		closed(t, s)
	})
}

// I2: a place that was handed over is never followed by an earlier one. We were frozen,
// the server asked meanwhile, and a transaction came behind its question.
func TestStreamPlacesDontGoBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, s := startWalsender(t, 0x50)
		w.send(slices.Concat(keepalive(0x140, true), walData(0x1d0, beginMessage(0x1d0, commitTime)),
			walData(0x1d0, relationMessage(1, "public", "outbox", col{"id", 20})), walData(0x1d0, insertMessage(1, "1")), walData(0x1d0, commitMessage(0x1d0, 0x200, commitTime))))
		if b := next(t, s, time.Second); b == nil || lsn(t, b.Position) != 0x200 {
			t.Errorf("batch %+v", b)
		}
		if b := next(t, s, time.Second); b == nil || !b.Urgent || lsn(t, b.Position) != 0x200 {
			t.Errorf("the server waits, and behind 0x200 comes %+v", b)
		}
		closed(t, s)
	})
}

func TestStreamReadsMessagesInAnyPieces(t *testing.T) {
	t.Parallel()
	for _, size := range []int{3 * bufferBytes, 2 * largeBytes} {
		synctest.Test(t, func(t *testing.T) {
			w, s := startWalsender(t, 0x50)
			big, other := strings.Repeat("x", size), strings.Repeat("y", size)
			var all wire
			for _, m := range []wire{
				walData(1, beginMessage(0x100, commitTime)), walData(1, relationMessage(1, "public", "outbox", col{"id", 25})),
				walData(1, insertMessage(1, big)), walData(1, insertMessage(1, "small")), walData(1, insertMessage(1, other)),
				walData(1, insertMessage(1, "last")), walData(1, commitMessage(0x100, 0x130, commitTime)),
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
					t.Fatal("nothing came")
				}
				rows = append(rows, b.Rows...)
			}
			for i, want := range []string{big, "small", other, "last"} {
				if string(rows[i].Values[0].Data) != want {
					t.Errorf("%d bytes: value %d is not what was sent", size, i)
				}
			}
			closed(t, s)
		})
	}
}

// A large row is in memory once, or a container with room for it would be killed.
func TestStreamKeepsLargeRowsOnce(t *testing.T) {
	const size = 64 << 20
	message := append(append(walData(1, beginMessage(0x100, commitTime)), walData(1, relationMessage(1, "public", "outbox", col{"id", 25}))...),
		append(walData(1, insertMessage(1, strings.Repeat("x", size))), walData(1, commitMessage(0x100, 0x130, commitTime))...)...)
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
			t.Fatal("nothing came")
		}
		rows += len(b.Rows)
	}
	runtime.ReadMemStats(&after)
	if took := after.TotalAlloc - before.TotalAlloc; took > size*5/4 {
		t.Errorf("%d MiB for a row of %d", took>>20, size>>20)
	}
	<-sent // the commit comes behind the row
	closed(t, s)
}

// warning is a notice with the code of an object that is not in the state needed, from a file of the server's source.
func warning(file, message string) wire {
	return framed('N', append(wire{'S'}.str("WARNING"), append(wire{'C'}.str("55000"), append(wire{'F'}.str(file), append(wire{'M'}.str(message), 0)...)...)...))
}

// A walsender whose standby is away warns with the same code as one that skips a publication.
func TestWarningsOfOthersPass(t *testing.T) {
	w, s := startWalsender(t, 0x50)
	w.send(warning("slot.c", `replication slot "standby" specified in parameter "synchronized_standby_slots" does not have active_pid`))
	w.row(0x100, 0x130, "1")
	if b := next(t, s, time.Minute); b == nil || len(b.Rows) != 1 {
		t.Errorf("got %+v", b)
	}
	closed(t, s)
}

func TestStreamEnds(t *testing.T) {
	t.Parallel()
	failed := framed('E', append(wire{'S'}.str("FATAL"), append(wire{'C'}.str("42704"), append(wire{'M'}.str("publication \"p\" does not exist"), 0)...)...))
	for name, c := range map[string]struct {
		script func(*walsender)
		code   string
	}{
		"server closes":       {func(w *walsender) { _ = w.conn.Close() }, ""},
		"server ends copy":    {func(w *walsender) { w.send(framed('c', nil)) }, ""},
		"publication is gone": {func(w *walsender) { w.send(failed) }, fault.CodePublicationLost},
		"publication is skipped": {func(w *walsender) {
			w.send(warning("pgoutput.c", "skipped loading publication"))
		}, fault.CodePublicationLost},
		"log can't be read":   {func(w *walsender) { w.send(walData(1, wire{'?'})) }, ""},
		"frame of nonsense":   {func(w *walsender) { w.send(wire{'d', 0xff, 0xff, 0xff, 0xff}) }, ""},
		"server falls silent": {func(*walsender) {}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w, s := startWalsender(t, 0x50)
				c.script(w)
				_, err := s.Next(t.Context())
				if err == nil {
					t.Fatal("the stream goes on")
				}
				if f := fault.As(err); (f == nil) != (c.code == "") || f != nil && f.Code != c.code {
					t.Errorf("ended with %v", err)
				}
				_ = w.conn.Close()
			})
		})
	}
}

// While the rows of a first snapshot are read, nobody would read the log for hours: its end is
// noticed all the same, for a slot that nobody reads may be dropped.
func TestSnapshotNoticesTheEndOfTheLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, log := startWalsender(t, 0x50)
		x := &snapshotStream{Stream: log, out: make(chan source.Batch), ended: make(chan struct{})}
		_ = w.conn.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if _, err := x.Next(ctx); err == nil || ctx.Err() != nil {
			t.Errorf("next: %v", err)
		}
	})
}

// The last confirmation before a close reaches the server, also behind something that ended the stream.
func TestStreamCloseTellsTheLastPlace(t *testing.T) {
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
			closed(t, s)
			if _, last := w.statuses(); last != 0x130 {
				t.Errorf("last told %#x", last)
			}
		})
	}
}

// The budget from the connection to the engine, in bulk and one by one: what a read
// and a batch take, whatever the number of rows.
func TestStreamAllocations(t *testing.T) {
	for _, c := range []struct {
		transactions, each int
		most               float64
	}{{30, 10, 20}, {300, 1, 30}, {1, 1, 8}} {
		w, s := startWalsender(t, 0x50)
		w.send(walData(0, relationMessage(1, "public", "outbox", outboxColumns...)))
		var some wire
		for range c.transactions {
			some = append(some, walData(0x100, beginMessage(0x100, commitTime))...)
			for range c.each {
				some = append(some, walData(0x100, insertMessage(1, "12345", "customer-77", `{"order": 12345, "note": "`+strings.Repeat("x", 250)+`"}`, `\x00ff`))...)
			}
			some = append(some, walData(0x100, commitMessage(0x100, 0x130, commitTime))...)
		}
		allocs := testing.AllocsPerRun(100, func() {
			w.send(some)
			if b, err := s.Next(t.Context()); err != nil || len(b.Rows) != c.transactions*c.each {
				t.Fatalf("%d rows, %v", len(b.Rows), err)
			}
		})
		if allocs > c.most {
			t.Errorf("%.0f allocations for a batch of %d transactions with %d rows each, want %.0f at most", allocs, c.transactions, c.each, c.most)
		}
		closed(t, s)
	}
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
			w.send(walData(commit, beginMessage(commit, commitTime)), walData(commit, commitMessage(commit, end, commitTime)))
			if b := next(t, s, idleSettle/10); b != nil {
				t.Fatalf("a batch for an empty transaction: %+v", b)
			}
		}
		if b := next(t, s, 2*idleSettle); b == nil || lsn(t, b.Position) != end {
			t.Errorf("no idle progress to %#x: %+v", end, b)
		}
		closed(t, s)
	})
}
