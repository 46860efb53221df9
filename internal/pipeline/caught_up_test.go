package pipeline

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
)

type caughtUpRecorder struct{ caughtUp atomic.Bool }

func (r *caughtUpRecorder) SetCaughtUp(caughtUp bool) { r.caughtUp.Store(caughtUp) }
func (*caughtUpRecorder) Throttle() *sink.Throttle    { return nil }
func (*caughtUpRecorder) SetDraining(bool)            {}
func (*caughtUpRecorder) AnnounceWaits()              {}
func (*caughtUpRecorder) ExpectWait()                 {}

// Otherwise the sink takes the live events of a database with a slow clock for a backlog, and delays them.
func TestEngineTellsSinkThatItHasCaughtUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		recorder := new(caughtUpRecorder)
		r.wrapSink = func(s sink.Sink) sink.Sink { return pacedSink{s, recorder} }
		r.start()
		r.insertEach("a")
		synctest.Wait()
		if !recorder.caughtUp.Load() {
			t.Error("the sink was not told")
		}
		_ = r.shutDown()
	})
}

// A release waits for each batch, so the delay that suits a backlog would limit its rate.
func TestReleaseIsNoBacklogToTheSink(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t).withParking()
		recorder := new(caughtUpRecorder)
		r.wrapSink = func(s sink.Sink) sink.Sink { return validatingPacedSink{s.(*sinktest.Fake), recorder} }
		r.start()
		r.insert("bad")
		r.expectTopic("before the release", "t", "")
		r.fixed.Store(true)
		recorder.SetCaughtUp(false)
		var atEnd bool
		_, err := r.engine.Release(t.Context(), "t/bad", "", func(int, error) { atEnd = recorder.caughtUp.Load() })
		expect.NoError(t, "release", err)
		expect.Equal(t, "the sink was told that there is no backlog", atEnd, true)
		_ = r.shutDown()
	})
}

type validatingPacedSink struct {
	*sinktest.Fake
	sink.Pacer
}
