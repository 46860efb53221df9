package faultproxy

import (
	"io"
	"net"
	"testing"
	"time"
)

// countedEcho returns a function that connects through a counted line to a server that echoes bytes. If greeting is not
// empty, the server sends it first.
func countedEcho(t *testing.T, trips *Trips, greeting string) func() net.Conn {
	t.Helper()
	server, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() })
	go func() {
		for {
			c, err := server.Accept()
			if err != nil {
				return
			}
			go func() {
				_, _ = io.WriteString(c, greeting)
				_, _ = io.Copy(c, c)
				_ = c.Close()
			}()
		}
	}()
	line, err := trips.NewLine("echo", server.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(line.Close)
	line.SetRoundTrip(time.Millisecond)
	return func() net.Conn {
		conn, err := net.Dial("tcp", line.Addr())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
}

func receiveByte(t *testing.T, conn net.Conn) {
	t.Helper()
	if _, err := io.ReadFull(conn, make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
}

func echoByte(t *testing.T, conn net.Conn) {
	t.Helper()
	if _, err := conn.Write([]byte("a")); err != nil {
		t.Fatal(err)
	}
	receiveByte(t, conn)
}

func TestTripsCountsAcrossServers(t *testing.T) {
	t.Parallel()
	trips := new(Trips)
	require := func(after string, want int) {
		t.Helper()
		if got := trips.Completed(); got != want {
			t.Fatalf("%d trips after %s, want %d", got, after, want)
		}
	}
	first := countedEcho(t, trips, "")()
	echoByte(t, first)
	require("a connection and a request", 2)
	second := countedEcho(t, trips, "g")()
	receiveByte(t, second)
	require("another connection and its greeting", 4)
	echoByte(t, second)
	echoByte(t, first)
	require("a request on each", 6)
}

func TestConcurrentRequestsShareATrip(t *testing.T) {
	t.Parallel()
	trips := new(Trips)
	a, b := trips.open("database"), trips.open("broker")
	for range 3 {
		a.sent([]byte("a"))
		b.sent([]byte("b"))
		b.sent([]byte("pipelined"))
		a.delivered(a.answering())
		b.delivered(b.answering())
	}
	if got := trips.Completed(); got != 4 {
		t.Errorf("%d trips, want one for the connections and three for the requests", got)
	}
}
