package client

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/binlogtest"
)

// Whoever closes the stream meanwhile is not held up.
func TestAheadEnds(t *testing.T) {
	t.Parallel()
	ours, theirs := net.Pipe() // a server that says nothing
	defer theirs.Close()
	ctx, cancel := context.WithCancel(t.Context())
	x := &Scanner{End: binlog.Coordinates{File: "binlog.000007", Offset: 1000}, OnRead: cancel} // heard, and then closed
	ended := make(chan error)
	go func() { ended <- x.Read(ctx, ours) }()
	select {
	case err := <-ended:
		if !errors.Is(err, context.Canceled) {
			t.Errorf("ended with %v", err)
		}
	case <-time.After(ReadTimeout / 2):
		t.Error("it waits for the server")
	}
}

// A scan times out on silence only, however long an event takes to arrive.
func TestSkimOverSlowConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ours, theirs := net.Pipe()
		d := &binlogtest.Dump{Log: binlogtest.Log{Offset: 4}, T: t, Conn: theirs}
		packet := d.Packets(append([]byte{0}, d.XID()...))
		go func() {
			for i := range packet {
				time.Sleep(ReadTimeout / 2)
				d.Write(packet[i : i+1])
			}
		}()
		x := &Scanner{
			At: binlog.Coordinates{File: "binlog.000001", Offset: 4}, End: binlog.Coordinates{File: "binlog.000001", Offset: d.Offset},
			Wants: func(byte) bool { return false }, OnRead: func() {}, OnSlow: func(binlog.Coordinates) {},
		}
		if err := x.Read(t.Context(), ours); err != nil {
			t.Error(err)
		}
	})
}
