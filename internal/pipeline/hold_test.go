package pipeline

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
)

// The retries cause no duplicates, the event is counted once, and the hold ends when the cause is fixed.
func TestHoldsForEventRejectedByBroker(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.rejectBadKey()
		r.hold = true
		rejected := 0
		r.hooks.Rejected = func(string) { rejected++ }
		core, logs := observer.New(zap.ErrorLevel)
		r.log = zap.New(core)
		r.start()
		r.insert("a", "b", "bad", "c")
		r.insert("d")
		time.Sleep(time.Hour)
		s := r.engine.Status()
		expect.Equal(t, "state", s.State, Held)
		expect.Fault(t, s.Err, fault.CodeEventRefused)
		if s.StoppedAt == nil {
			t.Fatal("StoppedAt: got nil, want a value")
		}
		expect.Equal(t, "StoppedAt.ID", s.StoppedAt.ID, "3")
		expect.AtMost(t, "time until the next retry", time.Until(s.NextRetryAt), time.Minute)
		r.expectVisible("while held", 1, 2)
		if n := len(r.source.Opens()); n < 50 || n > 150 {
			t.Errorf("%d attempts in an hour, want 50 to 150", n)
		}
		expect.Equal(t, "rejections counted", rejected, 1)
		expect.Equal(t, "lines logged", logs.Len(), 1)
		r.fixed.Store(true)
		time.Sleep(2 * time.Minute)
		r.expectVisible("after the fix", 1, 2, 3, 4, 5)
		expect.Equal(t, "state", r.state(), Active)
		expect.Equal(t, "StoppedAt", r.engine.Status().StoppedAt, nil)
		if err := r.shutDown(); err != nil {
			t.Error(err)
		}
	})
}

// The cause is fixed and a retry sends the event, but the lease is lost before the acknowledgement arrives.
func TestHeldRetryKeepsItsEventInFlightAfterLostLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.rejectBadKey()
		r.hold = true
		r.wrapSink = func(s sink.Sink) sink.Sink {
			if r.fixed.Load() {
				s.(*sinktest.Fake).Hold()
			}
			return s
		}
		r.start()
		r.insert("bad")
		time.Sleep(time.Minute)
		r.fixed.Store(true)
		time.Sleep(2 * time.Minute)
		sending := r.sink()
		r.source.LoseLease(false)
		time.Sleep(2 * time.Minute)
		sending.ReleaseAll()
		time.Sleep(2 * time.Minute)
		if r.sink() != sending {
			t.Error("the event was sent again through a new sink")
		}
		if r.expectVisible("after the retry", 1); r.state() != Active {
			t.Errorf("state %s", r.state())
		}
		_ = r.shutDown()
	})
}

// The event is validated again at every retry and restart.
func TestHoldsForEventThatFailsValidation(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.hold = true
		r.configureSink = func(f *sinktest.Fake) {
			f.Refuse = func(m *sink.Message) *sink.Refusal {
				if string(m.Key) == "bad" && !r.fixed.Load() {
					return &sink.Refusal{Reason: "too_large"}
				}
				return nil
			}
		}
		r.start()
		r.insert("a", "bad", "b")
		time.Sleep(time.Hour)
		if r.expectVisible("while held", 1); r.state() != Held {
			t.Errorf("state %s", r.state())
		}
		close(r.stop)
		if err := r.wait(); !fault.Is(err, fault.CodeEventRefused) {
			t.Errorf("Run returned %v", err)
		}
		r.start()
		time.Sleep(time.Minute)
		r.expectVisible("after a restart", 1)
		r.fixed.Store(true)
		time.Sleep(2 * time.Minute)
		if r.expectVisible("after raising the limit", 1, 2, 3); r.state() != Active {
			t.Errorf("state %s", r.state())
		}
		_ = r.shutDown()
	})
}

func TestStatusStaysHeldDuringRetries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.rejectBadKey()
		r.hold = true
		r.start()
		r.insert("bad")
		time.Sleep(time.Minute)
		since := r.engine.Status().Since
		for range 3000 {
			time.Sleep(10 * time.Millisecond)
			s := r.engine.Status()
			require.Equal(t, "state", s.State, Held)
			require.Equal(t, "Since is unchanged", s.Since.Equal(since), true)
			if s.Err == nil {
				t.Fatal("Err: got nil, want an error")
			}
		}
		r.source.FailOpen(errors.New("no route to the database"))
		time.Sleep(5 * time.Minute)
		s := r.engine.Status()
		expect.Equal(t, "while the database is unreachable: state", s.State, Held)
		expect.Fault(t, s.Err, fault.CodeEventRefused)
		_ = r.shutDown()
	})
}

func TestResumeRetriesHeldEngineImmediately(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.rejectBadKey()
		r.hold = true
		r.start()
		r.insert("bad")
		time.Sleep(time.Hour)
		if err := r.resume(); !fault.Is(err, fault.CodeEventRefused) {
			t.Errorf("before the fix: %v", err)
		}
		r.fixed.Store(true)
		start := time.Now()
		err := r.resume()
		expect.NoError(t, "resume", err)
		expect.AtMost(t, "time taken", time.Since(start), time.Second)
		expect.Equal(t, "state", r.state(), Active)
		_ = r.shutDown()
	})
}

