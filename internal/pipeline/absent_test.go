package pipeline

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
	"github.com/outboxd/outboxd/source"
)

// absentFor is how long the topic may be absent.
const absentFor = time.Minute

// withoutTopic has the topic t be absent until what it returns is set, and then say what
// answer gives to each message.
func (r *rig) withoutTopic(answer func(*sink.Message) *sink.Refusal) *atomic.Bool {
	var there atomic.Bool
	r.prepare = func(f *sinktest.Fake) {
		began := time.Now()
		f.There = func(string) (bool, error) {
			if there.Load() || time.Since(began) < absentFor {
				return there.Load(), nil
			}
			return false, &sink.Refusal{Reason: sink.ReasonUnknownTopic, TopicWide: true, Fix: "make it"}
		}
		f.RefuseSent = func(m *sink.Message) *sink.Refusal {
			switch {
			case m.Topic != "t":
				return nil
			case !there.Load():
				return &sink.Refusal{Reason: sink.ReasonUnknownTopic, TopicWide: true, Early: true, Fix: "make it"}
			}
			return answer(m)
		}
	}
	return &there
}

// Exactly once, events of a topic that does not exist wait parked, and come by themselves
// when it is there; but for a second reason to refuse them somebody must look.
func TestEventsComeWhenTheirTopicIsThere(t *testing.T) {
	t.Parallel()
	for name, reason := range map[string]string{"all well": "", "refused again": "not_authorized"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := exactlyOnce(t).withParking()
				core, logs := observer.New(zap.WarnLevel)
				r.log = zap.New(core)
				var tries atomic.Int32
				there := r.withoutTopic(func(*sink.Message) *sink.Refusal {
					if reason == "" || r.mended.Load() {
						return nil
					}
					tries.Add(1)
					return &sink.Refusal{Reason: reason, TopicWide: true}
				})
				r.start()
				r.append("a", "b", "a")
				r.append("c")
				r.want("before", "t", "")
				if got := r.parked(); got != "t:4" {
					t.Errorf("parked %q", got)
				}
				there.Store(true)
				if reason != "" {
					r.want("refused again", "t", "")
					if n := tries.Load(); n != 1 {
						t.Errorf("tried %d times", n)
					}
					r.mended.Store(true)
				} else {
					r.want("by themselves", "t", "1 2 3 4")
				}
				if n, err := r.release(t.Context(), "t"); n != 4 || err != nil { // by hand too, perhaps a moment later
					t.Errorf("released %d, %v", n, err)
				}
				if _, err := r.engine.Release(t.Context(), "t", "1", func(int, error) {}); !fault.Is(err, fault.CodeConfig) {
					t.Errorf("left an event out that was sent: %v", err)
				}
				if n := logs.FilterMessageSnippet("stay parked").Len(); n != int(tries.Load()) {
					t.Errorf("%d warnings that it stays parked", n)
				}
				r.append("a")
				r.want("in order", "t", "1 2 3 4 5")
				if _, err := r.release(t.Context(), "u"); !fault.Is(err, fault.CodeConfig) {
					t.Errorf("released what was never parked: %v", err)
				}
				_ = r.end(true)
			})
		})
	}
}

// twoTopics sends events of the aggregate "other" to the topic u.
func twoTopics(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
	dst, err := route(rows, dst)
	for i := range dst {
		if string(dst[i].Key) == "other" {
			dst[i].Topic = "u"
		}
	}
	return dst, err
}

