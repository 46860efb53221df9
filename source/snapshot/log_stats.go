package snapshot

import (
	"time"

	"github.com/outboxd/outboxd/source/database"
)

// reportingStream is a stream with all optional interfaces.
type reportingStream interface {
	database.Stream
	database.LastReceivedReporter
	database.ByteCounter
	database.RetentionReporter
	database.WaitReporter
}

// logStats is embedded in the streams of this package that wrap a stream of the database's log. It forwards the
// optional statistics of that stream, and returns zero for those that the stream does not implement.
type logStats struct{ log database.Stream }

// ReceivedBytes implements database.ByteCounter. Snapshot rows are not counted.
func (s logStats) ReceivedBytes() uint64 {
	if c, ok := s.log.(database.ByteCounter); ok {
		return c.ReceivedBytes()
	}
	return 0
}

// Retention implements database.RetentionReporter.
func (s logStats) Retention() database.Retention {
	if r, ok := s.log.(database.RetentionReporter); ok {
		return r.Retention()
	}
	return database.Retention{}
}

// Waiting implements database.WaitReporter.
func (s logStats) Waiting() *database.Wait {
	if r, ok := s.log.(database.WaitReporter); ok {
		return r.Waiting()
	}
	return nil
}

func lastReceived(s database.Stream) time.Time {
	if r, ok := s.(database.LastReceivedReporter); ok {
		return r.LastReceived()
	}
	return time.Time{}
}
