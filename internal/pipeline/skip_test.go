package pipeline

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

func TestStoredSkipOmitsOnlyThatEvent(t *testing.T) {
	t.Parallel()
	for _, key := range []string{"bad", "unroutable"} {
		t.Run(key, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.rejectBadKey()
				r.start()
				r.insert("a", key, "b")
				r.insert("c")
				if err := r.wait(); !fault.Is(err, fault.CodeEventRefused) {
					t.Fatalf("Run returned %v", err)
				}
				c := r.store.Saves()[len(r.store.Saves())-1]
				decided := *c.Refused
				decided.Skip = true
				c.Refused = &decided
				r.store.Put(c)
				r.start()
				time.Sleep(5 * time.Second)
				r.expectDelivered("without the skipped event", 1, 3, 4)
				_ = r.shutDown()
			})
		})
	}
}

// A restarted snapshot can put another event at the same transaction and row.
func TestStoredSkipIgnoresDifferentEventAtSameRow(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		before checkpoint.Refused
		key    string
		want   []int
		stops  bool
	}{
		"same event":             {checkpoint.Refused{Tx: "1", Row: 1, ID: "2", Table: "public.outbox"}, "b", []int{1, 3}, false},
		"another id":             {checkpoint.Refused{Tx: "1", Row: 1, ID: "7", Table: "public.outbox"}, "b", []int{1, 2, 3}, false},
		"another table":          {checkpoint.Refused{Tx: "1", Row: 1, ID: "2", Table: "public.other"}, "b", []int{1, 2, 3}, false},
		"same event, unroutable": {checkpoint.Refused{Tx: "1", Row: 1, ID: "2", Table: "public.outbox"}, "unroutable", []int{1, 3}, false},
		"another id, unroutable": {checkpoint.Refused{Tx: "1", Row: 1, ID: "7", Table: "public.outbox"}, "unroutable", []int{1}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.insert("a", c.key, "c")
				c.before.Skip = true
				r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:0", Refused: &c.before, SavedAt: time.Now()})
				r.start()
				if !c.stops {
					close(r.stop)
				}
				if err := r.wait(); fault.Is(err, fault.CodeEventRefused) != c.stops {
					t.Errorf("Run returned %v", err)
				}
				r.expectDelivered(name, c.want...)
			})
		})
	}
}

func TestSkipWhileHeldIsImmediateAndSaved(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.rejectBadKey()
		r.hold = true
		r.start()
		r.insert("a", "unroutable", "b")
		r.insert("bad")
		time.Sleep(time.Minute)
		err := r.skip("7")
		expect.Fault(t, err, fault.CodeWrongState)
		expect.ErrorText(t, err, `"2"`)
		if err := r.skip("2"); err != nil {
			t.Errorf("skip: %v", err)
		}
		if !slices.ContainsFunc(r.store.Saves(), func(c checkpoint.Checkpoint) bool {
			return c.Refused != nil && c.Refused.ID == "2" && c.Refused.Skip && c.Refused.Why == "known"
		}) {
			t.Error("the decision was not stored")
		}
		time.Sleep(time.Second)
		r.expectVisible("after the first skip", 1, 3)
		expect.Equal(t, "state", r.state(), Held)
		expect.Equal(t, "StoppedAt.ID", r.engine.Status().StoppedAt.ID, "4")
		if err := r.skip("4"); err != nil {
			t.Errorf("skip: %v", err)
		}
		r.insert("c")
		time.Sleep(time.Second)
		if r.expectVisible("after the second skip", 1, 3, 5); r.state() != Active {
			t.Errorf("state %s", r.state())
		}
		if err := r.skip("5"); !fault.Is(err, fault.CodeWrongState) {
			t.Errorf("skipping an accepted event: %v", err)
		}
		_ = r.shutDown()
	})
}

// idRejecter rejects the event with one id before it is sent.
type idRejecter struct {
	sink.Sink
	id string
}

