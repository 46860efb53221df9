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
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
)

// without has the sinks refuse all of topic t until it is there, and from then on the events
// of these keys alone, until it is mended.
func (r *rig) without(there *atomic.Bool, keys ...string) {
	r.prepare = func(f *sinktest.Fake) {
		f.RefuseSent = func(m *sink.Message) *sink.Refusal {
			switch {
			case m.Topic != "t" || r.mended.Load():
			case !there.Load():
				return &sink.Refusal{Reason: "unknown_topic", TopicWide: true, Fix: "make it"}
			default:
				for _, key := range keys {
					if string(m.Key) == key {
						return &sink.Refusal{Reason: "too_large", Detail: "large", Fix: "raise it"}
					}
				}
			}
			return nil
		}
	}
}

// Of a topic that is released, an event that is refused on its own goes on waiting, and
// its aggregate behind it; all others flow.
func TestReleaseOfATopicWithoutWhatIsRefused(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		var there atomic.Bool
		r.without(&there, "bad", "")
		r.start()
		r.append("a", "bad", "b")
		r.append("bad", "", "a")
		r.want("nothing", "t", "")
		if got := r.parked(); got != "t:6" {
			t.Errorf("parked %q", got)
		}
		there.Store(true)
		n, err := r.release(t.Context(), "t")
		if f := fault.As(err); n != 3 || f == nil || f.Code != fault.CodeEventRefused || !strings.Contains(f.Fix, "raise it") || !strings.Contains(f.Fix, "parked release 't/") || !strings.Contains(f.Found, "1 more") {
			t.Errorf("released %d, %v", n, err)
		}
		r.append("bad", "b")
		r.want("the others", "t", "1 3 6 8")
		if got := r.parked(); got != "t/:1 t/bad:3" {
			t.Errorf("parked %q", got)
		}
		letters := r.letters.(*box).letters
		for i, want := range map[int]string{6: "2 t/bad too_large large", 7: "4 t/bad behind 2 too_large", 8: "5 t/ too_large large"} {
			l := &letters[i]
			got := l.Event() + " " + l.Entry
			if l.Behind != "" {
				got += " behind " + l.Behind
			}
			if got = strings.TrimSpace(got + " " + l.Reason + " " + l.Detail); got != want {
				t.Errorf("letter %d: %s, want %s", i, got, want)
			}
		}
		if err := r.end(true); err != nil {
			t.Fatal(err)
		}
		r.mended.Store(true)
		r.start()
		for _, id := range []string{"t/bad", "t/"} {
			if _, err := r.release(t.Context(), id); err != nil {
				t.Error(err)
			}
		}
		r.append("bad")
		r.want("in the end", "t", "1 3 6 8 2 4 7 5 9")
		_ = r.end(true)
	})
}

// What waits of an aggregate on its own is older than what waits of it with its topic, so
// either may be released first.
func TestReleaseOfATopicBehindAnAggregate(t *testing.T) {
	for _, first := range []string{"t", "t/bad"} {
		t.Run(strings.ReplaceAll(first, "/", " "), func(t *testing.T) {
			everyDelivery(t, func(t *testing.T, r *rig) {
				var there atomic.Bool
				there.Store(true)
				r.without(&there, "bad")
				r.start()
				r.append("bad", "a")
				r.want("others", "t", "2")
				there.Store(false)
				r.append("a", "bad")
				r.append("a", "bad")
				time.Sleep(5 * time.Second)
				if got := r.parked(); got != "t:4 t/bad:1" {
					t.Errorf("parked %q", got)
				}
				r.mended.Store(true)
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
				r.want("in order", "t", want)
				if got := r.parked(); got != "" {
					t.Errorf("parked %q", got)
				}
				_ = r.end(true)
			})
		})
	}
}

// Whatever ends the release of a topic in the middle, no aggregate is overtaken: neither
// those that flow, nor those that go on waiting.
func TestReleaseOfATopicInterrupted(t *testing.T) {
	key := func(id int) string { return fmt.Sprintf("k%d", id%7) }
	for name, interrupt := range map[string]func(r *rig, s *sinktest.Fake){
		"cut": func(r *rig, _ *sinktest.Fake) {
			r.cut()
			<-r.result
			r.start()
		},
		"sink failed": func(_ *rig, s *sinktest.Fake) { s.Fail(errors.New("cut")) },
		"lease lost": func(r *rig, s *sinktest.Fake) {
			r.source.LoseLease(false)
			time.Sleep(time.Second)
			s.ReleaseAll()
		},
	} {
		for _, answers := range []int{1, 2, 10, 510} {
			t.Run(fmt.Sprintf("%s after %d answers", name, answers), func(t *testing.T) {
				everyDelivery(t, func(t *testing.T, r *rig) {
					var there, held atomic.Bool
					r.without(&there, "k1", "k5")
					refusing := r.prepare
					r.prepare = func(f *sinktest.Fake) {
						refusing(f)
						if held.Load() {
							f.Hold()
						}
					}
					next := func(n int) {
						for range n {
							r.append(key(r.nextID + 1))
						}
						time.Sleep(10 * time.Second)
					}
					r.start()
					next(900)
					if got := r.parked(); got != "t:900" {
						t.Fatalf("parked %q", got)
					}
					there.Store(true)
					held.Store(true)
					r.sink().Hold()
					released := make(chan error, 1)
					go func() {
						_, err := r.release(t.Context(), "t")
						released <- err
					}()
					for range answers {
						time.Sleep(10 * time.Second) // a session may have to begin
						r.sink().ReleaseN(1)
					}
					time.Sleep(10 * time.Second)
					held.Store(false)
					interrupt(r, r.sink())
					if err := <-released; err == nil {
						t.Error("a release that was interrupted says that it is done")
					}
					time.Sleep(time.Minute)
					next(21) // of each aggregate some wait still
					r.mended.Store(true)
					for left := r.engine.Parked(); len(left) > 0; left = r.engine.Parked() {
						if _, err := r.release(t.Context(), left[0].ID); err != nil && !fault.Is(err, fault.CodeEventRefused) {
							t.Fatal(err)
						}
					}
					next(7)
					r.inOrderByKey(key)
					_ = r.end(true)
				})
			})
		}
	}
}

