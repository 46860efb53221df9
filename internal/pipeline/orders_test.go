package pipeline

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
	"github.com/outboxd/outboxd/source"
)

func (r *rig) state() State { return r.engine.Status().State }

// within gives an order at most a minute, as the HTTP server does.
func within(do func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return do(ctx)
}

func (r *rig) pause() error {
	return within(func(ctx context.Context) error { return r.engine.Pause(ctx, "ann@box", "migration") })
}
func (r *rig) resume() error { return within(r.engine.Resume) }
func (r *rig) skip(id string) error {
	return within(func(ctx context.Context) error { return r.engine.Skip(ctx, id, "known") })
}

// modes runs a test at least once and exactly once.
func modes(t *testing.T, test func(t *testing.T, r *rig)) {
	t.Parallel()
	for _, once := range []bool{false, true} {
		name := "at least once"
		if once {
			name = "exactly once"
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				if once {
					test(t, exactlyOnce(t))
				} else {
					test(t, newRig(t))
				}
			})
		})
	}
}

// read checks what readers have.
func (r *rig) read(what string, ids ...int) {
	r.t.Helper()
	if r.transactions == nil {
		r.expect(what, ids...)
		return
	}
	var texts []string
	for _, id := range ids {
		texts = append(texts, fmt.Sprint(id))
	}
	r.visible(what, texts...)
}

// A pause settles and saves, nothing follows it, and going on repeats nothing.
func TestPauseAndResume(t *testing.T) {
	modes(t, func(t *testing.T, r *rig) {
		r.start()
		r.append("a", "b")
		r.append("c")
		synctest.Wait()
		if err := r.pause(); err != nil {
			t.Fatalf("pause: %v", err)
		}
		s := r.engine.Status()
		if s.State != Paused || s.Paused == nil || s.Paused.By != "ann@box" || s.Paused.Why != "migration" || s.InFlightEvents != 0 || s.Saved != "fake:2" {
			t.Errorf("status %+v", s)
		}
		r.append("d")
		time.Sleep(time.Hour)
		r.read("while it is paused", 1, 2, 3)
		if err := r.pause(); !fault.Is(err, fault.CodeWrongState) || !strings.Contains(err.Error(), "ann@box") {
			t.Errorf("a second pause: %v", err)
		}
		if err := r.resume(); err != nil {
			t.Fatalf("resume: %v", err)
		}
		time.Sleep(5 * time.Second)
		r.read("after it", 1, 2, 3, 4)
		if s := r.engine.Status(); s.State != Active || s.Paused != nil {
			t.Errorf("status %+v", s)
		}
		if err := r.resume(); !fault.Is(err, fault.CodeWrongState) {
			t.Errorf("a second resume: %v", err)
		}
		if err := r.end(true); err != nil {
			t.Error(err)
		}
	})
}

// A restart does not take a pause back in silence, a resume is not forgotten
// either, and a stop of a paused instance is clean.
func TestPauseOutlivesARestart(t *testing.T) {
	modes(t, func(t *testing.T, r *rig) {
		r.start()
		r.append("a")
		synctest.Wait()
		if err := errors.Join(r.pause(), r.end(true)); err != nil {
			t.Fatal(err)
		}
		r.append("b")
		core, logs := observer.New(zap.WarnLevel)
		r.log = zap.New(core)
		r.start()
		time.Sleep(time.Hour)
		r.read("after a restart", 1)
		if r.state() != Paused || logs.FilterMessageSnippet("until outboxd resume").Len() != 1 {
			t.Errorf("it is %s, and logged %v", r.state(), logs.All())
		}
		r.source.LoseLease(true) // the database was restarted, and a standby was faster
		time.Sleep(time.Minute)
		if s := r.engine.Status(); s.State != Standby || s.Paused != nil {
			t.Errorf("it is %s, paused %+v", s.State, s.Paused)
		}
		r.source.FreeLease()
		time.Sleep(time.Minute)
		if r.read("after a lost lease", 1); r.state() != Paused {
			t.Errorf("it is %s", r.state())
		}
		if err := errors.Join(r.resume(), r.end(true)); err != nil {
			t.Fatal(err)
		}
		r.start()
		time.Sleep(5 * time.Second)
		if r.read("resumed and started again", 1, 2); r.state() != Active {
			t.Errorf("it is %s", r.state())
		}
		_ = r.end(true)
	})
}

