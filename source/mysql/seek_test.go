package mysql

import (
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestSeekTimeoutGrowsUntilAHeartbeat(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var seek SeekTimeout
		for i, c := range []struct {
			heartbeat bool
			factor    int
		}{{false, 1}, {false, 2}, {false, 4}, {true, 1}, {false, 1}} {
			ours, theirs := net.Pipe()
			s := newStream(ours, testDecoder(byGTID), nil, func() {})
			s.seek = &seek
			s.start()
			if c.heartbeat {
				(&Dump{t: t, conn: theirs}).heartbeat()
			}
			start := time.Now()
			for err := error(nil); err == nil; {
				_, err = s.Next(t.Context())
			}
			if got, want := time.Since(start), time.Duration(c.factor)*ReadTimeout; got != want {
				t.Errorf("attempt %d timed out after %s, want %s", i, got, want)
			}
		}
	})
}

// A scan times out on silence only, however long an event takes to arrive.
func TestSkimOverSlowConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ours, theirs := net.Pipe()
		d := &Dump{Log: Log{Offset: 4}, t: t, conn: theirs}
		packet := d.Packets(append([]byte{0}, d.XID()...))
		go func() {
			for i := range packet {
				time.Sleep(ReadTimeout / 2)
				d.Write(packet[i : i+1])
			}
		}()
		x := &Scanner{
			At: Coordinates__b{"binlog.000001", 4}, End: Coordinates__b{"binlog.000001", d.Offset},
			Wants: func(byte) bool { return false }, OnRead: func() {}, OnSlow: func(Coordinates__b) {},
		}
		if err := x.Read(t.Context(), ours); err != nil {
			t.Error(err)
		}
	})
}