func (s idRejecter) Judge(m *sink.Message) *sink.Refusal {
	if string(m.ID) != s.id {
		return nil
	}
	return &sink.Refusal{Reason: "too_large"}
}

func TestSkipAcceptsThePrintedBinaryID(t *testing.T) {
	t.Parallel()
	for id, printed := range map[string]string{"\xff\x01": "0xff01", "\x00\x01": "0x0001"} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			r.hold = true
			r.wrapSink = func(s sink.Sink) sink.Sink { return idRejecter{s, id} }
			r.route = func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
				dst, err := route(rows, dst)
				for i := range dst {
					if string(dst[i].Key) == "binary" {
						dst[i].ID = []byte(id)
					}
				}
				return dst, err
			}
			r.start()
			r.insert("binary", "next")
			time.Sleep(time.Second)
			err := r.engine.Status().Err
			expect.ErrorText(t, err, printed)
			if err := r.engine.Skip(t.Context(), printed, "test"); err != nil {
				t.Error(err)
			}
			time.Sleep(time.Second)
			r.expectDelivered("after the skip", 2)
			if err := r.shutDown(); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestSkipsUnreadableLogRecord(t *testing.T) {
	t.Parallel()
	for _, hold := range []bool{false, true} {
		for name, create := range map[string]func(*testing.T) *rig{"at-least-once": newRig, "exactly-once": newExactlyOnceRig} {
			t.Run(fmt.Sprintf("%s, hold %t", name, hold), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					r := create(t)
					r.hold = hold
					r.source.FailAt(2, &fault.Error{Code: fault.CodeStatementLogged, Exit: fault.ExitRefused, Found: "text",
						Err: &database.SkippableError{ID: "log:7", Table: "outbox", Reason: "statement_logged", Behind: "fake:2"}})
					r.start()
					for _, key := range []string{"a", "b", "c"} {
						r.insert(key)
					}
					time.Sleep(5 * time.Second)
					c := r.store.Saves()[len(r.store.Saves())-1]
					expect.Equal(t, "saved position", c.Position, "fake:1")
					if c.Refused == nil {
						t.Fatal("Refused: got nil, want a value")
					}
					expect.Equal(t, "Refused.ID", c.Refused.ID, "log:7")
					expect.Equal(t, "Refused.Behind", c.Refused.Behind, "fake:2")
					if hold {
						if err := r.engine.Skip(t.Context(), "log:8", "why"); err == nil {
							t.Error("skip accepted the wrong id")
						}
						if err := r.engine.Skip(t.Context(), "log:7", "why"); err != nil {
							t.Errorf("skip: %v", err)
						}
					} else {
						if err := r.wait(); !fault.Is(err, fault.CodeStatementLogged) {
							t.Fatalf("Run returned %v", err)
						}
						c.Position, c.Refused = c.Refused.Behind, nil // what outboxd skip does offline
						r.store.Put(c)
						r.start()
					}
					time.Sleep(5 * time.Second)
					r.expectDelivered("without the unreadable record", 1, 3)
					_ = r.shutDown()
				})
			})
		}
	}
}