// A pause while what is in flight is not acknowledged waits for the drain; what is
// still not acknowledged then is sent again after it, and nothing else.
func TestPauseWhileTheSinkStands(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.start()
		r.append("a")
		synctest.Wait()
		r.sink().Hold()
		r.append("b")
		synctest.Wait()
		began := time.Now()
		if err := r.pause(); err != nil || time.Since(began) < 20*time.Second {
			t.Errorf("pause: %v after %s", err, time.Since(began))
		}
		if s := r.engine.Status(); s.State != Paused || s.Saved != "fake:1" {
			t.Errorf("it is %s at %s", s.State, s.Saved)
		}
		if err := r.resume(); err != nil {
			t.Error(err)
		}
		time.Sleep(5 * time.Second)
		r.read("after it", 1, 2)
		_ = r.end(true)
	})
}

// A pause that can't be made durable yet reads nothing all the same, says so, and
// can be taken back.
func TestPauseThatCantBeSaved(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.start()
		r.append("a")
		synctest.Wait()
		r.store.FailSave(errors.New("disk full"))
		if err := r.pause(); !fault.Is(err, fault.CodeWrongState) || !strings.Contains(err.Error(), "disk full") {
			t.Errorf("pause: %v", err)
		}
		r.append("b")
		time.Sleep(time.Minute)
		r.read("while it can't be saved", 1)
		r.store.FailSave(nil)
		time.Sleep(time.Minute)
		if r.state() != Paused {
			t.Errorf("it is %s when it can be saved", r.state())
		}
		if err := r.resume(); err != nil {
			t.Error(err)
		}
		r.store.FailSave(errors.New("disk full"))
		_ = r.pause()
		if err := r.resume(); !fault.Is(err, fault.CodeWrongState) && err != nil {
			t.Errorf("taken back: %v", err)
		}
		r.store.FailSave(nil)
		time.Sleep(time.Minute)
		if r.read("taken back", 1, 2); r.state() != Active {
			t.Errorf("it is %s", r.state())
		}
		_ = r.end(true)
	})
}

// A standby has nothing to pause, whoever takes over meanwhile.
func TestStandbyTakesNoOrders(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.source.LoseLease(true)
		r.start()
		time.Sleep(time.Second)
		for _, err := range []error{r.pause(), r.resume(), r.skip("1")} {
			if !fault.Is(err, fault.CodeWrongState) || !strings.Contains(err.Error(), "standby") {
				t.Errorf("%v", err)
			}
		}
		_ = r.end(true)
	})
}

// An order that comes while somebody else takes the lease is not left without an answer.
func TestOrderOfOneThatBecomesAStandby(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.source.FailOpen(errors.New("no route to the database"))
		r.start()
		time.Sleep(time.Minute)
		r.source.LoseLease(true)
		began := time.Now()
		if err := r.pause(); !fault.Is(err, fault.CodeWrongState) || !strings.Contains(err.Error(), "another") || time.Since(began) > time.Second {
			t.Errorf("%v after %s", err, time.Since(began))
		}
		_ = r.end(true)
	})
}

// Held for an event that the brokers refuse, it repeats nothing
// however often it looks, counts the event once, and goes on by itself.
func TestHoldsForARefusedEvent(t *testing.T) {
	modes(t, func(t *testing.T, r *rig) {
		r.refusing()
		r.hold = true
		rejected := 0
		r.hooks.Rejected = func(string) { rejected++ }
		core, logs := observer.New(zap.ErrorLevel)
		r.log = zap.New(core)
		r.start()
		r.append("a", "b", "bad", "c")
		r.append("d")
		time.Sleep(time.Hour)
		s := r.engine.Status()
		if s.State != Held || !fault.Is(s.Err, fault.CodeEventRefused) || s.Stopped == nil || s.Stopped.ID != "3" || time.Until(s.AttemptAt) > time.Minute {
			t.Errorf("status %+v", s)
		}
		r.read("while it is held", 1, 2)
		if n := len(r.source.Opens()); n < 50 || n > 150 {
			t.Errorf("%d attempts in an hour", n)
		}
		if rejected != 1 || logs.Len() != 1 {
			t.Errorf("counted %d times, logged %v", rejected, logs.All())
		}
		r.mended.Store(true)
		time.Sleep(2 * time.Minute)
		if r.read("when the cause is gone", 1, 2, 3, 4, 5); r.state() != Active || r.engine.Status().Stopped != nil {
			t.Errorf("it is %s", r.state())
		}
		if err := r.end(true); err != nil {
			t.Error(err)
		}
	})
}