// inOrderByKey wants all events in topic t, and of each key the first copies in order. What
// is exactly once has no others.
func (r *rig) inOrderByKey(key func(id int) string) {
	r.t.Helper()
	last, copies := map[string]int{}, map[int]int{}
	for _, id := range strings.Fields(r.to("t")) {
		var at int
		_, _ = fmt.Sscan(id, &at)
		k := key(at)
		if copies[at]++; copies[at] == 1 && at < last[k] {
			r.t.Fatalf("event %d of %s came first behind %d", at, k, last[k])
		}
		last[k] = max(last[k], at)
	}
	for at := 1; at <= r.nextID; at++ {
		if n := copies[at]; n == 0 || r.transactions != nil && n > 1 {
			r.t.Errorf("event %d came %d times", at, n)
		}
	}
}

// When the dead-letter topic does not take what goes on waiting, the topic stays parked as it is.
func TestReleaseOfATopicNeedsTheDeadLetterTopic(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		var there, full atomic.Bool
		r.without(&there, "bad")
		refusing := r.prepare
		r.prepare = func(f *sinktest.Fake) {
			refusing(f)
			refused := f.RefuseSent
			f.RefuseSent = func(m *sink.Message) *sink.Refusal {
				if m.Topic == "dead" && full.Load() {
					return &sink.Refusal{Reason: "policy_violation"}
				}
				return refused(m)
			}
		}
		r.start()
		r.append("a", "bad", "bad", "a")
		time.Sleep(5 * time.Second)
		there.Store(true)
		full.Store(true)
		if n, err := r.release(t.Context(), "t"); n != 1 || !fault.Is(err, fault.CodeEventRefused) || !strings.Contains(err.Error(), "dead-letter topic rejected") {
			t.Errorf("released %d, %v", n, err)
		}
		time.Sleep(5 * time.Second)
		if got := r.parked(); got != "t:3" || r.engine.Status().State != Active {
			t.Errorf("parked %q, it is %s", got, r.engine.Status().State)
		}
		full.Store(false)
		r.parkMax = 1
		_ = r.end(true)
		r.start()
		if n, err := r.release(t.Context(), "t"); n != 0 || !strings.Contains(fmt.Sprint(err), "OUTBOXD_PARK_MAX") {
			t.Errorf("released %d, %v", n, err)
		}
		r.parkMax = 2
		_ = r.end(true)
		r.start()
		if n, err := r.release(t.Context(), "t"); n != 1 || !fault.Is(err, fault.CodeEventRefused) {
			t.Errorf("released %d, %v", n, err)
		}
		r.want("others", "t", "1 4")
		if got := r.parked(); got != "t/bad:2" {
			t.Errorf("parked %q", got)
		}
		_ = r.end(true)
	})
}

// An aggregate that is parked again right after its release does not wait with what was released.
func TestParkAgainRightAfterARelease(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		r.start()
		r.append("bad", "a")
		time.Sleep(5 * time.Second)
		for _, end := range []func() (int, error){
			func() (int, error) {
				r.mended.Store(true)
				defer r.mended.Store(false)
				return r.release(t.Context(), "t/bad")
			},
			func() (int, error) { return r.engine.Drop(t.Context(), "t/bad", func(int, error) {}) },
		} {
			if n, err := end(); n != 1 || err != nil {
				t.Fatalf("ended %d, %v", n, err)
			}
			r.append("bad")
			time.Sleep(5 * time.Second)
		}
		r.mended.Store(true)
		if n, err := r.release(t.Context(), "t/bad"); n != 1 || err != nil {
			t.Errorf("released %d, %v", n, err)
		}
		r.want("once", "t", "2 1 4")
		_ = r.end(true)
	})
}

// A release that starts at an oversized event still batches the others, because the sink can identify oversized events.
func TestReleaseBatchesAfterAnIsolatedRejection(t *testing.T) {
	everyDelivery(t, func(t *testing.T, r *rig) {
		const others = 100
		var there atomic.Bool
		r.without(&there, "bad")
		refusing := r.prepare
		r.prepare = func(f *sinktest.Fake) {
			refusing(f)
			f.Alone = func(m *sink.Message) bool { return there.Load() && string(m.Key) == "bad" }
		}
		r.start()
		r.append("bad")
		r.append(slices.Repeat([]string{"a"}, others)...)
		time.Sleep(10 * time.Second)
		there.Store(true)
		r.sink().Hold()
		var released sync.WaitGroup
		released.Go(func() {
			if n, err := r.release(t.Context(), "t"); n != others || !fault.Is(err, fault.CodeEventRefused) {
				t.Errorf("released %d, %v", n, err)
			}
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
		_ = r.end(true)
	})
}
