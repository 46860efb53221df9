package pipeline

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
)

// Whoever reads the log alone sees each change of state, in one line. That it begins and has
// ended is logged by whoever calls Run.
func TestEachStateIsLogged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		core, logs := observer.New(zap.InfoLevel)
		r := newRig(t)
		r.log, r.hold = zap.New(core), true
		r.prepare = func(f *sinktest.Fake) {
			f.Refuse = func(m *sink.Message) *sink.Refusal {
				if string(m.Key) == "bad" && !r.mended.Load() {
					return &sink.Refusal{Reason: "too_large"}
				}
				return nil
			}
		}
		const active, waiting, draining = "active", "interrupted, will try again", "draining: "
		for _, step := range []struct {
			do    func()
			state State
			lines []string // how they begin
		}{
			{func() { r.source.FailOpen(errors.New("no route")); r.start() }, Waiting, []string{"first start", waiting}},
			{func() { r.source.FailOpen(nil) }, Active, []string{active}},
			{func() { r.source.LoseLease(true) }, Standby, []string{waiting, "standby: "}},
			{r.source.FreeLease, Active, []string{active}},
			{func() { _ = r.pause() }, Paused, []string{draining, "paused: "}},
			{func() { _ = r.resume() }, Active, []string{"resumed", active}},
			{func() { r.append("bad") }, Held, []string{"held: "}},
			{func() { r.mended.Store(true) }, Active, []string{"hold ended: "}},
			{func() { r.sink().Hold(); r.append("a"); synctest.Wait(); close(r.stop) }, Draining, []string{draining}},
		} {
			logs.TakeAll()
			step.do()
			if step.state == Draining {
				synctest.Wait()
			} else {
				time.Sleep(2 * maxHeldDelay)
			}
			lines := logs.All()
			for i, l := range lines {
				if i >= len(step.lines) || !strings.HasPrefix(l.Message, step.lines[i]) {
					t.Errorf("%s: logged %q", step.state, l.Message)
				}
			}
			if r.state() != step.state || len(lines) != len(step.lines) {
				t.Errorf("it is %s with %d lines, want %s with %q", r.state(), len(lines), step.state, step.lines)
			}
		}
		r.sink().ReleaseAll()
		if err := r.end(false); err != nil {
			t.Error(err)
		}
	})
}