// What we refuse ourselves is judged at each attempt and each start: that the event is
// known already does not let it pass.
func TestHoldsForAnEventThatIsJudged(t *testing.T) {
	modes(t, func(t *testing.T, r *rig) {
		r.hold = true
		r.prepare = func(f *sinktest.Fake) {
			f.Refuse = func(m *sink.Message) *sink.Refusal {
				if string(m.Key) == "bad" && !r.mended.Load() {
					return &sink.Refusal{Reason: "too_large"}
				}
				return nil
			}
		}
		r.start()
		r.append("a", "bad", "b")
		time.Sleep(time.Hour)
		if r.read("while it is held", 1); r.state() != Held {
			t.Errorf("it is %s", r.state())
		}
		close(r.stop)
		if err := r.end(false); !fault.Is(err, fault.CodeEventRefused) {
			t.Errorf("result %v", err)
		}
		r.start()
		time.Sleep(time.Minute)
		r.read("started again", 1)
		r.mended.Store(true)
		time.Sleep(2 * time.Minute)
		if r.read("when the limit was raised", 1, 2, 3); r.state() != Active {
			t.Errorf("it is %s", r.state())
		}
		_ = r.end(true)
	})
}

// A held instance shows that it is, through all attempts, until the event is behind it.
func TestAttemptsDontShow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.refusing()
		r.hold = true
		r.start()
		r.append("bad")
		time.Sleep(time.Minute)
		since := r.engine.Status().Since
		for range 3000 {
			time.Sleep(10 * time.Millisecond)
			if s := r.engine.Status(); s.State != Held || !s.Since.Equal(since) || s.Err == nil {
				t.Fatalf("status %+v", s)
			}
		}
		r.source.FailOpen(errors.New("no route to the database"))
		time.Sleep(5 * time.Minute)
		if s := r.engine.Status(); s.State != Held || !fault.Is(s.Err, fault.CodeEventRefused) {
			t.Errorf("while the database is away: %+v", s)
		}
		_ = r.end(true)
	})
}

// One decision leaves out that event and no other, at once, and outlives a restart.
func TestSkipsWhileHeld(t *testing.T) {
	modes(t, func(t *testing.T, r *rig) {
		r.refusing()
		r.hold = true
		r.start()
		r.append("a", "unroutable", "b")
		r.append("bad")
		time.Sleep(time.Minute)
		if err := r.skip("7"); !fault.Is(err, fault.CodeWrongState) || !strings.Contains(err.Error(), `"2"`) {
			t.Errorf("another id: %v", err)
		}
		if err := r.skip("2"); err != nil {
			t.Errorf("skip: %v", err)
		}
		if !slices.ContainsFunc(r.store.Saves(), func(c checkpoint.Checkpoint) bool {
			return c.Refused != nil && c.Refused.ID == "2" && c.Refused.Skip && c.Refused.Why == "known"
		}) {
			t.Error("the decision was not stored")
		}
		time.Sleep(time.Second)
		if r.read("the first is skipped", 1, 3); r.state() != Held || r.engine.Status().Stopped.ID != "4" {
			t.Errorf("it is %s", r.state())
		}
		if err := r.skip("4"); err != nil {
			t.Errorf("skip: %v", err)
		}
		r.append("c")
		time.Sleep(time.Second)
		if r.read("both are", 1, 3, 5); r.state() != Active {
			t.Errorf("it is %s", r.state())
		}
		if err := r.skip("5"); !fault.Is(err, fault.CodeWrongState) {
			t.Errorf("skip of what is not refused: %v", err)
		}
		_ = r.end(true)
	})
}

