package mysql

import (
	"bytes"
	"context"
	"net"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/source"
)

func startDump(t *testing.T) (*Dump, *stream) {
	ours, theirs := net.Pipe()
	s := newStream(ours, testDecoder(byGTID), nil, func() {})
	s.start()
	return &Dump{Log: Log{Offset: 4, Timestamp: 1_796_042_000}, t: t, conn: theirs}, s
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

func gtids(t *testing.T, p source.Position) string {
	t.Helper()
	at, err := Parse(p)
	if err != nil {
		t.Fatal(err)
	}
	return at.GTIDs
}

func closed(t *testing.T, s *stream) {
	t.Helper()
	if err := s.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestStreamHandsOverTransactions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, s := startDump(t)
		go d.SendRows(11, 1, 2)
		b := next(t, s, time.Second)
		if b == nil || len(b.Rows) != 2 || gtids(t, b.Position) != serverA.String()+":1-11" || b.CaughtUp {
			t.Fatalf("batch %+v", b)
		}
		d.heartbeat()
		if b := next(t, s, time.Second); b == nil || !b.CaughtUp || b.Position != "" || len(b.Rows) > 0 {
			t.Errorf("the end of the log is not told: %+v", b)
		}
		d.heartbeat()
		if b := next(t, s, time.Second); b != nil {
			t.Errorf("it is told again: %+v", b)
		}
		closed(t, s)
		if _, err := s.Next(t.Context()); err == nil {
			t.Error("a batch from a closed stream")
		}
	})
}

// A server that always writes something sends no heartbeat; an event of this
// very moment tells the end as well.
func TestStreamKnowsTheEndOfABusyLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, s := startDump(t)
		d.Timestamp = uint32(time.Now().Add(-time.Minute).Unix())
		go d.SendRows(11, 1)
		if b := next(t, s, time.Second); b == nil || b.CaughtUp {
			t.Errorf("a minute behind: %+v", b)
		}
		d.Timestamp = uint32(time.Now().Unix())
		go d.SendRows(12, 2)
		if b := next(t, s, time.Second); b == nil || !b.CaughtUp {
			t.Errorf("at the end: %+v", b)
		}
		closed(t, s)
	})
}

// Heartbeats are life; without them a server is gone.
func TestStreamSilence(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, s := startDump(t)
		go func() {
			for range 20 {
				time.Sleep(HeartbeatInterval)
				d.heartbeat()
			}
		}()
		next(t, s, HeartbeatInterval+time.Second) // caught up
		if b := next(t, s, 15*HeartbeatInterval); b != nil {
			t.Errorf("batch %+v", b)
		}
		if quiet := time.Since(s.LastReceived()); quiet > HeartbeatInterval {
			t.Errorf("last heard %v ago", quiet)
		}
		if _, err := s.Next(t.Context()); err == nil {
			t.Error("a server that fell silent is listened to for ever")
		}
	})
}

// Nobody takes the batch: nothing is read on, and the silence is ours.
func TestStreamBackPressure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, s := startDump(t)
		sent := 0
		done := make(chan struct{})
		go func() {
			defer close(done)
			for n := range uint64(20) {
				d.SendRows(11+n, n+1)
				sent++
			}
		}()
		time.Sleep(10 * time.Minute)
		synctest.Wait()
		if sent > 5 {
			t.Errorf("%d transactions were read and nobody took one", sent)
		}
		for n := range 20 {
			for {
				b := next(t, s, time.Second)
				if b == nil {
					t.Fatalf("nothing after %d rows", n)
				}
				if len(b.Rows) > 0 {
					break
				}
			}
		}
		<-done
		closed(t, s)
	})
}

// I2: idle progress after 60 s or 16 MiB of log, never inside a transaction.
func TestStreamIdleProgress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, s := startDump(t)
		stop := make(chan struct{})
		ended := make(chan struct{})
		asked := make(chan func())
		go func() { // one writer: the script between the heartbeats
			defer close(ended)
			for {
				select {
				case <-time.After(HeartbeatInterval):
					d.heartbeat()
				case f := <-asked:
					f()
				case <-stop:
					return
				}
			}
		}()
		next(t, s, 10*time.Second) // caught up
		asked <- func() { d.SendUnrelated(1) }
		if b := next(t, s, 40*time.Second); b != nil && b.Position != "" {
			t.Errorf("progress too early: %+v", b)
		}
		if b := next(t, s, 30*time.Second); b == nil || gtids(t, b.Position) != serverA.String()+":1-10,"+serverB.String()+":1" {
			t.Errorf("no progress after a minute: %+v", b)
		}
		big := insertBody(5, 1, make(wire, idleBytes+1))
		asked <- func() { d.send(d.GTID(serverB, 2), d.query("BEGIN"), d.event(EventWriteRows, big)) }
		for until := time.Now().Add(idleInterval / 2); time.Now().Before(until); {
			if b := next(t, s, time.Second); b != nil && b.Position != "" {
				t.Fatalf("progress inside a transaction: %+v", b)
			}
		}
		asked <- func() { d.send(d.XID()) }
		if b := next(t, s, time.Second); b == nil || gtids(t, b.Position) != serverA.String()+":1-10,"+serverB.String()+":1-2" {
			t.Errorf("no progress after 16 MiB: %+v", b)
		}
		close(stop)
		<-ended
		closed(t, s)
	})
}

