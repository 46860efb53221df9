package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/outboxd/outboxd/test/support/harness"
)

// How the raw reader waits for data. The fastest mode depends on the machine.
const (
	waitLowWater = iota // until 256 KiB have arrived (SO_RCVLOWAT)
	waitSleep           // 4 ms before each read, so that the window fills and the server sends large packets
	waitAge             // as outboxd does: with a small window, until the last message is 10 ms old
)

const postgresEpoch = 946_684_800_000_000 // 2000-01-01, in microseconds since 1970

// readRaw times reading the n rows after a contender's position, with a large buffer and no
// decoding. It confirms nothing, so the slot does not advance.
func readRaw(b *testing.B, c *contender, n, waitMode int) time.Duration {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), harness.Patience)
	defer cancel()
	config, err := pgconn.ParseConfig(c.db.URL("cdc") + "?replication=database&wal_sender_timeout=0")
	if err != nil {
		b.Fatal(err)
	}
	if window := map[int]int{waitSleep: 256 << 10, waitAge: 48 << 10}[waitMode]; window > 0 {
		config.DialFunc = (&net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
			return c.Control(func(fd uintptr) { _ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, window) })
		}}).DialContext
	}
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
	if waitMode == waitLowWater {
		err = syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_RCVLOWAT, 256<<10)
	}
	if err = errors.Join(err, syscall.SetsockoptTimeval(fd, syscall.SOL_SOCKET, syscall.SO_RCVTIMEO, &syscall.Timeval{Usec: 20_000})); err != nil {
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

// copyBinlog times mysqlbinlog copying the newest binlog without decoding it.
func copyBinlog(b *testing.B, db *harness.MySQL) time.Duration {
	b.Helper()
	host, port, _ := net.SplitHostPort(db.Addr())
	_, file := db.LogFiles(b)
	program := filepath.Join(harness.RequireEnv(b, "OUTBOXD_TEST_MYSQL_PROGRAMS"), "mysqlbinlog")
	began := time.Now()
	out, err := exec.CommandContext(b.Context(), program, "--no-defaults", "--read-from-remote-server", "--raw", "--ssl-mode=DISABLED",
		"-h", host, "-P", port, "-u", "root", "--result-file="+b.TempDir()+"/", file).CombinedOutput()
	if err != nil {
		b.Fatalf("mysqlbinlog: %v: %s", err, out)
	}
	return time.Since(began)
}

var perSecond = regexp.MustCompile(`records sent, ([0-9.]+) records/sec`)

// produce runs Kafka's ProducerPerformance with n records of the backlog's size.
// As for the contenders, the time includes the first records.
func produce(b *testing.B, n int) Sample {
	b.Helper()
	topic := harness.Unique("bench-")
	harness.CreateTopics(b, partitions, topic)
	var payloads strings.Builder
	for i := range 10_000 {
		fmt.Fprintf(&payloads, `{"seq": %d, "fill": "%s", "amount": %.2f}`+"\n", i, strings.Repeat("x", 250), float64(i)/4)
	}
	file := filepath.Join(b.TempDir(), "payloads")
	if err := os.WriteFile(file, []byte(payloads.String()), 0o600); err != nil {
		b.Fatal(err)
	}
	size, _, _ := strings.Cut(*heap, ",")
	program := exec.CommandContext(b.Context(), "java", "-Xmx"+size, "-cp", harness.RequireEnv(b, "OUTBOXD_TEST_KAFKA_LIBS")+"/*", "org.apache.kafka.tools.ProducerPerformance",
		"--topic", topic, "--num-records", strconv.Itoa(n), "--payload-file", file, "--throughput", "-1",
		"--producer-props", "bootstrap.servers="+strings.Join(harness.Brokers(b), ","), "acks=all", "compression.type=lz4", "linger.ms=5", "batch.size=262144")
	out, err := program.CombinedOutput()
	all := perSecond.FindAllSubmatch(out, -1)
	if err != nil || len(all) == 0 {
		b.Fatalf("ProducerPerformance: %v: %s", err, out)
	}
	rate, err := strconv.ParseFloat(string(all[len(all)-1][1]), 64)
	if err != nil {
		b.Fatal(err)
	}
	used := program.ProcessState.UserTime() + program.ProcessState.SystemTime()
	return Sample{Program: byProducerPerf, Events: n, Elapsed: float64(n) / rate, CPU: used.Seconds()}
}
