package stream

import (
	"bytes"
	"context"
	"math/rand/v2"
	"net"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/binlogtest"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/replconn"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/txn"
)

type wire = binlogtest.Bytes

// testStream streams the outbox table of binlogtest from conn.
func testStream(t *testing.T, conn net.Conn, seek *client.SeekTimeout, checksums bool) *binlogStream {
	start := position.Position{ByGTID: true, GTIDs: binlogtest.ServerA.String() + ":1-10", File: "binlog.000001", Offset: 4}
	dec, err := txn.NewDecoder(txn.Config{
		Tables: []sqltext.TableName{{Schema: "shop", Name: "outbox"}}, BufferLimit: 1 << 30, Logger: zap.NewNop(),
		Server: client.Server{Collations: map[uint64]string{binlogtest.UTF8Collation: "utf8mb4", binlogtest.BinaryCollation: "binary"}},
	}, position.StartExactly(start))
	if err != nil {
		t.Fatal(err)
	}
	dec.Checksummed = checksums
	dec.Lookup.Columns = func(sqltext.TableName, time.Time) ([]binlog.ColumnDefinition, error) { return nil, nil }
	d := replconn.NewDump(dec, client.ReadTimeout)
	d.Conn, d.Seek = conn, seek
	ctx, cancel := context.WithCancel(t.Context())
	return startStream(ctx, cancel, &producer{dump: d, idleInterval: idleInterval}, nil)
}

func startDump(t *testing.T, checksums bool) (*binlogtest.Dump, *binlogStream) {
	local, remote := net.Pipe()
	s := testStream(t, local, nil, checksums)
	return &binlogtest.Dump{Log: binlogtest.Log{Offset: 4, Timestamp: 1_796_042_000, Checksum: checksums}, T: t, Conn: remote}, s
}

// next returns the next batch, or nil if none arrives in time.
func next(t *testing.T, s *binlogStream, wait time.Duration) *source.Batch {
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
	at, err := position.Parse(p)
	if err != nil {
		t.Fatal(err)
	}
	return at.GTIDs
}

func closed(t *testing.T, s *binlogStream) {
	t.Helper()
	if err := s.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestStreamDeliversTransactions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, s := startDump(t, false)
		go d.SendRows(11, 1, 2)
		b := next(t, s, time.Second)
		if b == nil || len(b.Rows) != 2 || gtids(t, b.Position) != binlogtest.ServerA.String()+":1-11" || b.CaughtUp {
			t.Fatalf("batch %+v", b)
		}
		d.Heartbeat()
		if b := next(t, s, time.Second); b == nil || !b.CaughtUp || b.Position != "" || len(b.Rows) > 0 {
			t.Errorf("the end of the binlog was not reported: %+v", b)
		}
		d.Heartbeat()
		if b := next(t, s, time.Second); b != nil {
			t.Errorf("the end of the binlog was reported twice: %+v", b)
		}
		closed(t, s)
		if _, err := s.Next(t.Context()); err == nil {
			t.Error("a closed stream returned a batch")
		}
	})
}

// A busy server sends no heartbeats, so a current event also marks the end of the binlog.
func TestStreamCatchesUpWithoutHeartbeats(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, s := startDump(t, false)
		d.Timestamp = uint32(time.Now().Add(-time.Minute).Unix())
		go d.SendRows(11, 1)
		if b := next(t, s, time.Second); b == nil || b.CaughtUp {
			t.Errorf("a minute-old event: got %+v, want a batch that is not caught up", b)
		}
		d.Timestamp = uint32(time.Now().Unix())
		go d.SendRows(12, 2)
		if b := next(t, s, time.Second); b == nil || !b.CaughtUp {
			t.Errorf("a current event: got %+v, want a batch that is caught up", b)
		}
		closed(t, s)
	})
}

func TestStreamFailsWithoutHeartbeats(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, s := startDump(t, false)
		go func() {
			for range 20 {
				time.Sleep(client.HeartbeatInterval)
				d.Heartbeat()
			}
		}()
		next(t, s, client.HeartbeatInterval+time.Second) // caught up
		if b := next(t, s, 15*client.HeartbeatInterval); b != nil {
			t.Errorf("batch %+v", b)
		}
		if quiet := time.Since(s.LastReceived()); quiet > client.HeartbeatInterval {
			t.Errorf("last received %v ago", quiet)
		}
		if _, err := s.Next(t.Context()); err == nil {
			t.Error("the stream did not fail after the heartbeats stopped")
		}
	})
}

