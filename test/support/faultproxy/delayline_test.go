package faultproxy

import (
	"bytes"
	"crypto/rand"
	"io"
	"net"
	"testing"
	"time"
)

// dialDelayed connects through a delay line to a server that echoes bytes until the end of the stream.
func dialDelayed(t *testing.T, roundTrip time.Duration) (*DelayLine, *net.TCPConn) {
	t.Helper()
	server, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() })
	go func() {
		if c, err := server.Accept(); err == nil {
			_, _ = io.Copy(c, c)
			_ = c.Close()
		}
	}()
	line, err := NewDelayLine("127.0.0.1:0", server.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	line.SetRoundTrip(roundTrip)
	conn, err := net.Dial("tcp", line.Addr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	t.Cleanup(line.Close) // first, so that it must end an open connection
	return line, conn.(*net.TCPConn)
}

func TestDelayLineDelaysEveryRoundTrip(t *testing.T) {
	t.Parallel()
	const roundTrip = 20 * time.Millisecond
	_, conn := dialDelayed(t, roundTrip)
	for range 3 {
		began, message := time.Now(), []byte("a")
		if _, err := conn.Write(message); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadFull(conn, message); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took < roundTrip {
			t.Errorf("a round trip took %v, want at least %v", took, roundTrip)
		}
	}
}

func TestDelayLineKeepsABoundedWindowInFlight(t *testing.T) {
	t.Parallel()
	const oneWay, windows = 200 * time.Millisecond, 4
	line, conn := dialDelayed(t, 2*oneWay)
	sent := make([]byte, windows*maxChunks*chunkSize)
	_, _ = rand.Read(sent)
	began := time.Now()
	go func() {
		_, _ = conn.Write(sent)
		_ = conn.CloseWrite()
	}()
	received, err := io.ReadAll(conn)
	took := time.Since(began)
	if err != nil || !bytes.Equal(received, sent) || line.Forwarded() != 2*int64(len(sent)) {
		t.Fatalf("sent %d bytes, received %d, forwarded %d: %v", len(sent), len(received), line.Forwarded(), err)
	}
	if took < windows*oneWay {
		t.Errorf("%d windows took %v, so the line held more than one at a time", windows, took)
	}
	if chunkByChunk := windows * maxChunks * oneWay; took >= chunkByChunk {
		t.Errorf("the transfer took %v; delaying one chunk at a time takes %v", took, chunkByChunk)
	}
}
