package pipeline

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
)

// countingSink counts the events that are sent alone, and the rejections that fail it.
type countingSink struct {
	*sinktest.Fake
	alone, failed *atomic.Int32
}

func (s countingSink) Publish(ctx context.Context, batch []sink.Message, done func(error)) {
	s.Fake.Publish(ctx, batch, func(err error) {
		if asRefusal(err) != nil && slices.ContainsFunc(batch, isBad) {
			s.failed.Add(1)
		}
		done(err)
	})
}

func (s countingSink) Try(ctx context.Context, one []sink.Message, done func(error)) {
	s.alone.Add(1)
	s.Fake.Try(ctx, one, done)
}

func isBad(m sink.Message) bool { return m.Topic == "t" && strings.HasPrefix(string(m.Key), "bad") }

// rejectUnforeseen makes the broker reject the keys that begin with "bad", and returns the counters of countingSink.
func (r *rig) rejectUnforeseen() (alone, failed *atomic.Int32) {
	alone, failed = new(atomic.Int32), new(atomic.Int32)
	r.rejectByKey(func(_ int, key string) *sink.Refusal {
		if strings.HasPrefix(key, "bad") {
			return &sink.Refusal{Reason: "policy_violation"}
		}
		return nil
	})
	r.wrapSink = func(s sink.Sink) sink.Sink { return countingSink{s.(*sinktest.Fake), alone, failed} }
	return alone, failed
}

// insertRejected commits n transactions, each with a rejected event between two others, and returns the others' ids.
func (r *rig) insertRejected(n int) (accepted string) {
	var ids []string
	for i := range n {
		ids = append(ids, strconv.Itoa(r.nextID+1), strconv.Itoa(r.nextID+3))
		r.insert("a", fmt.Sprint("bad", i), "a")
	}
	return strings.Join(ids, " ")
}

func (r *rig) insertHealthy(n int) {
	for range n / 50 {
		r.insert(slices.Repeat([]string{"a"}, 50)...)
	}
}

func TestOnlyTwoRejectionsEndTheSession(t *testing.T) {
	t.Parallel()
	const rejections = 30
	for _, policy := range []parking.Policy{parking.Skip, parking.Park} {
		t.Run(string(policy), func(t *testing.T) {
			inBothModesWithParking(t, func(t *testing.T, r *rig) {
				r.onReject, r.parkMax = policy, rejections
				r.rejectUnforeseen()
				r.start()
				accepted := r.insertRejected(rejections)
				time.Sleep(time.Minute)
				r.expectTopic("accepted events", "t", accepted)
				expect.Equal(t, "sessions", len(r.source.Opens()), 3)
				if policy == parking.Park {
					expect.Equal(t, "parked entries", len(r.engine.Parked()), rejections)
				}
				_ = r.shutDown()
			})
		})
	}
}

// The operator takes longer to skip each event than a suspicion lasts.
func TestOnlyTheFirstStopLeavesEventsInDoubt(t *testing.T) {
	t.Parallel()
	const rejections = 5
	for name, restarts := range map[string]bool{"held": false, "restarted": true} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, r *rig) {
				r.hold = true
				_, failed := r.rejectUnforeseen()
				r.start()
				accepted := r.insertRejected(rejections)
				for i := range rejections {
					time.Sleep(2 * suspicionTime)
					if restarts {
						require.Fault(t, r.shutDown(), fault.CodeEventRefused)
						r.start()
					}
					require.NoError(t, "skip", r.skip(strconv.Itoa(3*i+2)))
				}
				r.expectTopic("accepted events", "t", accepted)
				expect.Equal(t, "rejections that failed the sink", failed.Load(), 1)
				_ = r.shutDown()
			})
		})
	}
}

func TestSingleRejectionSlowsNothingDown(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		alone, _ := r.rejectUnforeseen()
		r.start()
		r.insertRejected(1)
		r.insertHealthy(100)
		time.Sleep(time.Minute)
		expect.Equal(t, "published events", len(strings.Fields(r.topicIDs("t"))), 102)
		expect.Equal(t, "events sent alone", alone.Load(), 0)
		_ = r.shutDown()
	})
}

func TestSuspectTopicReturnsToBatches(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		pause  time.Duration
		events int
		alone  int32 // including the one that follows the last rejection
	}{
		"after a time":      {2 * suspicionTime, 100, 1},
		"after many events": {0, parking.LongAloneRun + 1000, parking.LongAloneRun},
	} {
		t.Run(name, func(t *testing.T) {
			inBothModesWithParking(t, func(t *testing.T, r *rig) {
				alone, _ := r.rejectUnforeseen()
				r.start()
				r.insertRejected(2)
				time.Sleep(c.pause)
				r.insertHealthy(c.events)
				time.Sleep(time.Minute)
				expect.Equal(t, "published events", len(strings.Fields(r.topicIDs("t"))), 4+c.events)
				expect.AtMost(t, "events sent alone", alone.Load(), c.alone+3) // and those before the second rejected event
				_ = r.shutDown()
			})
		})
	}
}

func TestAcceptingTheRejectedEventEndsSuspicion(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.hold = true
		alone, _ := r.rejectUnforeseen()
		r.start()
		r.insert("bad")
		r.insertHealthy(100)
		time.Sleep(time.Minute)
		alone.Store(0)
		r.fixed.Store(true)
		time.Sleep(2 * time.Minute)
		expect.Equal(t, "published events", len(strings.Fields(r.topicIDs("t"))), 101)
		expect.Equal(t, "events sent alone", alone.Load(), 1)
		_ = r.shutDown()
	})
}