// While no batch is taken, the stream stops reading and does not time out.
func TestStreamBackPressure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, s := startDump(t, false)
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
			t.Errorf("%d transactions were read although no batch was taken", sent)
		}
		for n := range 20 {
			for {
				b := next(t, s, time.Second)
				if b == nil {
					t.Fatalf("no batch after %d rows", n)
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
		d, s := startDump(t, false)
		stop := make(chan struct{})
		ended := make(chan struct{})
		script := make(chan func())
		go func() { // a single writer, which runs the script between heartbeats
			defer close(ended)
			for {
				select {
				case <-time.After(client.HeartbeatInterval):
					d.Heartbeat()
				case f := <-script:
					f()
				case <-stop:
					return
				}
			}
		}()
		next(t, s, 10*time.Second) // caught up
		script <- func() { d.SendUnrelated(1) }
		if b := next(t, s, 40*time.Second); b != nil && b.Position != "" {
			t.Errorf("progress too early: %+v", b)
		}
		if b := next(t, s, 30*time.Second); b == nil || gtids(t, b.Position) != binlogtest.ServerA.String()+":1-10,"+binlogtest.ServerB.String()+":1" {
			t.Errorf("no progress after a minute: %+v", b)
		}
		big := binlogtest.InsertBody(5, 1, make(wire, idleBytes+1))
		script <- func() { d.Send(d.GTID(binlogtest.ServerB, 2), d.Query("BEGIN"), d.Event(binlog.EventWriteRows, big)) }
		for until := time.Now().Add(idleInterval / 2); time.Now().Before(until); {
			if b := next(t, s, time.Second); b != nil && b.Position != "" {
				t.Fatalf("progress inside a transaction: %+v", b)
			}
		}
		script <- func() { d.Send(d.XID()) }
		if b := next(t, s, time.Second); b == nil || gtids(t, b.Position) != binlogtest.ServerA.String()+":1-10,"+binlogtest.ServerB.String()+":1-2" {
			t.Errorf("no progress after 16 MiB: %+v", b)
		}
		close(stop)
		<-ended
		closed(t, s)
	})
}

// A lagging reader always has an unrelated transaction open. The position still advances to the last complete one.
func TestStreamIdleProgressUnderLoad(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, s := startDump(t, false)
		defer closed(t, s)
		const each = 1 << 20
		go func() {
			var rest []byte
			for n := range uint64(2 * idleBytes / each) {
				var all []byte
				for _, e := range []wire{d.GTID(binlogtest.ServerB, n+1), d.Query("BEGIN"), d.Event(binlog.EventWriteRows, binlogtest.InsertBody(5, 1, make(wire, each))), d.XID()} {
					all = append(all, d.Packets(append([]byte{0}, e...))...)
				}
				if _, err := d.Conn.Write(append(rest, all[:each/2]...)); err != nil {
					return // closed
				}
				rest = all[each/2:]
			}
		}()
		b := next(t, s, time.Second)
		if b == nil || b.Position == "" {
			t.Fatalf("no progress after %d MiB: %+v", 2*idleBytes>>20, b)
		}
		_, number, _ := strings.Cut(gtids(t, b.Position), binlogtest.ServerB.String()+":1-")
		if n, err := strconv.Atoi(number); err != nil || n < idleBytes/each-1 || n > idleBytes/each+1 {
			t.Errorf("the position is after transaction %s", number)
		}
	})
}