// Whatever OnReject is, others flow while a topic is absent. When it stays away, OnReject decides about what waits for it.
func TestTopicThatStaysAway(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		onReject parking.Policy
		hold     bool
		after    string // what is parked when it was away for too long
		then     string // what it has when it was made
	}{
		"stop":        {onReject: parking.Stop, after: "t:2", then: "1 3 5"},
		"held":        {onReject: parking.Stop, hold: true, after: "t:2", then: "1 3 5"},
		"skip":        {onReject: parking.Skip, after: "", then: "5"},
		"dead letter": {onReject: parking.Park, after: "t:2", then: "1 3 5"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := exactlyOnce(t).withParking()
				r.onReject, r.hold, r.route = c.onReject, c.hold, twoTopics
				there := r.withoutTopic(func(*sink.Message) *sink.Refusal { return nil })
				r.start()
				r.append("a", "other")
				r.append("a")
				r.want("others", "u", "2")
				r.append("other")
				r.want("others", "u", "2 4")
				if got := r.parked(); got != "t:2" {
					t.Errorf("parked %q", got)
				}
				time.Sleep(2 * absentFor)
				if got := r.parked(); got != c.after {
					t.Errorf("when it stayed away, parked %q, want %q", got, c.after)
				}
				if c.onReject == parking.Stop && !c.hold {
					if err := r.end(false); !fault.Is(err, fault.CodeEventRefused) || !strings.Contains(err.Error(), `event "1"`) {
						t.Errorf("ended with %v", err)
					}
					r.start()
				}
				there.Store(true)
				r.append("a")
				r.want("when it is there", "t", c.then)
				_ = r.end(true)
			})
		})
	}
}

// What is refused on its own when its topic is there at last is OnReject's matter, too.
func TestRefusedWhenItsTopicIsThere(t *testing.T) {
	t.Parallel()
	for name, c := range map[parking.Policy]string{parking.Stop: "1 3", parking.Skip: "1 3 4 5", parking.Park: "1 3"} {
		t.Run(string(name), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := exactlyOnce(t).withParking()
				r.onReject = name
				there := r.withoutTopic(func(m *sink.Message) *sink.Refusal {
					if string(m.ID) == "2" {
						return &sink.Refusal{Reason: "too_large"}
					}
					return nil
				})
				r.start()
				r.append("a", "b", "a", "b") // 2 is refused
				r.want("before", "t", "")
				there.Store(true)
				time.Sleep(time.Minute)
				if name == parking.Stop {
					if err := r.end(false); !fault.Is(err, fault.CodeEventRefused) || !strings.Contains(err.Error(), "too_large") {
						t.Errorf("ended with %v", err)
					}
					r.start()
				}
				r.append("b")
				r.want("when it is there", "t", c)
				_ = r.end(true)
			})
		})
	}
}

// What was parked to wait for a decision is not left out because skip is set later.
func TestSkipLeavesWhatWasParkedBefore(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := exactlyOnce(t).withParking()
		there := r.withoutTopic(func(*sink.Message) *sink.Refusal { return nil })
		r.start()
		r.append("a")
		r.want("before", "t", "")
		if err := r.end(true); err != nil {
			t.Fatal(err)
		}
		r.onReject = parking.Skip
		r.start()
		time.Sleep(2 * absentFor)
		there.Store(true)
		r.want("when it is there", "t", "1")
		_ = r.end(true)
	})
}

// While what waits can't be read, other events don't wait for it.
func TestUnreadableLettersHoldUpNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := exactlyOnce(t).withParking()
		core, logs := observer.New(zap.WarnLevel)
		r.log = zap.New(core)
		r.route = twoTopics
		there := r.withoutTopic(func(*sink.Message) *sink.Refusal { return nil })
		r.start()
		r.append("a")
		r.want("before", "t", "")
		r.letters.(*box).closed.Store(true)
		there.Store(true)
		time.Sleep(2 * time.Second)
		for _, ids := range []string{"2", "2 3", "2 3 4"} {
			r.append("other")
			r.want("others", "u", ids)
		}
		time.Sleep(10 * time.Minute)
		if n := logs.FilterMessageSnippet("cannot be read").Len(); n != 1 {
			t.Errorf("told %d times", n)
		}
		r.letters.(*box).closed.Store(false)
		time.Sleep(time.Minute)
		r.want("by itself", "t", "1")
		_ = r.end(true)
	})
}
