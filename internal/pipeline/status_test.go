package pipeline

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
	"github.com/outboxd/outboxd/source/database"
)

// The start and the end of a run are logged by the caller of Run, not by the engine.
func TestEachTransitionIsLoggedOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		core, logs := observer.New(zap.InfoLevel)
		r := newRig(t)
		r.log, r.hold = zap.New(core), true
		r.configureSink = func(f *sinktest.Fake) {
			f.Refuse = func(m *sink.Message) *sink.Refusal {
				if string(m.Key) == "bad" && !r.fixed.Load() {
					return &sink.Refusal{Reason: "too_large"}
				}
				return nil
			}
		}
		const active, waiting, draining = "active", "interrupted, will try again", "draining: "
		for _, step := range []struct {
			do    func()
			state State
			lines []string // prefixes
		}{
			{func() { r.source.FailOpen(errors.New("no route")); r.start() }, Waiting, []string{"first start", waiting}},
			{func() { r.source.FailOpen(nil) }, Active, []string{active}},
			{func() { r.source.LoseLease(true) }, Standby, []string{waiting, "standby: "}},
			{r.source.FreeLease, Active, []string{active}},
			{func() { _ = r.pause() }, Paused, []string{draining, "paused: "}},
			{func() { _ = r.resume() }, Active, []string{"resumed", active}},
			{func() { r.insert("bad") }, Held, []string{"held: "}},
			{func() { r.fixed.Store(true) }, Active, []string{"hold ended: "}},
			{func() { r.sink().Hold(); r.insert("a"); synctest.Wait(); close(r.stop) }, Draining, []string{draining}},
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
				if i >= len(step.lines) {
					t.Errorf("%s: also logged %q", step.state, l.Message)
				} else if !strings.HasPrefix(l.Message, step.lines[i]) {
					t.Errorf("%s: logged %q, want the prefix %q", step.state, l.Message, step.lines[i])
				}
			}
			expect.Equal(t, "state", r.state(), step.state)
			expect.Equal(t, string(step.state)+": lines logged", len(lines), len(step.lines))
		}
		r.sink().ReleaseAll()
		if err := r.wait(); err != nil {
			t.Error(err)
		}
	})
}

// The sink reports the oldest event if it can. Otherwise the status names the first one handed to the sink.
func TestStatusNamesOldestEventInFlight(t *testing.T) {
	t.Parallel()
	for _, reports := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			if reports {
				r.wrapSink = func(s sink.Sink) sink.Sink { return oldestReportingSink{s} }
			}
			r.start()
			r.insert("a")
			synctest.Wait()
			if s := r.engine.Status(); s.OldestInFlight != nil {
				t.Errorf("Oldest = %+v with nothing in flight", s.OldestInFlight)
			}
			r.sink().Hold()
			start := time.Now()
			r.insert("b")
			r.insert("c")
			time.Sleep(time.Minute)
			want := sink.Unanswered{Topic: "t", Partition: -1, ID: "2", Since: start}
			if reports {
				want = sink.Unanswered{Topic: "reported by the sink", Since: start, Tries: 3}
			}
			s := r.engine.Status()
			if s.OldestInFlight == nil {
				t.Fatal("OldestInFlight: got nil, want a value")
			}
			expect.Equal(t, "OldestInFlight", *s.OldestInFlight, want)
			r.sink().ReleaseAll()
			_ = r.shutDown()
		})
	}
}

type oldestReportingSink struct{ sink.Sink }

func (oldestReportingSink) Oldest() (sink.Unanswered, bool) {
	return sink.Unanswered{Topic: "reported by the sink", Tries: 3}, true
}

func TestStatusNamesSinkBlockerWhileEventsAreInFlight(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.configureSink = (*sinktest.Fake).Hold
		r.wrapSink = func(s sink.Sink) sink.Sink { return blockedSink{s} }
		r.start()
		if s := r.engine.Status(); s.Blocker != "" {
			t.Errorf("blocker %q with nothing in flight", s.Blocker)
		}
		r.insert("a")
		synctest.Wait()
		s := r.engine.Status()
		expect.Equal(t, "Blocker", s.Blocker, "no topic")
		expect.Equal(t, "BlockerFix", s.BlockerFix.String(), "create it")
		close(r.stop)
		synctest.Wait()
		s = r.engine.Status()
		expect.Equal(t, "state", s.State, Draining)
		expect.Equal(t, "Blocker", s.Blocker, "no topic")
		r.sink().ReleaseAll()
		if err := r.wait(); err != nil {
			t.Error(err)
		}
		if s := r.engine.Status(); s.Blocker != "" {
			t.Errorf("blocker %q after the stop", s.Blocker)
		}
	})
}

type blockedSink struct{ sink.Sink }

func (blockedSink) Waiting() (string, fault.Advice) { return "no topic", fault.Do("create it") }

func TestLagGrowsWhileStreamHoldsBack(t *testing.T) {
	t.Parallel()
	board, stream := newStatusBoard(&parking.Registry{}), &waitingStream{}
	board.attach(nil, stream, &sinkHandle{})
	board.update(func(s *Status) { s.setState(Active) })
	board.batchPublished("", true)
	now := time.Now()
	stream.wait = &database.Wait{Since: now.Add(-time.Minute)}
	s := board.snapshot()
	expect.Equal(t, "while waiting: CaughtUp", s.CaughtUp, false)
	expect.Equal(t, "while waiting: lag", s.Lag(now), time.Minute)
	if s.SourceWait == nil {
		t.Error("while waiting: SourceWait: got nil, want a value")
	}
	board.detachStream()
	s = board.snapshot()
	expect.Equal(t, "after the session: lag", s.Lag(now), time.Minute)
	expect.Equal(t, "after the session: SourceWait", s.SourceWait, nil)
}