// Packets arrive in arbitrary fragments, and an event of 2^24-1 bytes or more spans several packets.
//
//test:tier norace
func TestStreamJoinsPackets(t *testing.T) {
	t.Parallel()
	for name, payload := range map[string]int{
		"one byte less": binlog.MaxPacketSize - 1, "exactly one": binlog.MaxPacketSize, "one byte more": binlog.MaxPacketSize + 1, "two and a bit": 2*binlog.MaxPacketSize + 7, "exactly two": 2 * binlog.MaxPacketSize,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, s := startDump(t, false)
				// Make the message, including its type byte, exactly that size.
				row := binlogtest.InsertBody(77, 4, binlogtest.OutboxRow(1, "k", binlogtest.SmallJSON(1), "ab"))
				fill := payload - 1 - binlog.HeaderSize - len(row) - 1 - 4 // minus the framing
				doc := append(wire{binlogtest.JSONString}, jsonLength(fill)...)
				fill -= len(doc) - len(binlogtest.SmallJSON(1)) - 1 - 4
				doc = append(append(wire{binlogtest.JSONString}, jsonLength(fill)...), bytes.Repeat([]byte{'x'}, fill)...)
				body := binlogtest.InsertBody(77, 4, binlogtest.OutboxRow(1, "k", doc, "ab"))
				var all []byte
				for _, e := range []wire{d.GTID(binlogtest.ServerA, 11), d.Query("BEGIN"), d.OutboxMap(), d.Event(binlog.EventWriteRows, body), d.OutboxInsert(2), d.XID()} {
					all = append(all, d.Packets(append([]byte{0}, e...))...)
				}
				if got := 1 + binlog.HeaderSize + len(body); got != payload {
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
						t.Fatal("no batch arrived")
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

// jsonLength encodes a length as four groups of seven bits.
func jsonLength(n int) wire {
	return wire{}.Byte(n&0x7f | 0x80).Byte(n>>7&0x7f | 0x80).Byte(n>>14&0x7f | 0x80).Byte(n >> 21)
}

func TestStreamFailsOnBadInput(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		script func(*binlogtest.Dump)
		code   uint16 // of the server's error
	}{
		"server closes":       {func(d *binlogtest.Dump) { _ = d.Conn.Close() }, 0},
		"inside a packet":     {func(d *binlogtest.Dump) { d.Write([]byte{40, 0, 0, 0, 0, 1}); _ = d.Conn.Close() }, 0},
		"server ends dump":    {func(d *binlogtest.Dump) { d.Write(d.Packets([]byte{0xfe, 0, 0, 0, 0})) }, 0},
		"server's error":      {func(d *binlogtest.Dump) { d.Write(d.Packets(wire{0xff}.Uint(2, 1236).Text("#HY000purged"))) }, 1236},
		"error without state": {func(d *binlogtest.Dump) { d.Write(d.Packets(wire{0xff}.Uint(2, 1158).Text("x"))) }, 1158},
		"unreadable event":    {func(d *binlogtest.Dump) { d.Send(d.Event(99, nil)) }, 0},
		"empty packet":        {func(d *binlogtest.Dump) { d.Write(d.Packets(nil)) }, 0},
		"unknown packet type": {func(d *binlogtest.Dump) { d.Write(d.Packets([]byte{7})) }, 0},
		"empty event":         {func(d *binlogtest.Dump) { d.Send(nil) }, 0},
		"server falls silent": {func(*binlogtest.Dump) {}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d, s := startDump(t, false)
				go c.script(d)
				_, err := s.Next(t.Context())
				if err == nil {
					t.Fatal("the stream did not fail")
				}
				if got := client.ErrorCode(err); got != c.code {
					t.Errorf("got %v", err)
				}
				_ = d.Conn.Close()
			})
		})
	}
}

func TestCloseInterruptsStream(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]func(*binlogtest.Dump){
		"while it waits for the server": func(*binlogtest.Dump) {},
		"while it waits for a reader":   func(d *binlogtest.Dump) { d.SendRows(11, 1) },
		"inside a packet":               func(d *binlogtest.Dump) { d.Write([]byte{40, 0, 0, 0, 0, 1}) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d, s := startDump(t, false)
				script(d)
				synctest.Wait()
				start := time.Now()
				closed(t, s)
				if took := time.Since(start); took > 0 {
					t.Errorf("Close took %v", took)
				}
				if _, err := d.Conn.Write([]byte{0}); err == nil {
					t.Error("the connection is still open")
				}
			})
		})
	}
}

