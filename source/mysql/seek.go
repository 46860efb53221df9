package mysql

import (
	"sync/atomic"
	"time"
)

// maxSeekTimeout is the longest wait for a server that is seeking a GTID.
const maxSeekTimeout = time.Hour

// SeekTimeout is the read timeout of a MariaDB dump that starts at a GTID. The server reads the file from its
// start, sends no heartbeats until it reaches the end of the binlog, and starts over on each connection.
// So the timeout doubles whenever it expires. It is safe for concurrent use; nil never extends a timeout.
type SeekTimeout struct{ extended atomic.Int64 }

// SeekTimeout returns the timeout for a dump, or nil if the server does not seek silently.
func (s *Source) SeekTimeout(from Start) *SeekTimeout {
	if from.ByGTID && from.at.MariaDB {
		return s.endpoint.seek
	}
	return nil
}

func (t *SeekTimeout) extend(base time.Duration) time.Duration {
	if t == nil {
		return base
	}
	return max(base, time.Duration(t.extended.Load()))
}

func (t *SeekTimeout) expired(after time.Duration) {
	if t != nil {
		t.extended.Store(int64(min(2*after, maxSeekTimeout)))
	}
}

// endSeek restores the normal timeout once the stream has reached the end of the binlog.
func (s *stream) endSeek() {
	if s.seek != nil {
		s.seek.extended.Store(0)
		s.seek = nil
	}
}
