package pipeline

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source/database"
)

func TestPauseSavesAndResumeHasNoDuplicates(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.start()
		r.insert("a", "b")
		r.insert("c")
		synctest.Wait()
		if err := r.pause(); err != nil {
			t.Fatalf("pause: %v", err)
		}
		s := r.engine.Status()
		expect.Equal(t, "state", s.State, Paused)
		if s.Paused == nil {
			t.Fatal("Paused: got nil, want a value")
		}
		expect.Equal(t, "Paused.By", s.Paused.By, "ann@box")
		expect.Equal(t, "Paused.Why", s.Paused.Why, "migration")
		expect.Equal(t, "InFlightEvents", s.InFlightEvents, 0)
		expect.Equal(t, "Saved", s.Saved, "fake:2")
		r.insert("d")
		time.Sleep(time.Hour)
		r.expectVisible("while paused", 1, 2, 3)
		err := r.pause()
		expect.Fault(t, err, fault.CodeWrongState)
		expect.ErrorText(t, err, "ann@box")
		if err := r.resume(); err != nil {
			t.Fatalf("resume: %v", err)
		}
		time.Sleep(5 * time.Second)
		r.expectVisible("after the resume", 1, 2, 3, 4)
		s = r.engine.Status()
		expect.Equal(t, "state", s.State, Active)
		expect.Equal(t, "Paused", s.Paused, nil)
		if err := r.resume(); !fault.Is(err, fault.CodeWrongState) {
			t.Errorf("a second resume: %v", err)
		}
		if err := r.shutDown(); err != nil {
			t.Error(err)
		}
	})
}

// A paused instance also stops cleanly.
func TestPauseAndResumeSurviveRestart(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.start()
		r.insert("a")
		synctest.Wait()
		if err := errors.Join(r.pause(), r.shutDown()); err != nil {
			t.Fatal(err)
		}
		r.insert("b")
		core, logs := observer.New(zap.InfoLevel)
		r.log = zap.New(core)
		r.start()
		time.Sleep(time.Hour)
		r.expectVisible("after a restart", 1)
		expect.Equal(t, "state", r.state(), Paused)
		expect.Equal(t, "times the pause was logged", logs.FilterMessageSnippet("until outboxd resume").Len(), 1)
		expect.Equal(t, "warnings", logs.FilterLevelExact(zap.WarnLevel).Len(), 0)
		r.source.LoseLease(true) // another instance takes the lease after a database restart
		time.Sleep(time.Minute)
		s := r.engine.Status()
		expect.Equal(t, "state", s.State, Standby)
		expect.Equal(t, "Paused", s.Paused, nil)
		r.source.FreeLease()
		time.Sleep(time.Minute)
		if r.expectVisible("after a lost lease", 1); r.state() != Paused {
			t.Errorf("state %s", r.state())
		}
		if err := errors.Join(r.resume(), r.shutDown()); err != nil {
			t.Fatal(err)
		}
		r.start()
		time.Sleep(5 * time.Second)
		if r.expectVisible("after a resume and a restart", 1, 2); r.state() != Active {
			t.Errorf("state %s", r.state())
		}
		_ = r.shutDown()
	})
}

// Only the events still unacknowledged after the drain are resent.
func TestPauseWaitsForDrainOfStalledSink(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.start()
		r.insert("a")
		synctest.Wait()
		r.sink().Hold()
		r.insert("b")
		synctest.Wait()
		start := time.Now()
		err := r.pause()
		expect.NoError(t, "pause", err)
		expect.AtLeast(t, "pause: time taken", time.Since(start), 20*time.Second)
		s := r.engine.Status()
		expect.Equal(t, "state", s.State, Paused)
		expect.Equal(t, "Saved", s.Saved, "fake:1")
		if err := r.resume(); err != nil {
			t.Error(err)
		}
		time.Sleep(5 * time.Second)
		r.expectVisible("after the resume", 1, 2)
		_ = r.shutDown()
	})
}

func TestUnsavedPauseStopsReadingAndCanBeCanceled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.start()
		r.insert("a")
		synctest.Wait()
		r.store.FailSave(errors.New("disk full"))
		err := r.pause()
		expect.Fault(t, err, fault.CodeWrongState)
		expect.ErrorText(t, err, "disk full")
		r.insert("b")
		time.Sleep(time.Minute)
		r.expectVisible("while saves fail", 1)
		r.store.FailSave(nil)
		time.Sleep(time.Minute)
		if r.state() != Paused {
			t.Errorf("state %s after saves recovered", r.state())
		}
		if err := r.resume(); err != nil {
			t.Error(err)
		}
		r.store.FailSave(errors.New("disk full"))
		_ = r.pause()
		if err := r.resume(); !fault.Is(err, fault.CodeWrongState) && err != nil {
			t.Errorf("canceling the pause: %v", err)
		}
		r.store.FailSave(nil)
		time.Sleep(time.Minute)
		if r.expectVisible("after canceling the pause", 1, 2); r.state() != Active {
			t.Errorf("state %s", r.state())
		}
		_ = r.shutDown()
	})
}

// The stream that a pause has ended shows that the position is usable, until an inspection shows otherwise.
func TestPausedInstanceTrustsItsLastStream(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		results := make(chan error)
		r.configure = func(c *Config) {
			c.Inspect = func(ctx context.Context) (database.TableChanges, error) {
				select {
				case err := <-results:
					return database.TableChanges{}, err
				case <-ctx.Done():
					return database.TableChanges{}, ctx.Err()
				}
			}
		}
		expectPositionErr := func(label string, want error) {
			t.Helper()
			synctest.Wait()
			if s := r.engine.Status(); s.State != Paused || !errors.Is(s.PositionErr, want) {
				t.Errorf("%s: %s with %v, want paused with %v", label, s.State, s.PositionErr, want)
			}
		}
		r.start()
		if err := r.pause(); err != nil {
			t.Fatalf("pause: %v", err)
		}
		expectPositionErr("before an inspection", nil)
		results <- errors.New("no broker")
		expectPositionErr("during an outage", nil)
		lost := fault.Position(fault.CodePositionLost, "", nil, "the slot is gone")
		results <- lost
		expectPositionErr("after the position is lost", lost)

		if err := r.shutDown(); err != nil {
			t.Error(err)
		}
		r.start()
		expectPositionErr("after a restart", errNotInspected)
		if err := r.shutDown(); err != nil {
			t.Error(err)
		}
	})
}
