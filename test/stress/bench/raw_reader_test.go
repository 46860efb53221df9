package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/outboxd/outboxd/test/support/harness"
)

// How the raw reader waits for data. The fastest mode depends on the machine.
const (
	waitSleep = iota // 4 ms before each read, so that the window fills and the server sends large packets
	waitAge          // as outboxd does: with a small window, until the last message is 10 ms old
)

const postgresEpoch = 946_684_800_000_000 // 2000-01-01, in microseconds since 1970

// readRaw times reading the n rows after a contender's position, with a large buffer and no
// decoding. It confirms nothing, so the slot does not advance.
func readRaw(b *testing.B, c *contender, n, waitMode int) time.Duration {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), harness.Patience)
	defer cancel()
	// A timeout of 0 would make the walsender poll its socket after every message.
	config, err := pgconn.ParseConfig(c.db.URL("cdc") + "?replication=database&wal_sender_timeout=1h")
	if err != nil {
		b.Fatal(err)
	}
	window := map[int]int{waitSleep: 256 << 10, waitAge: 48 << 10}[waitMode]
	config.DialFunc = (&net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { _ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, window) })
	}}).DialContext
	conn, err := pgconn.ConnectConfig(ctx, config)
	if err != nil {
		b.Fatal(err)
	}
	err = pglogrepl.StartReplication(ctx, conn, c.name+"_kept", 0, pglogrepl.StartReplicationOptions{Mode: pglogrepl.LogicalReplication,
		PluginArgs: []string{"proto_version '1'", "publication_names '" + c.name + "'"}})
	if err != nil {
		b.Fatal(err)
	}
	h, err := conn.Hijack()
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = h.Conn.Close() }()
	kept, seen := 0, 0
	for h.Frontend.ReadBufferLen() > 0 { // messages that pgconn has already buffered
		m, err := h.Frontend.Receive()
		if err != nil {
			b.Fatal(err)
		}
		if d, ok := m.(*pgproto3.CopyData); ok && len(d.Data) > 25 && d.Data[0] == 'w' && d.Data[25] == 'I' {
			seen++
		}
	}
	file, err := h.Conn.(*net.TCPConn).File()
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = file.Close() }()
	fd := int(file.Fd())
	if err := syscall.SetsockoptTimeval(fd, syscall.SOL_SOCKET, syscall.SO_RCVTIMEO, &syscall.Timeval{Usec: 20_000}); err != nil {
		b.Fatal(err)
	}
	buf := make([]byte, 4<<20)
	var began time.Time
	var sent int64 // the time of the last message, in microseconds since 2000
	for seen < n {
		switch waitMode {
		case waitSleep:
			time.Sleep(4 * time.Millisecond)
		case waitAge:
			time.Sleep(10*time.Millisecond - time.Since(time.UnixMicro(sent+postgresEpoch)))
		}
		got, err := syscall.Read(fd, buf[kept:])
		if got == 0 || ctx.Err() != nil {
			b.Fatalf("after %d rows: %v", seen, errors.Join(err, ctx.Err()))
		}
		got = max(got, 0) // a timeout returns -1
		end, at := kept+got, 0
		for end-at >= 5 {
			length := int(binary.BigEndian.Uint32(buf[at+1:])) + 1
			if end-at < length {
				break
			}
			if buf[at] == 'd' && buf[at+5] == 'w' && buf[at+30] == 'I' {
				sent = int64(binary.BigEndian.Uint64(buf[at+22:]))
				if seen++; began.IsZero() {
					began = time.Now()
				}
			}
			at += length
		}
		kept = copy(buf, buf[at:end])
	}
	return time.Since(began)
}

// newRawReader returns a function that times reading the n events that are about to be committed.
func newRawReader(b *testing.B, c *contender, n int) func() time.Duration {
	b.Helper()
	if m, ok := c.db.(*harness.MySQL); ok {
		_, file := m.LogFiles(b)
		return func() time.Duration { return readRawBinlog(b, m, file) }
	}
	return fastestRawReader(b, c, n)
}

// fastestRawReader returns a function that times readRaw. Its first call tries every mode, and later ones use the fastest.
func fastestRawReader(b *testing.B, c *contender, n int) func() time.Duration {
	b.Helper()
	waitModes := []int{waitSleep, waitAge}
	return func() time.Duration {
		fastest := time.Duration(math.MaxInt64)
		for _, waitMode := range waitModes {
			if took := readRaw(b, c, n, waitMode); took < fastest {
				fastest, waitModes = took, []int{waitMode}
			}
		}
		return fastest
	}
}

// sleepingReader sleeps before each read, which saves the server from waking it with each write.
type sleepingReader struct{ io.Reader }

func (r sleepingReader) Read(b []byte) (int, error) {
	time.Sleep(time.Millisecond)
	return r.Reader.Read(b)
}

// readRawBinlog times receiving the binlog from the start of a file to its end, with a large buffer and no decoding.
func readRawBinlog(b *testing.B, db *harness.MySQL, file string) time.Duration {
	b.Helper()
	conn, err := client.ConnectWithContext(b.Context(), db.Addr(), "root", "", "", harness.Patience)
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close()
	if _, err := conn.Execute("SET @source_binlog_checksum = 'NONE', @master_binlog_checksum = 'NONE'"); err != nil {
		b.Fatal(err)
	}
	// After the packet's header: the offset, the flag that ends the dump at the end of the log, and the server ID.
	request := append([]byte{4: mysql.COM_BINLOG_DUMP, 4, 0, 0, 0, 1, 0, 0, 0, 0, 0}, file...)
	conn.ResetSequence()
	began := time.Now()
	if err := conn.WritePacket(request); err != nil {
		b.Fatal(err)
	}
	packets := bufio.NewReaderSize(sleepingReader{conn.Conn.Conn}, 4<<20)
	for {
		header, err := packets.Peek(5)
		switch {
		case err != nil:
			b.Fatal(err)
		case header[4] == mysql.ERR_HEADER:
			b.Fatal("the server refused to send the binlog")
		case header[4] == mysql.EOF_HEADER:
			return time.Since(began)
		}
		if _, err := packets.Discard(4 + int(mysql.FixedLengthInt(header[:3]))); err != nil {
			b.Fatal(err)
		}
	}
}
