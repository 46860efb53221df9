package pipeline

import (
	"context"
	"errors"
	"time"

	"github.com/outboxd/outboxd/source"
)

var errPositionMarked = errors.New("the log lacks values of published rows")

// positionMark is a request to stop because of what has been learned about rows that were already read.
type positionMark struct {
	apply  func(source.Position) source.Position
	readAt time.Time // when one of those rows was read
}

// MarkPosition drains the engine and saves its position with the source's mark. The source refuses to continue from
// there, so every instance stops until a recovery. readAt is when the row that is the reason was read.
func (e *Engine) MarkPosition(readAt time.Time, mark func(source.Position) source.Position) {
	e.supervisor.mark.Store(&positionMark{apply: mark, readAt: readAt})
	e.commands.interruptIf(errPositionMarked, func(s Status) bool { return s.State == Active })
}

// saveRequestedMark saves what MarkPosition has asked for. It drops a request about a row that was read under an earlier
// lease, because a recovery may have dealt with the cause since.
func (s *supervisor) saveRequestedMark(ctx context.Context) error {
	mark := s.mark.Load()
	if mark == nil {
		return nil
	}
	if !mark.readAt.Before(s.leasedAt) {
		if err := s.saveMarked(ctx, mark.apply); err != nil {
			return err
		}
	}
	s.mark.CompareAndSwap(mark, nil)
	return nil
}