// Resume makes an attempt at once and tells what became of it.
func TestResumeOfAHeldInstance(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.refusing()
		r.hold = true
		r.start()
		r.append("bad")
		time.Sleep(time.Hour)
		if err := r.resume(); !fault.Is(err, fault.CodeEventRefused) {
			t.Errorf("the cause is there: %v", err)
		}
		r.mended.Store(true)
		began := time.Now()
		if err := r.resume(); err != nil || time.Since(began) > time.Second || r.state() != Active {
			t.Errorf("%v after %s, it is %s", err, time.Since(began), r.state())
		}
		_ = r.end(true)
	})
}

// Held for a lost place, it opens nothing else, and goes on from the place that is
// set, or begins anew when the checkpoint is deleted.
func TestHoldsForALostPlace(t *testing.T) {
	for _, repair := range []string{"set", "deleted"} {
		t.Run(repair, func(t *testing.T) {
			modes(t, func(t *testing.T, r *rig) {
				r.hold = true
				r.start()
				if repair == "set" {
					r.append("a")
				}
				time.Sleep(5 * time.Second)
				r.source.FailOpen(fault.Position(fault.CodePositionLost, "outboxd checkpoint set", nil, "the slot is gone"))
				r.source.BreakStream(errors.New("connection reset"))
				r.append("b")
				time.Sleep(time.Hour)
				if s := r.engine.Status(); s.State != Held || !fault.Is(s.Err, fault.CodePositionLost) || s.Stopped != nil {
					t.Errorf("status %+v", s)
				}
				r.source.FailOpen(nil)
				saves := r.store.Saves()
				c := saves[len(saves)-1]
				if repair == "set" {
					c.SavedAt, c.Position = c.SavedAt.Add(time.Second), "fake:2"
					r.store.Put(c)
				} else if err := r.store.Delete(t.Context()); err != nil {
					t.Fatal(err)
				}
				r.append("c")
				time.Sleep(2 * time.Minute)
				want := map[string][]int{"set": {1, 3}, "deleted": {1, 2}}[repair] // the fake begins at its first place
				if r.read(repair, want...); r.state() != Active {
					t.Errorf("it is %s", r.state())
				}
				if err := r.end(true); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// What was parked belongs to the checkpoint: it goes with the one that is deleted.
func TestADeletedCheckpointForgetsWhatIsParked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t).withParking()
		r.hold = true
		r.start()
		r.append("bad")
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
		r.mended.Store(true)
		time.Sleep(2 * time.Minute)
		if s := r.engine.Status(); s.State != Active || len(s.Parked) != 0 {
			t.Errorf("it is %s with %d parked", s.State, len(s.Parked))
		}
		_ = r.end(true)
	})
}

// A held instance doesn't keep another from going on, stands by for it, and knows
// nothing of the hold when it takes over what that one has left.
func TestHeldStandsBy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.refusing()
		r.hold = true
		r.start()
		r.append("bad")
		time.Sleep(time.Second)
		r.source.LoseLease(true) // the other instance takes it
		time.Sleep(2 * time.Minute)
		if s := r.engine.Status(); s.State != Standby || s.Err != nil || s.Stopped != nil {
			t.Errorf("status %+v", s)
		}
		r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:1", SavedAt: time.Now()})
		r.source.FreeLease()
		time.Sleep(time.Minute)
		if r.read("the other one's is behind", nil...); r.state() != Active {
			t.Errorf("it is %s", r.state())
		}
		_ = r.end(true)
	})
}

// A stop doesn't mend anything: a held process ends with the code that it is held
// for. A fault of the configuration is not held at the start.
func TestEndOfAHeldInstance(t *testing.T) {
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
			began := time.Now()
			if err := r.end(false); !fault.Is(err, cause.Code) || time.Since(began) > time.Second {
				t.Errorf("%v after %s", err, time.Since(began))
			}
		})
	}
}

