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
		var seek seekTimeout
		for i, c := range []struct {
			heartbeat bool
			factor    int
		}{{false, 1}, {false, 2}, {false, 4}, {true, 1}, {false, 1}} {
			ours, theirs := net.Pipe()
			s := newStream(ours, testDecoder(byGTID), nil, func() {})
			s.seek = &seek
			s.start()
			if c.heartbeat {
				(&dump{t: t, conn: theirs}).heartbeat()
			}
			start := time.Now()
			for err := error(nil); err == nil; {
				_, err = s.Next(t.Context())
			}
			if got, want := time.Since(start), time.Duration(c.factor)*silenceLimit; got != want {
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
		d := &dump{binlog: binlog{pos: 4}, t: t, conn: theirs}
		packet := d.framed(append([]byte{0}, d.xid()...))
		go func() {
			for i := range packet {
				time.Sleep(silenceLimit / 2)
				d.raw(packet[i : i+1])
			}
		}()
		x := &skimmer{
			at: logPlace{"binlog.000001", 4}, end: logPlace{"binlog.000001", d.pos},
			wants: func(byte) bool { return false }, heard: func() {}, slow: func(logPlace) {},
		}
		if err := x.read(t.Context(), ours); err != nil {
			t.Error(err)
		}
	})
}
