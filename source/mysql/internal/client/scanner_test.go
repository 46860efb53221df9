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

func TestScanStopsWhenCanceled(t *testing.T) {
	t.Parallel()
	local, remote := net.Pipe() // a silent server
	defer remote.Close()
	ctx, cancel := context.WithCancel(t.Context())
	x := &Scanner{End: binlog.Coordinates{File: "binlog.000007", Offset: 1000}, OnRead: cancel} // canceled just before the read
	ended := make(chan error)
	go func() { ended <- x.Read(ctx, local) }()
	select {
	case err := <-ended:
		if !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
	case <-time.After(ReadTimeout / 2):
		t.Error("the canceled scan is still waiting for the server")
	}
}

// A scan times out on silence only, however long an event takes to arrive.
func TestScanToleratesSlowConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		local, remote := net.Pipe()
		d := &binlogtest.Dump{Log: binlogtest.Log{Offset: 4}, T: t, Conn: remote}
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
		if err := x.Read(t.Context(), local); err != nil {
			t.Error(err)
		}
	})
}