// A reader that is behind finds a transaction of others under way whenever it looks up. The place moves all the same, to where the last one ended.
func TestStreamIdleProgressUnderLoad(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, s := startDump(t)
		defer closed(t, s)
		const each = 1 << 20
		go func() {
			var rest []byte
			for n := range uint64(2 * idleBytes / each) {
				var all []byte
				for _, e := range []wire{d.GTID(serverB, n+1), d.query("BEGIN"), d.event(EventWriteRows, insertBody(5, 1, make(wire, each))), d.XID()} {
					all = append(all, d.Packets(append([]byte{0}, e...))...)
				}
				if _, err := d.conn.Write(append(rest, all[:each/2]...)); err != nil {
					return // closed
				}
				rest = all[each/2:]
			}
		}()
		b := next(t, s, time.Second)
		if b == nil || b.Position == "" {
			t.Fatalf("no progress after %d MiB: %+v", 2*idleBytes>>20, b)
		}
		_, number, _ := strings.Cut(gtids(t, b.Position), serverB.String()+":1-")
		if n, err := strconv.Atoi(number); err != nil || n < idleBytes/each-1 || n > idleBytes/each+1 {
			t.Errorf("the place is behind transaction %s", number)
		}
	})
}

// Packets come in any pieces, and an event of 2^24-1 bytes and more in several packets (A29).
func TestStreamJoinsPackets(t *testing.T) {
	t.Parallel()
	for name, payload := range map[string]int{
		"one byte less": MaxPacketSize - 1, "exactly one": MaxPacketSize, "one byte more": MaxPacketSize + 1, "two and a bit": 2*MaxPacketSize + 7, "exactly two": 2 * MaxPacketSize,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, s := startDump(t)
				// The whole packet, with its first byte, is of that size.
				row := insertBody(77, 4, outboxRow(1, "k", smallJSON(1), "ab"))
				fill := payload - 1 - HeaderSize - len(row) - 1 - 4 // less what the wrapping takes
				doc := append(wire{jsonString}, jsonLength(fill)...)
				fill -= len(doc) - len(smallJSON(1)) - 1 - 4
				doc = append(append(wire{jsonString}, jsonLength(fill)...), bytes.Repeat([]byte{'x'}, fill)...)
				body := insertBody(77, 4, outboxRow(1, "k", doc, "ab"))
				var all []byte
				for _, e := range []wire{d.GTID(serverA, 11), d.query("BEGIN"), d.OutboxMap(), d.event(EventWriteRows, body), d.OutboxInsert(2), d.XID()} {
					all = append(all, d.Packets(append([]byte{0}, e...))...)
				}
				if got := 1 + HeaderSize + len(body); got != payload {
					t.Fatalf("the packet has %d bytes, not %d", got, payload)
				}
				go func() {
					for len(all) > 0 {
						n := min(len(all), 70001)
						if len(all) < 300 {
							n = 1
						}
						d.Write(all[:n])
						all = all[n:]
					}
				}()
				var got []source.Row
				for len(got) < 2 {
					b := next(t, s, time.Minute)
					if b == nil {
						t.Fatal("nothing came")
					}
					got = append(got, b.Rows...)
				}
				if text := got[0].Values[2].Data; len(text) != fill+2 || text[1] != 'x' || text[fill] != 'x' || string(got[1].Values[0].Data) != "2" {
					t.Errorf("%d bytes, want %d; second row %q", len(got[0].Values[2].Data), fill+2, got[1].Values[0].Data)
				}
				closed(t, s)
			})
		})
	}
}

// jsonLength is a length in groups of seven bits, four of them.
func jsonLength(n int) wire {
	return wire{}.Byte(n&0x7f | 0x80).Byte(n>>7&0x7f | 0x80).Byte(n>>14&0x7f | 0x80).Byte(n >> 21)
}

func TestStreamEnds(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		script func(*Dump)
		code   uint16 // of the server's error
	}{
		"server closes":       {func(d *Dump) { _ = d.conn.Close() }, 0},
		"in mid packet":       {func(d *Dump) { d.Write([]byte{40, 0, 0, 0, 0, 1}); _ = d.conn.Close() }, 0},
		"server ends dump":    {func(d *Dump) { d.Write(d.Packets([]byte{0xfe, 0, 0, 0, 0})) }, 0},
		"server's error":      {func(d *Dump) { d.Write(d.Packets(wire{0xff}.Uint(2, 1236).Text("#HY000purged"))) }, 1236},
		"error without state": {func(d *Dump) { d.Write(d.Packets(wire{0xff}.Uint(2, 1158).Text("x"))) }, 1158},
		"unreadable event":    {func(d *Dump) { d.send(d.event(99, nil)) }, 0},
		"packet of nothing":   {func(d *Dump) { d.Write(d.Packets(nil)) }, 0},
		"packet of nonsense":  {func(d *Dump) { d.Write(d.Packets([]byte{7})) }, 0},
		"event of nothing":    {func(d *Dump) { d.send(nil) }, 0},
		"server falls silent": {func(*Dump) {}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d, s := startDump(t)
				go c.script(d)
				_, err := s.Next(t.Context())
				if err == nil {
					t.Fatal("the stream goes on")
				}
				if got := ErrorCode(err); got != c.code {
					t.Errorf("ended with %v", err)
				}
				_ = d.conn.Close()
			})
		})
	}
}

// Close ends a stream whatever it is doing.
func TestStreamClose(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]func(*Dump){
		"while it waits for the server": func(*Dump) {},
		"while it waits for a reader":   func(d *Dump) { d.SendRows(11, 1) },
		"inside a packet":               func(d *Dump) { d.Write([]byte{40, 0, 0, 0, 0, 1}) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d, s := startDump(t)
				script(d)
				synctest.Wait()
				start := time.Now()
				closed(t, s)
				if took := time.Since(start); took > 0 {
					t.Errorf("it took %v", took)
				}
				if _, err := d.conn.Write([]byte{0}); err == nil {
					t.Error("the connection is open")
				}
			})
		})
	}
}
