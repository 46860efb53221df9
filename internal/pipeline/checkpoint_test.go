package pipeline

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/sink/sinktest"
)

// I2: while saves fail nothing is confirmed, and reading stops at CheckpointMaxEvents.
func TestStopsReadingWhileSavesFail(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.start()
		r.store.FailSave(errors.New("disk full"))
		for range 200 {
			r.insert("a")
		}
		time.Sleep(time.Minute)
		if n := len(r.delivered()); n < 50 || n > 51 {
			t.Errorf("delivered %d with a window of 50", n)
		}
		if r.source.Confirmed() != 0 {
			t.Error("confirmed an unsaved position")
		}
		s := r.engine.Status()
		if s.SaveErr == nil {
			t.Error("SaveErr: got nil, want an error")
		}
		expect.Equal(t, "WindowFull", s.WindowFull, true)
		r.store.FailSave(nil)
		time.Sleep(time.Minute)
		if n := len(r.delivered()); n != 200 {
			t.Errorf("delivered %d of 200 after the repair", n)
		}
		if err := r.shutDown(); err != nil {
			t.Error(err)
		}
	})
}

// A hung disk returns no error and ignores the timeout.
func TestReportsHungSave(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		core, logs := observer.New(zap.ErrorLevel)
		r.log, r.store.Deaf = zap.New(core), true
		r.start()
		r.store.HoldSaves()
		r.insert("a")
		time.Sleep(time.Minute)
		s := r.engine.Status()
		if s.SaveErr == nil {
			t.Error("after a minute: SaveErr: got nil, want an error")
		}
		expect.Equal(t, "after a minute: UnsavedEvents", s.UnsavedEvents, 1)
		expect.Equal(t, "after a minute: lines logged", logs.Len(), 1)
		r.store.ReleaseSaves()
		synctest.Wait()
		s = r.engine.Status()
		expect.NoError(t, "after the save: SaveErr", s.SaveErr)
		expect.Equal(t, "after the save: UnsavedEvents", s.UnsavedEvents, 0)
		err := r.shutDown()
		expect.NoError(t, "Run", err)
		expect.Equal(t, "confirmed position", r.source.Confirmed(), 1)
	})
}

// A save that was stored although its response was lost does not mean that another instance was active.
func TestRecognizesOwnSaveInDoubt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.start()
		r.insert("a")
		time.Sleep(3 * time.Second)
		r.store.HoldSaves()
		r.insert("b")
		time.Sleep(2 * time.Second)
		r.insert("c") // settles after the hung save began
		synctest.Wait()
		r.source.LoseLease(true)
		time.Sleep(5 * time.Second)
		r.store.ReleaseSaves()
		r.store.Put(r.engine.supervisor.checkpoints.inDoubt[0]) // the save was stored after all
		r.source.FreeLease()
		time.Sleep(10 * time.Second)
		_ = r.shutDown()
		r.expectDelivered("no duplicates", 1, 2, 3)
	})
}

// Any of several saves without a response may be the one that was stored.
func TestRecognizesEachOwnSaveInDoubt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.start()
		r.insert("a")
		time.Sleep(3 * time.Second)
		r.store.HoldSaves()
		r.insert("b")
		time.Sleep(time.Second)
		r.insert("c")
		time.Sleep(30 * time.Second) // the first save times out and others follow
		synctest.Wait()
		if n := len(r.engine.supervisor.checkpoints.inDoubt); n != 2 {
			t.Fatalf("%d saves in doubt, want one per position", n)
		}
		first := r.engine.supervisor.checkpoints.inDoubt[0]
		r.source.LoseLease(true)
		time.Sleep(5 * time.Second)
		r.store.ReleaseSaves()
		r.store.Put(first)
		r.source.FreeLease()
		time.Sleep(10 * time.Second)
		_ = r.shutDown()
		r.expectDelivered("no duplicates", 1, 2, 3)
	})
}

// Saving the loaded checkpoint again shows a returning instance that another was active, even if that one saved nothing else.
func TestClaimsCheckpointBeforePublishing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.source.Append(time.Now(), &r.nextID, "a")
		before := checkpoint.Checkpoint{Name: "test", Position: "fake:0", SavedAt: time.Now().Add(-time.Hour)}
		r.store.Put(before)
		r.configureSink = func(f *sinktest.Fake) { f.Hold() }
		r.start()
		c, err := r.store.Load(t.Context())
		expect.NoError(t, "Load", err)
		expect.Equal(t, "checkpoint is unchanged", c.Equal(before), false)
		expect.Equal(t, "saved position", c.Position, "fake:0")
		r.sink().ReleaseAll()
		_ = r.shutDown()
	})
}