type waitingStream struct {
	database.Stream // nil
	wait            *database.Wait
}

func (*waitingStream) LastReceived() time.Time       { return time.Time{} }
func (*waitingStream) ReceivedBytes() uint64         { return 0 }
func (*waitingStream) Retention() database.Retention { return database.Retention{} }
func (s *waitingStream) Waiting() *database.Wait     { return s.wait }

func TestRetentionIsPolledBetweenSessions(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(t *testing.T, r *rig){
		"paused": func(t *testing.T, r *rig) {
			if err := r.pause(); err != nil {
				t.Fatal(err)
			}
		},
		"held": func(_ *testing.T, r *rig) { r.insert("unroutable") },
		"waiting": func(_ *testing.T, r *rig) {
			r.mu.Lock()
			r.openErr = func() error { return errors.New("no broker") }
			r.mu.Unlock()
			r.sink().Fail(errors.New("no broker"))
			r.insert("a")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.hold = true
				r.start()
				r.insert("a")
				time.Sleep(5 * time.Second)
				if s := r.engine.Status(); !s.Retention.AskedAt.IsZero() {
					t.Errorf("retention %+v from a stream that reports none", s.Retention)
				}
				stop(t, r)
				for range 100 {
					r.insert("a")
				}
				time.Sleep(time.Hour)
				s := r.engine.Status()
				expect.Equal(t, "state", string(s.State), name)
				expect.AtLeast(t, "Retention.Bytes", s.Retention.Bytes, 100)
				expect.AtMost(t, "age of the retention", time.Since(s.Retention.AskedAt), 2*retentionInterval)
				r.source.FailKept(errors.New("no database"))
				time.Sleep(2 * maxHeldDelay)
				if s := r.engine.Status(); !s.Retention.AskedAt.IsZero() {
					t.Errorf("stale retention %+v", s.Retention)
				}
				_ = r.shutDown()
			})
		})
	}
}

// Only the active instance reports the backlog.
func TestStandbyReportsNoBacklog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.configureSink = func(s *sinktest.Fake) { s.Hold() }
		r.start()
		r.insert("a", "b")
		time.Sleep(time.Minute)
		s := r.engine.Status()
		expect.Equal(t, "InFlightEvents", s.InFlightEvents, 2)
		expect.AtLeast(t, "lag", s.Lag(time.Now()), time.Minute)
		r.source.LoseLease(true)
		time.Sleep(time.Hour)
		s = r.engine.Status()
		expect.Equal(t, "state", s.State, Standby)
		expect.Equal(t, "InFlightEvents", s.InFlightEvents, 0)
		expect.Equal(t, "UnsavedEvents", s.UnsavedEvents, 0)
		expect.Equal(t, "lag", s.Lag(time.Now()), 0)
		expect.Equal(t, "OldestInFlight", s.OldestInFlight, nil)
		expect.Equal(t, "EventsRead", s.EventsRead, 2)
		r.source.FreeLease()
		time.Sleep(time.Minute)
		r.sink().ReleaseAll()
		_ = r.shutDown()
	})
}

// The reader does not read the stream during a release, so that time says nothing about the source.
// Readiness is computed from LastRead.
func TestReleaseDoesNotCountAsSourceSilence(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		expectSilence := func(label string, want time.Duration) {
			t.Helper()
			if got := time.Since(r.engine.Status().LastRead); got != want {
				t.Errorf("%s: source silent for %s, want %s", label, got, want)
			}
		}
		r.start()
		r.insert("bad")
		time.Sleep(10 * time.Second)
		before := time.Since(r.engine.Status().LastRead)
		r.fixed.Store(true)
		r.deadLetters.(*fakeLog).readDelay = 10 * time.Minute
		released := make(chan error, 1)
		go func() {
			_, err := r.release(t.Context(), "t/bad")
			released <- err
		}()
		time.Sleep(5 * time.Minute)
		expectSilence("during the release", before)
		if err := <-released; err != nil {
			t.Fatal(err)
		}
		expectSilence("at the end of the release", before)
		time.Sleep(time.Minute)
		expectSilence("a minute later", before+time.Minute)
		_ = r.shutDown()
	})
}

// I8: a drop that waits for a failing save has nothing in flight and no unsaved events. LastRead
// is then the only sign that the engine is stalled.
func TestOperationBlockedOnSaveStillAgesLastRead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t).withParking()
		r.start()
		r.insert("bad")
		time.Sleep(10 * time.Second)
		r.store.FailSave(errors.New("disk full"))
		dropped := make(chan error, 1)
		go func() {
			_, err := r.engine.Drop(t.Context(), "t/bad", func(int, error) {})
			dropped <- err
		}()
		time.Sleep(5 * time.Minute)
		if s := r.engine.Status(); time.Since(s.LastRead) < 5*time.Minute {
			t.Errorf("LastRead is %s old with %d unsaved events, want at least 5m", time.Since(s.LastRead), s.UnsavedEvents)
		}
		r.store.FailSave(nil)
		if err := errors.Join(<-dropped, r.shutDown()); err != nil {
			t.Error(err)
		}
	})
}
