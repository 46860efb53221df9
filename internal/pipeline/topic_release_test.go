package pipeline

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
)

// rejectTopicThenKeys makes the sinks reject all of topic t until exists is set, and then only the given
// keys, until r.fixed is set.
func (r *rig) rejectTopicThenKeys(exists *atomic.Bool, keys ...string) {
	r.configureSink = func(f *sinktest.Fake) {
		f.RefuseSent = func(m *sink.Message) *sink.Refusal {
			switch {
			case m.Topic != "t" || r.fixed.Load():
			case !exists.Load():
				return &sink.Refusal{Reason: "unknown_topic", TopicWide: true, Fix: "create it"}
			default:
				if slices.Contains(keys, string(m.Key)) {
					return &sink.Refusal{Reason: "too_large", Detail: "large", Fix: "raise it"}
				}
			}
			return nil
		}
	}
}

func TestTopicReleaseKeepsRejectedAggregatesParked(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		var exists atomic.Bool
		r.rejectTopicThenKeys(&exists, "bad", "")
		r.start()
		r.insert("a", "bad", "b")
		r.insert("bad", "", "a")
		r.expectTopic("nothing", "t", "")
		if got := r.savedEntries(); got != "t:6" {
			t.Errorf("parked %q", got)
		}
		exists.Store(true)
		n, err := r.release(t.Context(), "t")
		f := fault.As(err)
		expect.Equal(t, "events released", n, 3)
		if f == nil {
			t.Fatalf("got %v, want a fault", err)
		}
		expect.Equal(t, "fault code", f.Code, fault.CodeEventRefused)
		expect.Contains(t, "fix", f.Fix.String(), "raise it")
		expect.Contains(t, "fix", f.Fix.String(), "parked release 't/")
		expect.Contains(t, "finding", f.Summary(), "1 more")
		r.insert("bad", "b")
		r.expectTopic("other events", "t", "1 3 6 8")
		if got := r.savedEntries(); got != "t/:1 t/bad:3" {
			t.Errorf("parked %q", got)
		}
		letters := r.deadLetters.(*fakeLog).letters
		for i, want := range map[int]string{6: "2 t/bad too_large large", 7: "4 t/bad waits for 2 too_large", 8: "5 t/ too_large large"} {
			l := &letters[i]
			got := l.Event() + " " + l.Entry
			if l.WaitsFor != "" {
				got += " waits for " + l.WaitsFor
			}
			if got = strings.TrimSpace(got + " " + l.Reason + " " + l.Detail); got != want {
				t.Errorf("letter %d: %s, want %s", i, got, want)
			}
		}
		if err := r.shutDown(); err != nil {
			t.Fatal(err)
		}
		r.fixed.Store(true)
		r.start()
		for _, id := range []string{"t/bad", "t/"} {
			if _, err := r.release(t.Context(), id); err != nil {
				t.Error(err)
			}
		}
		r.insert("bad")
		r.expectTopic("finally", "t", "1 3 6 8 2 4 7 5 9")
		_ = r.shutDown()
	})
}

// An aggregate's own entry holds older events than its topic's entry does.
func TestTopicAndAggregateReleaseInEitherOrder(t *testing.T) {
	for _, first := range []string{"t", "t/bad"} {
		t.Run(strings.ReplaceAll(first, "/", " "), func(t *testing.T) {
			inBothModesWithParking(t, func(t *testing.T, r *rig) {
				var exists atomic.Bool
				exists.Store(true)
				r.rejectTopicThenKeys(&exists, "bad")
				r.start()
				r.insert("bad", "a")
				r.expectTopic("other events", "t", "2")
				exists.Store(false)
				r.insert("a", "bad")
				r.insert("a", "bad")
				time.Sleep(5 * time.Second)
				if got := r.savedEntries(); got != "t:4 t/bad:1" {
					t.Errorf("parked %q", got)
				}
				r.fixed.Store(true)
				second, want := "t", "2 1 3 4 5 6"
				if first == "t" {
					second, want = "t/bad", "2 3 5 1 4 6"
				}
				if _, err := r.release(t.Context(), first); fault.Is(err, fault.CodeEventRefused) != (first == "t") {
					t.Errorf("%s: %v", first, err)
				}
				if _, err := r.release(t.Context(), second); err != nil {
					t.Errorf("%s: %v", second, err)
				}
				r.expectTopic("in order", "t", want)
				if got := r.savedEntries(); got != "" {
					t.Errorf("parked %q", got)
				}
				_ = r.shutDown()
			})
		})
	}
}

