package pipeline

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// idleStream has no batches. It reports each call of Next to onNext.
type idleStream struct {
	database.Stream
	onNext func()
}

func (s idleStream) Next(ctx context.Context) (source.Batch, error) {
	s.onNext()
	<-ctx.Done()
	return source.Batch{}, context.Cause(ctx)
}

// After a failed batch, a queued release interrupts every read but cannot run.
func TestReaderDoesNotSpinUntilFailedSessionEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, end := context.WithCancelCause(t.Context())
		reads := 0
		s := New(Config{BufferEvents: 10, BufferBytes: 1 << 20, CheckpointMaxEvents: 10}).supervisor
		s.lease, s.sink = validLease{}, newSinkHandle(instantSink{}, false)
		session := s.newSession(idleStream{onNext: func() {
			if reads++; reads == 100 {
				end(errSessionEnded)
			}
		}})
		failed := &ticket{rows: 1}
		if err := errors.Join(session.tracker.add(ctx, failed), s.commands.enqueue(&command{kind: cmdOperation})); err != nil {
			t.Fatal(err)
		}
		session.tracker.settle(failed, errLeaseLost)

		result := make(chan error)
		go func() { result <- session.reader.run(ctx, ctx) }()
		synctest.Wait()
		end(errSessionEnded)
		err := <-result
		expect.ErrorIs(t, err, errSessionEnded)
		expect.AtMost(t, "reads", reads, 1)
	})
}