func TestSeekTimeoutGrowsUntilAHeartbeat(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var seek client.SeekTimeout
		for i, c := range []struct {
			heartbeat bool
			factor    int
		}{{false, 1}, {false, 2}, {false, 4}, {true, 1}, {false, 1}} {
			local, remote := net.Pipe()
			s := testStream(t, local, &seek, false)
			if c.heartbeat {
				(&binlogtest.Dump{T: t, Conn: remote}).Heartbeat()
			}
			start := time.Now()
			for err := error(nil); err == nil; {
				_, err = s.Next(t.Context())
			}
			if got, want := time.Since(start), time.Duration(c.factor)*client.ReadTimeout; got != want {
				t.Errorf("attempt %d timed out after %s, want %s", i, got, want)
			}
		}
	})
}

// packed returns a compressed transaction with unrelated rows and one outbox row.
func packed(d *binlogtest.Dump, compression int, unrelated wire) wire {
	l := &binlogtest.Log{}
	return d.Payload(compression, l.Query("BEGIN"), l.Event(binlog.EventWriteRows, unrelated), l.OutboxMap(), l.OutboxInsert(1), l.XID())
}

// A row of another table is not buffered, whatever its size, even in a compressed transaction. The outbox rows logged
// with it are still read, and corruption in it is still detected.
//
//test:tier norace
func TestStreamSkipsLargeUnrelatedRows(t *testing.T) { // not parallel, because it measures allocations
	const size, limit = 3 * binlog.MaxPacketSize, 2 * binlog.MaxPacketSize // the buffer grows to a packet
	random := make(wire, size)                                             // incompressible
	_, _ = rand.NewChaCha8([32]byte{}).Read(random)
	unrelated := binlogtest.InsertBody(5, 1, random)
	for name, c := range map[string]struct {
		events  func(d *binlogtest.Dump) []wire
		damaged bool
	}{
		"an insert": {func(d *binlogtest.Dump) []wire {
			return []wire{d.Query("BEGIN"), d.Event(binlog.EventWriteRows, unrelated), d.OutboxMap(), d.OutboxInsert(1), d.XID()}
		}, false},
		"its statement text": {func(d *binlogtest.Dump) []wire {
			return []wire{d.Query("BEGIN"), d.Event(binlog.EventRowsQuery, unrelated), d.OutboxMap(), d.OutboxInsert(1), d.XID()}
		}, false},
		"a delete from the outbox": {func(d *binlogtest.Dump) []wire {
			return []wire{d.Query("BEGIN"), d.OutboxMap(), d.Event(binlog.EventDeleteRows, binlogtest.InsertBody(77, 1, random)), d.OutboxInsert(1), d.XID()}
		}, false},
		"compressed": {func(d *binlogtest.Dump) []wire { return []wire{packed(d, 0, unrelated)} }, false},
		"compressed, of whole packets": {func(d *binlogtest.Dump) []wire {
			e := packed(d, 255, unrelated[:2*binlog.MaxPacketSize])
			d.Offset -= uint64(len(e))
			return []wire{packed(d, 255, unrelated[:2*binlog.MaxPacketSize+3*binlog.MaxPacketSize-len(e)-1])}
		}, false},
		"corrupt and compressed": {func(d *binlogtest.Dump) []wire {
			e := packed(d, 255, unrelated)
			e[size/2] ^= 1
			return []wire{e}
		}, true},
		"corrupt": {func(d *binlogtest.Dump) []wire {
			e := d.Event(binlog.EventWriteRows, unrelated)
			e[size/2] ^= 1
			return []wire{d.Query("BEGIN"), e, d.OutboxMap(), d.OutboxInsert(1), d.XID()}
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, s := startDump(t, true)
				var all []byte
				for _, e := range append([]wire{d.GTID(binlogtest.ServerA, 11)}, c.events(d)...) {
					all = append(all, d.Packets(append([]byte{0}, e...))...)
				}
				var before, after runtime.MemStats
				runtime.ReadMemStats(&before)
				go func() { _, _ = d.Conn.Write(all) }()
				b, err := s.Next(t.Context())
				runtime.ReadMemStats(&after)
				if c.damaged != (err != nil) || err == nil && len(b.Rows) != 1 {
					t.Errorf("batch %+v, %v", b, err)
				}
				if took := after.TotalAlloc - before.TotalAlloc; took > limit {
					t.Errorf("%d MiB of unrelated rows allocated %d MiB", size>>20, took>>20)
				}
				closed(t, s)
			})
		})
	}
}