// A held engine resumes from a position that an operator sets, or performs a first start if the checkpoint is
// deleted.
func TestHoldsForLostPositionUntilCheckpointChanges(t *testing.T) {
	for _, repair := range []string{"set", "deleted"} {
		t.Run(repair, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, r *rig) {
				r.hold = true
				r.start()
				if repair == "set" {
					r.insert("a")
				}
				time.Sleep(5 * time.Second)
				r.source.FailOpen(fault.Position(fault.CodePositionLost, "outboxd checkpoint set", nil, "the slot is gone"))
				r.source.BreakStream(errors.New("connection reset"))
				r.insert("b")
				time.Sleep(time.Hour)
				s := r.engine.Status()
				expect.Equal(t, "state", s.State, Held)
				expect.Fault(t, s.Err, fault.CodePositionLost)
				expect.Equal(t, "StoppedAt", s.StoppedAt, nil)
				r.source.FailOpen(nil)
				saves := r.store.Saves()
				c := saves[len(saves)-1]
				if repair == "set" {
					c.SavedAt, c.Position = c.SavedAt.Add(time.Second), "fake:2"
					r.store.Put(c)
				} else if err := r.store.Delete(t.Context()); err != nil {
					t.Fatal(err)
				}
				r.insert("c")
				time.Sleep(2 * time.Minute)
				want := map[string][]int{"set": {1, 3}, "deleted": {1, 2}}[repair] // a first start of the fake reads from the beginning
				if r.expectVisible(repair, want...); r.state() != Active {
					t.Errorf("state %s", r.state())
				}
				if err := r.shutDown(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestDeletingCheckpointClearsParkedEntries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t).withParking()
		r.hold = true
		r.start()
		r.insert("bad")
		time.Sleep(5 * time.Second)
		if s := r.engine.Status(); len(s.Parked) != 1 {
			t.Fatalf("%d parked", len(s.Parked))
		}
		r.source.FailOpen(fault.Position(fault.CodePositionLost, "outboxd checkpoint delete", nil, "the slot is gone"))
		r.source.BreakStream(errors.New("connection reset"))
		time.Sleep(time.Minute)
		r.source.Forget()
		if err := r.store.Delete(t.Context()); err != nil {
			t.Fatal(err)
		}
		r.source.FailOpen(nil)
		r.fixed.Store(true)
		time.Sleep(2 * time.Minute)
		s := r.engine.Status()
		expect.Equal(t, "state", s.State, Active)
		expect.Equal(t, "parked entries", len(s.Parked), 0)
		_ = r.shutDown()
	})
}

// The held engine becomes a standby, and is no longer held when it takes over again.
func TestHeldEngineYieldsToAnotherInstance(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.rejectBadKey()
		r.hold = true
		r.start()
		r.insert("bad")
		time.Sleep(time.Second)
		r.source.LoseLease(true) // the other instance takes it
		time.Sleep(2 * time.Minute)
		s := r.engine.Status()
		expect.Equal(t, "state", s.State, Standby)
		expect.NoError(t, "Err", s.Err)
		expect.Equal(t, "StoppedAt", s.StoppedAt, nil)
		r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:1", SavedAt: time.Now()})
		r.source.FreeLease()
		time.Sleep(time.Minute)
		if r.expectVisible("after the other instance passed the event", nil...); r.state() != Active {
			t.Errorf("state %s", r.state())
		}
		_ = r.shutDown()
	})
}

// The other instance came and went between two retries, and no row follows the event.
func TestHoldEndsWhenAnotherInstancePassedTheEvent(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.rejectBadKey()
		r.hold = true
		r.start()
		r.insert("bad")
		time.Sleep(time.Second)
		r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:1", SavedAt: time.Now()})
		time.Sleep(2 * time.Minute)
		s := r.engine.Status()
		expect.Equal(t, "state", s.State, Active)
		expect.NoError(t, "Err", s.Err)
		expect.Equal(t, "StoppedAt", s.StoppedAt, nil)
		_ = r.shutDown()
	})
}

// A configuration fault at startup is not held.
func TestHeldEngineExitsWithItsFault(t *testing.T) {
	t.Parallel()
	for _, cause := range []*fault.Error{
		fault.Position(fault.CodePositionLost, "", nil, "gone"), fault.Config(fault.CodeStartChoice, "", nil, "choose"),
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			r.hold = true
			r.source.FailOpen(cause)
			r.start()
			if cause.Exit == fault.ExitPosition {
				time.Sleep(time.Minute)
				close(r.stop)
			}
			start := time.Now()
			err := r.wait()
			expect.Fault(t, err, cause.Code)
			expect.AtMost(t, "time taken", time.Since(start), time.Second)
		})
	}
}

// Each retry of another held instance saves the checkpoint again, which is no progress.
func TestLagOfHeldEngineIsTheEventsAge(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.rejectBadKey()
		r.hold = true
		r.start()
		time.Sleep(time.Minute)
		r.insert("bad")
		committed := time.Now()
		expectAge := func(when string) {
			t.Helper()
			s := r.engine.Status()
			expect.Equal(t, when+": state", s.State, Held)
			expect.Equal(t, when+": lag", s.Lag(time.Now()), time.Since(committed))
		}
		for range 4 {
			time.Sleep(2 * time.Minute)
			expectAge("after a retry")
			c, err := r.store.Load(t.Context())
			require.NoError(t, "load", err)
			c.SavedAt = time.Now().UTC()
			require.NoError(t, "save", r.store.Save(t.Context(), c))
		}
		_ = r.shutDown()

		r.start()
		time.Sleep(time.Second)
		expectAge("after a restart")
		_ = r.shutDown()
	})
}

func TestStatusTellsARejectionFromAFailureToPark(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.rejectBadKey()
		r.hold = true
		r.start()
		r.insert("bad")
		time.Sleep(time.Second)
		s := r.engine.Status()
		expect.Equal(t, "OnlyRejected", s.OnlyRejected(), true)
		s.Err = fault.Refused("", asRefusal(s.Err), "the event cannot be parked")
		expect.Equal(t, "OnlyRejected for another fault", s.OnlyRejected(), false)
		_ = r.shutDown()
	})
}
