package pipeline

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/checkpoint/checkpointtest"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
)

// A standby's unsaved events are the active instance's responsibility.
func TestStandbyStopsCleanly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.start()
		r.insert("a")
		time.Sleep(3 * time.Second)
		r.store.FailSave(errors.New("slow"))
		r.insert("b")
		time.Sleep(time.Second)
		r.source.LoseLease(true)
		time.Sleep(10 * time.Second)
		if err := r.shutDown(); err != nil {
			t.Errorf("Run returned %v", err)
		}
	})
}

func TestStopDuringStartupIsClean(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.source.FailOpen(errors.New("connection refused"))
		r.start()
		time.Sleep(30 * time.Second)
		if err := r.shutDown(); err != nil {
			t.Errorf("Run returned %v", err)
		}
	})
}

// A stop between sessions is clean only if the settled position can be saved.
func TestStopBetweenSessionsSavesSettledPosition(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		then  func(*checkpointtest.Memory)
		saved bool
	}{
		"store works again": {func(m *checkpointtest.Memory) { m.FailSave(nil) }, true},
		"store still fails": {func(*checkpointtest.Memory) {}, false},
		"disk hangs": {func(m *checkpointtest.Memory) {
			m.Deaf = true
			m.HoldSaves()
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.start()
				r.insert("a")
				time.Sleep(3 * time.Second)
				r.store.FailSave(errors.New("disk full"))
				r.insert("b")
				time.Sleep(time.Second)
				r.source.FailOpen(errors.New("connection refused"))
				r.source.BreakStream(errors.New("connection lost"))
				time.Sleep(30 * time.Second)
				c.then(r.store)
				err := r.shutDown()
				if c.saved {
					expect.NoError(t, "Run", err)
					expect.Equal(t, "saved position", r.savedPosition(), "fake:2")
				} else {
					expect.Fault(t, err, fault.CodeDrainIncomplete)
				}
				r.store.ReleaseSaves()
			})
		})
	}
}

// A stop cannot save without the lease, and a longer drain would not help.
func TestStopWithoutTheLeaseNamesTheLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.start()
		r.insert("a")
		time.Sleep(3 * time.Second)
		r.sink().Hold()
		r.insert("b")
		synctest.Wait()
		r.source.LoseLease(false)
		synctest.Wait()
		r.sink().ReleaseAll()
		synctest.Wait()
		f := fault.As(r.shutDown())
		if f == nil {
			t.Fatal("Run returned no fault")
		}
		require.Equal(t, "fault code", f.Code, fault.CodeDrainIncomplete)
		require.Equal(t, "saved position", r.savedPosition(), "fake:1")
		expect.Equal(t, "the fix blames the timeout", strings.Contains(f.Fix.String(), "OUTBOXD_DRAIN_TIMEOUT"), false)
		expect.Contains(t, "fix", f.Fix.String(), "database")
	})
}

func TestStopWithoutAcksIsIncomplete(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.configureSink = (*sinktest.Fake).Hold
		r.start()
		r.insert("a")
		synctest.Wait()
		before := time.Now()
		err := r.shutDown()
		expect.Fault(t, err, fault.CodeDrainIncomplete)
		expect.Equal(t, "exit code", fault.ExitCode(err), fault.ExitFailure)
		if d := time.Since(before); d < 20*time.Second || d > 30*time.Second {
			t.Errorf("gave up after %s, want 20s to 30s", d)
		}
		if r.savedPosition() != "fake:0" {
			t.Errorf("saved %q past the acks", r.savedPosition())
		}
	})
}

func TestAbortEndsTheDrain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.configureSink = (*sinktest.Fake).Hold
		r.start()
		r.insert("a")
		synctest.Wait()
		before := time.Now()
		close(r.stop)
		time.Sleep(time.Second)
		r.abort()
		err := r.wait()
		if !fault.Is(err, fault.CodeDrainIncomplete) {
			t.Errorf("Run returned %v", err)
		}
		if d := time.Since(before); d > 2*time.Second {
			t.Errorf("took %s after the abort", d)
		}
	})
}

func TestAbortDoesNotWaitForHungSave(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.start()
		r.insert("a")
		time.Sleep(3 * time.Second)
		r.store.HoldSaves()
		r.insert("b")
		time.Sleep(2 * time.Second)
		before := time.Now()
		close(r.stop)
		time.Sleep(time.Second)
		r.abort()
		if err := r.wait(); !fault.Is(err, fault.CodeDrainIncomplete) {
			t.Errorf("Run returned %v", err)
		}
		if d := time.Since(before); d > 3*time.Second {
			t.Errorf("took %s", d)
		}
		r.store.ReleaseSaves()
	})
}

func TestAbortLimitsFinalSaveToOneSecond(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.start()
		r.insert("a")
		synctest.Wait()
		if r.savedPosition() != "fake:1" {
			t.Fatalf("saved %q", r.savedPosition())
		}
		r.store.HoldSaves()
		r.insert("b") // its save is due a second later
		synctest.Wait()
		r.abort()
		before := time.Now()
		if err := r.wait(); !fault.Is(err, fault.CodeDrainIncomplete) {
			t.Errorf("Run returned %v", err)
		}
		if d := time.Since(before); d != time.Second {
			t.Errorf("took %s after the abort", d)
		}
		r.store.ReleaseSaves()
	})
}

// The documented limit is the drain timeout plus 10 s, in both delivery modes.
func TestStopWithFrozenBrokersIsBounded(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.wrapSink = func(s sink.Sink) sink.Sink { return slowClosingSink{s.(*sinktest.Fake)} }
		r.start()
		r.insert("a")
		time.Sleep(3 * time.Second)
		if r.transactions == nil { // a commit already blocks on the held batch
			r.store.HoldSaves()
		}
		r.insert("b")
		synctest.Wait()
		r.sink().Hold()
		r.insert("c")
		time.Sleep(3 * time.Second)
		before := time.Now()
		if err := r.shutDown(); !fault.Is(err, fault.CodeDrainIncomplete) {
			t.Errorf("Run returned %v", err)
		}
		if d := time.Since(before); d > 30*time.Second {
			t.Errorf("took %s", d)
		}
		r.store.ReleaseSaves()
	})
}

// slowClosingSink uses its whole timeout to close.
type slowClosingSink struct{ *sinktest.Fake }

func (s slowClosingSink) Close(ctx context.Context) error {
	<-ctx.Done()
	return s.Fake.Close(ctx)
}

// I7: every step of a stop has a time limit.
func TestHungSinkDoesNotBlockStop(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		release := make(chan struct{})
		r.wrapSink = func(s sink.Sink) sink.Sink { return hangingSink{s, release} }
		r.start()
		r.insert("a")
		synctest.Wait()
		before := time.Now()
		if err := r.shutDown(); !fault.Is(err, fault.CodeDrainIncomplete) {
			t.Errorf("Run returned %v", err)
		}
		if d := time.Since(before); d > 30*time.Second {
			t.Errorf("took %s", d)
		}
		close(release)
	})
}

type hangingSink struct {
	sink.Sink
	release chan struct{}
}

func (s hangingSink) Publish(_ context.Context, _ []sink.Message, done func(error)) {
	<-s.release
	done(sinktest.ErrClosed)
}