// Order is preserved both for the released aggregates and for those that stay parked.
func TestInterruptedTopicReleasePreservesOrder(t *testing.T) {
	key := func(id int) string { return fmt.Sprintf("k%d", id%7) }
	for name, interrupt := range map[string]func(r *rig, s *sinktest.Fake){
		"aborted": func(r *rig, _ *sinktest.Fake) {
			r.abort()
			<-r.result
			r.start()
		},
		"sink failed": func(_ *rig, s *sinktest.Fake) { s.Fail(errors.New("connection lost")) },
		"lease lost": func(r *rig, s *sinktest.Fake) {
			r.source.LoseLease(false)
			time.Sleep(time.Second)
			s.ReleaseAll()
		},
	} {
		for _, acks := range []int{1, 2, 10, 510} {
			t.Run(fmt.Sprintf("%s after %d acks", name, acks), func(t *testing.T) {
				inBothModesWithParking(t, func(t *testing.T, r *rig) {
					var exists, held atomic.Bool
					r.rejectTopicThenKeys(&exists, "k1", "k5")
					configure := r.configureSink
					r.configureSink = func(f *sinktest.Fake) {
						configure(f)
						if held.Load() {
							f.Hold()
						}
					}
					next := func(n int) {
						for range n {
							r.insert(key(r.nextID + 1))
						}
						time.Sleep(10 * time.Second)
					}
					r.start()
					next(900)
					if got := r.savedEntries(); got != "t:900" {
						t.Fatalf("parked %q", got)
					}
					exists.Store(true)
					held.Store(true)
					r.sink().Hold()
					released := make(chan error, 1)
					go func() {
						_, err := r.release(t.Context(), "t")
						released <- err
					}()
					for range acks {
						time.Sleep(10 * time.Second) // a new session may have to start
						r.sink().ReleaseN(1)
					}
					time.Sleep(10 * time.Second)
					held.Store(false)
					interrupt(r, r.sink())
					if err := <-released; err == nil {
						t.Error("an interrupted release reported success")
					}
					time.Sleep(time.Minute)
					next(21) // every aggregate still has parked events
					r.fixed.Store(true)
					for left := r.engine.Parked(); len(left) > 0; left = r.engine.Parked() {
						if _, err := r.release(t.Context(), left[0].ID); err != nil && !fault.Is(err, fault.CodeEventRefused) {
							t.Fatal(err)
						}
					}
					next(7)
					r.expectOrderedByKey(key)
					_ = r.shutDown()
				})
			})
		}
	}
}

// expectOrderedByKey checks that topic t holds every event, with the first copies of each key in order.
// With exactly-once delivery there must be no other copies.
func (r *rig) expectOrderedByKey(key func(id int) string) {
	r.t.Helper()
	last, copies := map[string]int{}, map[int]int{}
	for id := range strings.FieldsSeq(r.topicIDs("t")) {
		var at int
		_, _ = fmt.Sscan(id, &at)
		k := key(at)
		if copies[at]++; copies[at] == 1 && at < last[k] {
			r.t.Fatalf("event %d of %s first appeared after %d", at, k, last[k])
		}
		last[k] = max(last[k], at)
	}
	for at := 1; at <= r.nextID; at++ {
		if copies[at] == 0 {
			r.t.Errorf("event %d is missing", at)
		}
		if r.transactions != nil && copies[at] > 1 {
			r.t.Errorf("event %d appeared %d times, want once", at, copies[at])
		}
	}
}

func TestTopicStaysParkedIfEventsCannotBeReparked(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		var exists, full atomic.Bool
		r.rejectTopicThenKeys(&exists, "bad")
		configure := r.configureSink
		r.configureSink = func(f *sinktest.Fake) {
			configure(f)
			reject := f.RefuseSent
			f.RefuseSent = func(m *sink.Message) *sink.Refusal {
				if m.Topic == "dead" && full.Load() {
					return &sink.Refusal{Reason: "policy_violation"}
				}
				return reject(m)
			}
		}
		r.start()
		r.insert("a", "bad", "bad", "a")
		time.Sleep(5 * time.Second)
		exists.Store(true)
		full.Store(true)
		n, err := r.release(t.Context(), "t")
		expect.Fault(t, err, fault.CodeEventRefused)
		expect.Equal(t, "events released", n, 1)
		expect.ErrorText(t, err, "dead-letter topic rejected")
		time.Sleep(5 * time.Second)
		got := r.savedEntries()
		expect.Equal(t, "saved entries", got, "t:3")
		expect.Equal(t, "state", r.engine.Status().State, Active)
		full.Store(false)
		r.parkMax = 1
		_ = r.shutDown()
		r.start()
		n, err = r.release(t.Context(), "t")
		expect.Equal(t, "events released", n, 0)
		expect.ErrorText(t, err, "OUTBOXD_PARK_MAX")
		r.parkMax = 2
		_ = r.shutDown()
		r.start()
		n, err = r.release(t.Context(), "t")
		expect.Fault(t, err, fault.CodeEventRefused)
		expect.Equal(t, "events released", n, 1)
		r.expectTopic("other events", "t", "1 4")
		if got := r.savedEntries(); got != "t/bad:2" {
			t.Errorf("parked %q", got)
		}
		_ = r.shutDown()
	})
}

// A release that starts at an oversized event still batches the others, because the sink can identify
// oversized events.
func TestReleaseBatchesAfterAnIsolatedRejection(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		const others = 100
		var exists atomic.Bool
		r.rejectTopicThenKeys(&exists, "bad")
		configure := r.configureSink
		r.configureSink = func(f *sinktest.Fake) {
			configure(f)
			f.Alone = func(m *sink.Message) bool { return exists.Load() && string(m.Key) == "bad" }
		}
		r.start()
		r.insert("bad")
		r.insert(slices.Repeat([]string{"a"}, others)...)
		time.Sleep(10 * time.Second)
		exists.Store(true)
		r.sink().Hold()
		var released sync.WaitGroup
		released.Go(func() {
			n, err := r.release(t.Context(), "t")
			expect.Fault(t, err, fault.CodeEventRefused)
			expect.Equal(t, "events released", n, others)
		})
		batches := 0
		for time.Sleep(time.Second); r.sink().Held() > 0; time.Sleep(time.Second) {
			r.sink().ReleaseN(1)
			batches++
		}
		released.Wait()
		if batches > others/10 {
			t.Errorf("%d events took %d batches", others, batches)
		}
		_ = r.shutDown()
	})
}
