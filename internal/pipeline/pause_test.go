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
		if s.State != Paused || s.Paused == nil || s.Paused.By != "ann@box" || s.Paused.Why != "migration" || s.InFlightEvents != 0 || s.Saved != "fake:2" {
			t.Errorf("status %+v", s)
		}
		r.insert("d")
		time.Sleep(time.Hour)
		r.expectVisible("while paused", 1, 2, 3)
		if err := r.pause(); !fault.Is(err, fault.CodeWrongState) || !strings.Contains(err.Error(), "ann@box") {
			t.Errorf("a second pause: %v", err)
		}
		if err := r.resume(); err != nil {
			t.Fatalf("resume: %v", err)
		}
		time.Sleep(5 * time.Second)
		r.expectVisible("after the resume", 1, 2, 3, 4)
		if s := r.engine.Status(); s.State != Active || s.Paused != nil {
			t.Errorf("status %+v", s)
		}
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
		core, logs := observer.New(zap.WarnLevel)
		r.log = zap.New(core)
		r.start()
		time.Sleep(time.Hour)
		r.expectVisible("after a restart", 1)
		if r.state() != Paused || logs.FilterMessageSnippet("until outboxd resume").Len() != 1 {
			t.Errorf("state %s, logged %v", r.state(), logs.All())
		}
		r.source.LoseLease(true) // another instance takes the lease after a database restart
		time.Sleep(time.Minute)
		if s := r.engine.Status(); s.State != Standby || s.Paused != nil {
			t.Errorf("state %s, paused %+v", s.State, s.Paused)
		}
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
		if err := r.pause(); err != nil || time.Since(start) < 20*time.Second {
			t.Errorf("pause: %v after %s", err, time.Since(start))
		}
		if s := r.engine.Status(); s.State != Paused || s.Saved != "fake:1" {
			t.Errorf("state %s at %s", s.State, s.Saved)
		}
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
		if err := r.pause(); !fault.Is(err, fault.CodeWrongState) || !strings.Contains(err.Error(), "disk full") {
			t.Errorf("pause: %v", err)
		}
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