// What can't be read of the log is left out by decision, stopped or held, and nothing else is.
func TestSkipWhatCantBeRead(t *testing.T) {
	t.Parallel()
	for _, hold := range []bool{false, true} {
		for name, rigOf := range map[string]func(*testing.T) *rig{"at-least-once": newRig, "exactly-once": exactlyOnce} {
			t.Run(fmt.Sprintf("%s, hold %t", name, hold), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					r := rigOf(t)
					r.hold = hold
					r.source.FailAt(2, &fault.Error{Code: fault.CodeStatementLogged, Exit: fault.ExitRefused, Found: "text",
						Err: &source.SkippableError{ID: "log:7", Table: "outbox", Reason: "statement_logged", Behind: "fake:2"}})
					r.start()
					for _, key := range []string{"a", "b", "c"} {
						r.append(key)
					}
					time.Sleep(5 * time.Second)
					c := r.store.Saves()[len(r.store.Saves())-1]
					if c.Position != "fake:1" || c.Refused == nil || c.Refused.ID != "log:7" || c.Refused.Behind != "fake:2" {
						t.Errorf("saved %+v, refused %+v", c, c.Refused)
					}
					if hold {
						if err := r.engine.Skip(t.Context(), "log:8", "why"); err == nil {
							t.Error("another id is skipped")
						}
						if err := r.engine.Skip(t.Context(), "log:7", "why"); err != nil {
							t.Errorf("skip: %v", err)
						}
					} else {
						if err := r.end(false); !fault.Is(err, fault.CodeStatementLogged) {
							t.Fatalf("result %v", err)
						}
						c.Position, c.Refused = c.Refused.Behind, nil // as the command does
						r.store.Put(c)
						r.start()
					}
					time.Sleep(5 * time.Second)
					r.expect("all but what can't be read", 1, 3)
					_ = r.end(true)
				})
			})
		}
	}
}

// Whoever leaves it out goes on behind it: so it is told when all that stands before it is delivered.
func TestWhatCantBeReadWaitsForWhatStandsBefore(t *testing.T) {
	for name, cut := range map[string]func(r *rig){
		"the sink fails": func(r *rig) { r.sink().Fail(errors.New("broker gone")) },
		"the lease is lost": func(r *rig) {
			r.source.LoseLease(false)
			time.Sleep(time.Second)
			r.sink().ReleaseAll()
		},
		"a commit fails": func(r *rig) {
			r.sink().FailCommit(errors.New("no answer"), false)
			r.sink().ReleaseAll()
		},
		"it is stopped": func(r *rig) {
			if err := r.end(true); !fault.Is(err, fault.CodeDrainIncomplete) || !strings.Contains(err.Error(), fault.CodeStatementLogged) {
				r.t.Errorf("stopped with %v", err)
			}
			r.start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			modes(t, func(t *testing.T, r *rig) {
				r.source.FailAt(3, &fault.Error{Code: fault.CodeStatementLogged, Exit: fault.ExitRefused, Found: "text",
					Err: &source.SkippableError{ID: "log:7", Table: "outbox", Reason: "statement_logged", Behind: "fake:3"}})
				r.start()
				r.append("a")
				time.Sleep(5 * time.Second)
				r.sink().Hold()
				r.append("b")
				r.append("logged as text")
				synctest.Wait()
				cut(r)
				if err := r.end(false); !fault.Is(err, fault.CodeStatementLogged) {
					t.Errorf("result %v", err)
				}
				r.read("what stands before it", 1, 2)
				for _, c := range r.store.Saves() {
					if c.Refused != nil && c.Position != "fake:2" {
						t.Errorf("it is told at %s", c.Position)
					}
				}
			})
		})
	}
}

// Told once more when the place was moved on, as by the command, it moves nothing.
func TestSkipWhatWasLeftOutAlready(t *testing.T) {
	modes(t, func(t *testing.T, r *rig) {
		r.hold = true
		r.source.FailAt(2, &fault.Error{Code: fault.CodeStatementLogged, Exit: fault.ExitRefused, Found: "text",
			Err: &source.SkippableError{ID: "log:7", Table: "outbox", Reason: "statement_logged", Behind: "fake:2"}})
		r.start()
		r.append("a")
		r.append("logged as text")
		r.append("published by another")
		time.Sleep(time.Minute)
		r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:3", SavedAt: time.Now()})
		if err := r.skip("log:7"); !fault.Is(err, fault.CodeWrongState) {
			t.Errorf("skip: %v", err)
		}
		r.append("b")
		time.Sleep(5 * time.Second)
		r.read("what comes behind the place", 1, 4)
		_ = r.end(true)
	})
}
