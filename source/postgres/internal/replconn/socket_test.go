package replconn

import (
	"net"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/net/nettest"
)

func TestSocketImplementsNetConn(t *testing.T) {
	t.Parallel()
	nettest.TestConn(t, func() (ours, theirs net.Conn, stop func(), err error) {
		ours, theirs = loopbackPair(t, false)
		return ours, theirs, func() { _ = ours.Close(); _ = theirs.Close() }, nil
	})
}

// shiftWallClock adds d to t's wall clock reading and keeps its monotonic reading.
func shiftWallClock(t time.Time, d time.Duration) time.Time {
	*(*uint64)(unsafe.Pointer(&t)) += uint64(d/time.Second) << 30 // seconds are in the first word, above the nanoseconds
	return t
}

// A change of the wall clock neither moves a deadline nor looks like a silent server.
func TestWallClockChangeIsIgnored(t *testing.T) {
	t.Parallel()
	ours, theirs := loopbackPair(t, false)
	soon := shiftWallClock(time.Now().Add(time.Hour), -2*time.Hour)
	if time.Until(soon) < 50*time.Minute || !soon.Round(0).Before(time.Now()) {
		t.Fatalf("the wall clock was not shifted: %s", soon)
	}
	if err := ours.SetReadDeadline(soon); err != nil {
		t.Fatal(err)
	}
	if _, err := theirs.Write([]byte{1}); err != nil {
		t.Fatal(err)
	}
	if _, err := ours.Read(make([]byte, 1)); err != nil {
		t.Errorf("read within an hour: %v", err)
	}

	w, s := startWalsender(t, 0x50)
	w.row(0x100, 0x130, "1")
	next(t, s, time.Minute)
	if at := s.LastReceived(); at == at.Round(0) {
		t.Errorf("LastReceived = %s, without a monotonic clock reading", at)
	}
	mustClose(t, s)
}