// A skip resumes after the record, so it must not be offered until all earlier events are delivered.
func TestUnreadableLogRecordIsReportedAfterEarlierEvents(t *testing.T) {
	for name, interrupt := range map[string]func(r *rig){
		"the sink fails": func(r *rig) { r.sink().Fail(errors.New("broker gone")) },
		"the lease is lost": func(r *rig) {
			r.source.LoseLease(false)
			time.Sleep(time.Second)
			r.sink().ReleaseAll()
		},
		"a commit fails": func(r *rig) {
			r.sink().FailCommit(errors.New("no response"), false)
			r.sink().ReleaseAll()
		},
		"the run is stopped": func(r *rig) {
			err := r.shutDown()
			expect.Fault(r.t, err, fault.CodeDrainIncomplete)
			expect.ErrorText(r.t, err, fault.CodeStatementLogged)
			r.start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, r *rig) {
				r.source.FailAt(3, &fault.Error{Code: fault.CodeStatementLogged, Exit: fault.ExitRefused, Found: "text",
					Err: &database.SkippableError{ID: "log:7", Table: "outbox", Reason: "statement_logged", Behind: "fake:3"}})
				r.start()
				r.insert("a")
				time.Sleep(5 * time.Second)
				r.sink().Hold()
				r.insert("b")
				r.insert("logged as text")
				synctest.Wait()
				interrupt(r)
				if err := r.wait(); !fault.Is(err, fault.CodeStatementLogged) {
					t.Errorf("Run returned %v", err)
				}
				r.expectVisible("earlier events", 1, 2)
				for _, c := range r.store.Saves() {
					if c.Refused != nil && c.Position != "fake:2" {
						t.Errorf("the fault was saved at %s", c.Position)
					}
				}
			})
		})
	}
}

func TestRepeatedSkipDoesNotMoveThePosition(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.hold = true
		r.source.FailAt(2, &fault.Error{Code: fault.CodeStatementLogged, Exit: fault.ExitRefused, Found: "text",
			Err: &database.SkippableError{ID: "log:7", Table: "outbox", Reason: "statement_logged", Behind: "fake:2"}})
		r.start()
		r.insert("a")
		r.insert("logged as text")
		r.insert("published by another instance")
		time.Sleep(time.Minute)
		r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:3", SavedAt: time.Now()})
		if err := r.skip("log:7"); !fault.Is(err, fault.CodeWrongState) {
			t.Errorf("skip: %v", err)
		}
		r.insert("b")
		time.Sleep(5 * time.Second)
		r.expectVisible("events after the checkpoint", 1, 4)
		_ = r.shutDown()
	})
}

// The policy applies both to unroutable events and to events that the broker rejects.
func TestSkipPolicyOmitsEveryRejectedEvent(t *testing.T) {
	t.Parallel()
	for _, once := range []bool{false, true} {
		t.Run(fmt.Sprintf("exactly once %t", once), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				if once {
					r = newExactlyOnceRig(t)
				}
				r.onReject = parking.Skip
				r.rejectBadKey()
				r.source.Together = 10
				r.start()
				r.insert("a", "unroutable", "bad", "b")
				r.insert("bad", "c")
				r.insert("unroutable")
				r.insert("d")
				time.Sleep(time.Minute)
				got := map[string]bool{}
				for _, id := range r.delivered() {
					got[id] = true
				}
				for _, id := range []string{"1", "4", "6", "8"} {
					if !got[id] {
						t.Errorf("event %s was not delivered", id)
					}
				}
				if len(got) != 4 {
					t.Errorf("delivered %v", got)
				}
				if err := r.shutDown(); err != nil {
					t.Error(err)
				}
				if r.savedPosition() != "fake:4" && !once {
					t.Errorf("saved %q", r.savedPosition())
				}
				for _, rows := range r.engine.supervisor.rejections {
					for _, w := range rows {
						refusal := asRefusal(w.err)
						if refusal == nil {
							t.Fatalf("the rejection of event %s has no refusal", w.ID)
						}
						expect.Equal(t, "the rejection of event "+w.ID+" retains its batch", refusal.Message != nil, false)
					}
				}
			})
		})
	}
}

func TestSkippedEventsStayInCheckpointAtAStop(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.rejectBadKey()
		r.onReject = parking.Skip
		r.start()
		r.insert("bad")
		r.insert("a")
		time.Sleep(5 * time.Second)
		_ = r.shutDown()
		r.onReject = parking.Stop
		r.start()
		r.insert("bad")
		_ = r.wait()
		if saves := r.store.Saves(); len(saves[len(saves)-1].Skipped) != 1 {
			t.Errorf("saved %+v", saves[len(saves)-1])
		}
	})
}
