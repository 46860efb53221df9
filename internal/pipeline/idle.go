package pipeline

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
)

const (
	keptEvery = 10 * time.Second // between two questions
	keptLimit = 5 * time.Second  // of one
)

// idle waits between two sessions: until ctx ends, or over is closed or filled. No
// stream is open then that would tell what the server keeps for us, and while we stand still that
// grows: the source is asked for it.
func (e *Engine) idle(ctx context.Context, over <-chan struct{}) {
	again := time.NewTicker(keptEvery)
	defer again.Stop()
	for {
		e.askKept(ctx)
		select {
		case <-over:
			return
		case <-ctx.Done():
			return
		case <-again.C:
		}
	}
}

func (e *Engine) askKept(ctx context.Context) {
	k, able := e.Source.(source.RetentionQuerier)
	if !able || time.Since(e.keptAt) < keptEvery/2 { // short waits follow one another
		return
	}
	e.keptAt = time.Now()
	ask, cancel := context.WithTimeout(ctx, keptLimit)
	defer cancel()
	kept, err := k.Kept(ask, e.from)
	switch {
	case ctx.Err() != nil: // the wait is over
		return
	case err != nil:
		e.Log.Debug("ask what the server keeps", zap.Error(err))
		kept = source.Retention{} // what it told before is not so any more
	}
	e.update(func(s *Status) { s.Retention = kept })
}
