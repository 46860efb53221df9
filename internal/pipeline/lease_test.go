package pipeline

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
)

// I9: nothing is sent or saved without the lease. No other instance was active, so there are no
// duplicates.
func TestResumesAfterLostLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.start()
		r.insert("a")
		time.Sleep(3 * time.Second)
		saves := len(r.store.Saves())
		r.sink().Hold()
		r.insert("b")
		synctest.Wait()
		r.source.LoseLease(true)
		time.Sleep(time.Second)
		r.sink().ReleaseAll() // a response to a request already sent still counts
		time.Sleep(5 * time.Second)
		if s := r.engine.Status(); s.State != Standby {
			t.Errorf("state %s without the lease", s.State)
		}
		r.insert("c")
		time.Sleep(5 * time.Second)
		r.expectDelivered("as a standby", 1, 2)
		if len(r.store.Saves()) != saves {
			t.Error("saved without the lease")
		}
		r.source.FreeLease()
		time.Sleep(5 * time.Second)
		r.expectDelivered("active again", 1, 2, 3)
		_ = r.shutDown()
	})
}

// The batches stay abandoned even if saving the checkpoint again fails at first.
func TestAbandonsBatchesDeliveredByAnotherInstance(t *testing.T) {
	t.Parallel()
	for name, resave := range map[string]error{"the save succeeds": nil, "the save fails": errors.New("no leader")} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.start()
				r.insert("a")
				time.Sleep(3 * time.Second)
				r.sink().Stall()
				r.insert("b")
				synctest.Wait()
				r.source.LoseLease(true)
				time.Sleep(5 * time.Second)
				r.insert("c")
				r.insert("d")
				r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:3", SavedAt: time.Now()}) // another instance delivered b and c
				r.store.FailSave(resave)
				r.source.FreeLease()
				time.Sleep(3 * time.Second)
				r.store.FailSave(nil)
				time.Sleep(20 * time.Second)
				r.expectDelivered("after the other instance's checkpoint", 1, 4)
				_ = r.shutDown()
			})
		})
	}
}

// I9: batches waiting in the sink are sent under the next lease only if no other instance was active.
func TestUnsentBatchesWaitForTheLease(t *testing.T) {
	t.Parallel()
	for _, active := range []bool{false, true} {
		t.Run(fmt.Sprintf("another was active %t", active), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.start()
				r.insert("a")
				time.Sleep(3 * time.Second)
				r.sink().Stall()
				r.insert("b")
				r.insert("c")
				synctest.Wait()
				if n := r.sink().Guarded(); n != 2 {
					t.Fatalf("%d batches wait in the sink, want 2", n)
				}
				r.source.LoseLease(true)
				time.Sleep(time.Minute)
				r.expectDelivered("without the lease", 1)
				if active {
					r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:2", SavedAt: time.Now()})
				}
				r.source.FreeLease()
				time.Sleep(5 * time.Second)
				if active {
					r.expectDelivered("after the other instance's checkpoint", 1, 3)
				} else {
					r.expectDelivered("all events", 1, 2, 3)
				}
				_ = r.shutDown()
			})
		})
	}
}

// A standby has left its unsaved events to the other instance. It answers for events again once it has loaded the checkpoint.
func TestStopDuringTakeover(t *testing.T) {
	t.Parallel()
	for _, loaded := range []bool{false, true} {
		t.Run(fmt.Sprintf("checkpoint loaded %t", loaded), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.start()
				r.insert("a")
				time.Sleep(3 * time.Second)
				r.store.FailSave(errors.New("no leader"))
				r.insert("b")
				synctest.Wait()
				r.source.LoseLease(true)
				time.Sleep(time.Minute)
				if !loaded {
					r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:2", SavedAt: time.Now()})
					r.store.FailLoad(errors.New("no leader"))
				}
				r.source.FreeLease()
				time.Sleep(3 * time.Second)
				err := r.shutDown()
				if loaded && !fault.Is(err, fault.CodeDrainIncomplete) {
					t.Errorf("got %v, want an incomplete drain, because nobody saved b", err)
				}
				if !loaded && err != nil {
					t.Errorf("got %v, want a clean stop", err)
				}
			})
		})
	}
}

