package pipeline

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/outboxd/outboxd/sink"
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
