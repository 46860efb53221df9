package pipeline

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
)

// I6: the intent is saved before anything is created, and an unreadable checkpoint never causes a first
// start.
func TestFirstStartNeedsMissingCheckpoint(t *testing.T) {
	t.Parallel()
	t.Run("intent is saved first", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			r.source.FailBegin(fault.Config(fault.CodeStartChoice, "", nil, "the table has rows"))
			r.start()
			if err := r.wait(); fault.ExitCode(err) != fault.ExitConfig {
				t.Errorf("Run returned %v", err)
			}
			saves := r.store.Saves()
			require.Equal(t, "saves", len(saves), 1)
			expect.Equal(t, "first save is the intent", saves[0].Intent(), true)
			expect.Equal(t, "Begin was called", r.source.Begun(), false)
			r.source.FailBegin(nil)
			r.start() // the earlier attempt must not block this one
			r.insert("a")
			time.Sleep(time.Second)
			r.expectDelivered("second try", 1)
			_ = r.shutDown()
		})
	})
	t.Run("damaged", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			r.store.Corrupt()
			r.start()
			err := r.wait()
			expect.Equal(t, "exit code", fault.ExitCode(err), fault.ExitPosition)
			expect.Equal(t, "Begin was called", r.source.Begun(), false)
		})
	})
	t.Run("unreachable store is retried", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			r.store.FailLoad(errors.New("timeout"))
			r.start()
			time.Sleep(time.Minute)
			if r.source.Begun() {
				t.Error("a failed load was treated as a missing checkpoint")
			}
			r.store.FailLoad(nil)
			r.insert("a")
			time.Sleep(10 * time.Second)
			r.insert("b")
			time.Sleep(10 * time.Second)
			if len(r.delivered()) == 0 {
				t.Error("nothing delivered after the store recovered")
			}
			_ = r.shutDown()
		})
	})
}

// With the intent left in place, the next start would treat existing server objects as its own.
func TestRefusedFirstStartDeletesIntent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.source.FailBegin(fault.Config(fault.CodeConfig, "choose", nil, "the table holds rows"))
		r.start()
		if err := r.wait(); fault.As(err) == nil {
			t.Errorf("Run returned %v", err)
		}
		if c, err := r.store.Load(t.Context()); !errors.Is(err, checkpoint.ErrNone) {
			t.Errorf("Load = %+v, %v; want ErrNone", c, err)
		}
	})
}

func TestFailedStartLeavesCheckpointUnchanged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.start()
		if err := r.shutDown(); err != nil {
			t.Fatal(err)
		}
		saves := len(r.store.Saves())
		r.source.FailOpen(fault.Position(fault.CodePositionLost, "", nil, "the slot is gone"))
		r.start()
		err := r.wait()
		expect.Fault(t, err, fault.CodePositionLost)
		expect.Equal(t, "saves", len(r.store.Saves()), saves)
	})
}

// After startup the fault may be a credential rotation. A server id conflict stays fatal, because a retry
// would disconnect the other replica.
func TestConfigFaultIsFatalOnlyAtStartup(t *testing.T) {
	t.Parallel()
	denied := fault.Config(fault.CodeAccessDenied, "", nil, "password")
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.source.FailOpen(denied)
		r.start()
		if err := r.wait(); !fault.Is(err, fault.CodeAccessDenied) {
			t.Errorf("at start: %v", err)
		}
		r.source.FailOpen(nil)
		r.start()
		r.source.FailOpen(denied)
		r.source.BreakStream(errors.New("connection lost"))
		time.Sleep(time.Minute)
		r.source.FailOpen(nil)
		r.insert("a")
		time.Sleep(10 * time.Second)
		r.expectDelivered("after the rotation", 1)
		r.source.BreakStream(fault.Config(fault.CodeServerID, "", nil, "another replica"))
		if err := r.wait(); !fault.Is(err, fault.CodeServerID) {
			t.Errorf("server id conflict: %v", err)
		}
	})
}

func TestStartTimeoutEndsOnceStandbyOrPaused(t *testing.T) {
	t.Parallel()
	for name, reach := range map[string]func(r *rig) (interrupt func()){
		"paused": func(r *rig) func() {
			r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:0", Paused: &checkpoint.Paused{By: "ann"}, SavedAt: time.Now()})
			r.start()
			return func() { r.source.LoseLease(false) }
		},
		"standby": func(r *rig) func() {
			r.source.LoseLease(true)
			r.start()
			return func() { r.source.FreeLease() }
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.startTimeout = time.Minute
				interrupt := reach(r)
				time.Sleep(time.Hour)
				r.store.FailLoad(errors.New("connection refused"))
				interrupt()
				time.Sleep(time.Hour)
				r.store.FailLoad(nil)
				time.Sleep(time.Minute)
				if s := r.state(); s == Stopped || s == Waiting {
					t.Errorf("state %s", s)
				}
				if err := r.shutDown(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// The day is compared at the first start, and not when the process is configured. A standby may wait for months.
func TestStartChoiceExpiresInARunningProcess(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.configure = func(cfg *Config) {
			cfg.Start = "now:2000-01-01" // today, by the clock of synctest
			cfg.VerifyCheckpoint = func(context.Context, checkpoint.Checkpoint, bool) error {
				time.Sleep(2 * time.Second)
				return nil
			}
		}
		time.Sleep(24*time.Hour - time.Second)
		r.start()
		expect.Equal(t, "exit code", fault.ExitCode(r.wait()), fault.ExitPosition)
		expect.Equal(t, "Begin has created a position", r.source.Begun(), false)
	})
}