func TestHungSaveDoesNotDelayLeaseLoss(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.start()
		r.insert("a")
		time.Sleep(3 * time.Second)
		r.store.HoldSaves()
		r.insert("b")
		synctest.Wait()
		r.sink().Hold()
		r.insert("c")
		time.Sleep(2 * time.Second)
		r.source.LoseLease(true)
		synctest.Wait()
		if s := r.engine.Status(); s.State == Active {
			t.Error("still active without the lease")
		}
		r.sink().ReleaseAll()
		r.store.ReleaseSaves()
		r.source.FreeLease()
		time.Sleep(10 * time.Second)
		_ = r.shutDown()
		r.expectDelivered("no duplicates", 1, 2, 3)
	})
}

// An idle instance saves nothing that would clear the error of a save from before it lost the lease.
func TestForgetsSaveErrorOfAnEarlierLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.start()
		r.store.HoldSaves()
		r.insert("a")
		time.Sleep(time.Minute)
		if r.engine.Status().SaveErr == nil {
			t.Fatal("the save did not fail")
		}
		r.source.LoseLease(true)
		time.Sleep(time.Minute)
		r.store.ReleaseSaves()
		r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:1", SavedAt: time.Now()})
		r.source.FreeLease()
		time.Sleep(10 * time.Second)
		s := r.engine.Status()
		expect.Equal(t, "state", s.State, Active)
		expect.NoError(t, "SaveErr", s.SaveErr)
		_ = r.shutDown()
	})
}

func TestLostLeaseDoesNotCauseBusyLoop(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.start()
		r.insert("a")
		time.Sleep(3 * time.Second)
		r.sink().Hold()
		for range 40 { // more than half of the window
			r.insert("b")
		}
		synctest.Wait()
		r.insert("c")
		synctest.Wait()
		r.sink().ReleaseN(40)
		r.source.LoseLease(false)
		time.Sleep(10 * time.Second) // a busy loop would keep the fake clock from advancing
		_ = r.shutDown()
	})
}

func TestSinkThatFailsWithoutTheLeaseIsReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.start()
		r.insert("a")
		time.Sleep(3 * time.Second)
		r.sink().Hold()
		r.insert("b")
		r.insert("c")
		synctest.Wait()
		r.engine.status.tracker.mu.Lock()
		r.engine.status.tracker.err = errLeaseLost // as if a batch had been withheld while the lease was in doubt
		r.engine.status.tracker.mu.Unlock()
		r.source.LoseLease(true)
		time.Sleep(5 * time.Second)
		r.sink().FailOne(errors.New("the topic is gone"))
		r.source.FreeLease()
		time.Sleep(time.Minute)
		r.expectDelivered("sent by the next sink", 1, 2, 3)
		_ = r.shutDown()
	})
}

func TestBrieflyDoubtedLeaseCausesNoDuplicates(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.start()
		r.insert("a")
		time.Sleep(3 * time.Second)
		r.sink().Stall()
		r.insert("b")
		synctest.Wait()
		r.source.DoubtLease(true)
		r.insert("c")
		synctest.Wait()
		r.source.DoubtLease(false)
		time.Sleep(time.Minute)
		r.expectDelivered("no duplicates", 1, 2, 3)
		if n := len(r.sinks); n != 1 {
			t.Errorf("%d sinks", n)
		}
		_ = r.shutDown()
	})
}

// freezingStore runs afterLoad once, as if the process had been frozen while it loaded the checkpoint.
type freezingStore struct {
	checkpoint.Store
	afterLoad func()
}

func (s *freezingStore) Under(checkpoint.Lease) checkpoint.Store { return s }

func (s *freezingStore) Load(ctx context.Context) (checkpoint.Checkpoint, error) {
	c, err := s.Store.Load(ctx)
	if run := s.afterLoad; run != nil {
		s.afterLoad = nil
		run()
	}
	return c, err
}

// The successor has confirmed a later position, so the checkpoint that was loaded looks lost.
func TestLeaseLostDuringStartupIsNotALostPosition(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:0"})
		r.configure = func(c *Config) {
			c.Store = &freezingStore{c.Store, func() {
				r.source.LoseLease(true)
				r.source.FailOpen(fault.Position(fault.CodePositionLost, "", nil, "the slot is after the checkpoint"))
			}}
		}
		r.start()
		time.Sleep(time.Minute)
		if state := r.state(); state != Standby {
			t.Errorf("state %s, want %s", state, Standby)
		}
		if err := r.shutDown(); err != nil {
			t.Error(err)
		}
	})
}
