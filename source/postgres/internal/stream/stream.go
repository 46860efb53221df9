package stream

import (
	"context"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
)

// walStream is the database.Stream that reads the WAL. It adds the monitor and the gates to a replication stream, whose
// Confirm it inherits.
type walStream struct {
	*replconn.Stream
	retention      *retentionTracker
	stopMonitor    func()
	standbyGate    *standbyGate    // nil without Config.WaitForStandby
	visibilityGate *visibilityGate // nil without Config.WaitForVisibility
}

var (
	_ database.Stream = (*walStream)(nil)
)

// Next returns the next batch of the replication stream, once it has passed the standby gate and then the visibility
// gate.
func (s *walStream) Next(ctx context.Context) (source.Batch, error) {
	if s.visibilityGate != nil {
		return s.visibilityGate.next(ctx, s.nextReplicated)
	}
	return s.nextReplicated(ctx)
}

func (s *walStream) nextReplicated(ctx context.Context) (source.Batch, error) {
	if s.standbyGate != nil {
		return s.standbyGate.next(ctx)
	}
	return s.Stream.Next(ctx)
}

func (s *walStream) Waiting() *database.Wait {
	if s.visibilityGate != nil {
		if w := s.visibilityGate.Waiting(); w != nil {
			return w
		}
	}
	if s.standbyGate == nil {
		return nil
	}
	return s.standbyGate.waiting()
}

func (s *walStream) Retention() database.Retention { return s.retention.latest() }

func (s *walStream) Close(ctx context.Context) error {
	defer s.stopMonitor()
	defer s.visibilityGate.close() // does nothing if s.visibilityGate is nil
	if s.standbyGate != nil {
		defer s.standbyGate.close()
	}
	return s.Stream.Close(ctx)
}
