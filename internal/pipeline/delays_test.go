package pipeline

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
	"github.com/outboxd/outboxd/source"
)

// withDelays makes each event with one of these ids due some time after its commit. The stream waits for a minute.
func (r *rig) withDelays(delays map[string]time.Duration) {
	r.configure = func(c *Config) { c.MaxDelay = time.Minute }
	configureSink := r.configureSink
	r.configureSink = func(f *sinktest.Fake) {
		f.There = func(string) (bool, error) { return true, nil }
		if configureSink != nil {
			configureSink(f)
		}
	}
	r.route = func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
		for i, row := range rows {
			id, key := row.Values[0].Data, row.Values[1].Data
			if due := row.Tx.CommitAt.Add(delays[string(id)]); due.After(time.Now()) {
				dst, _ = route(rows[:i], dst)
				return dst, &sink.Refusal{Reason: sink.ReasonNotDue, Due: due, ID: id, Message: &sink.Message{Topic: "t", ID: id, Key: key}}
			}
		}
		return route(rows, dst)
	}
}

// expectParked compares the events that need an operator, and those that only wait to become due.
func (r *rig) expectParked(label string, parked, delayed int) {
	r.t.Helper()
	s := r.engine.Status()
	expect.Equal(r.t, label+": ParkedEvents", s.ParkedEvents, parked)
	expect.Equal(r.t, label+": DelayedEvents", s.DelayedEvents, delayed)
}

func TestStreamWaitsForEventThatIsDueSoon(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.withDelays(map[string]time.Duration{"2": 50 * time.Second, "4": 100 * time.Second, "5": time.Hour})
		r.start()
		r.insert("a", "b", "c", "d")
		time.Sleep(40 * time.Second)
		r.expectTopic("before the first is due", "t", "1")
		s := r.engine.Status()
		expect.Equal(t, "the wait", s.Wait.For, waitDelay)
		expect.Equal(t, "a batch is stalled", !s.BatchReceivedAt.IsZero(), false)
		expect.Equal(t, "the source is silent", time.Since(s.LastRead) > time.Second, false)
		expect.Equal(t, "CaughtUp", s.CaughtUp, false)
		expect.Equal(t, "Sessions", s.Sessions, 1)

		require.NoError(t, "a stop during the wait", r.shutDown())
		r.start()
		time.Sleep(20 * time.Second)
		r.expectTopic("between the two", "t", "1 2 3")
		time.Sleep(time.Minute)
		r.expectTopic("after both", "t", "1 2 3 4")
		r.insert("e")
		require.Fault(t, r.wait(), fault.CodeEventRefused)
	})
}

// Each event is due soon after the previous one, but the others must not wait for all of them.
func TestStaggeredDelaysHoldUpOtherEventsOnlyOnce(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.withDelays(map[string]time.Duration{"1": 50 * time.Second, "2": 100 * time.Second, "3": 150 * time.Second})
		r.start()
		r.insert("a", "b", "c", "d")
		time.Sleep(time.Minute)
		r.expectTopic("after a minute", "t", "1 4")
		time.Sleep(2 * time.Minute)
		r.expectTopic("when all are due", "t", "1 4 2 3")
		require.NoError(t, "stop", r.shutDown())
	})
}

func TestDelayedEventsAreReleasedInOrderAcrossRestarts(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.withDelays(map[string]time.Duration{"1": time.Hour, "3": 2 * time.Hour})
		r.start()
		r.insert("a", "a", "a", "a", "b")
		time.Sleep(10 * time.Minute)
		r.expectParked("before a restart", 0, 4)
		require.NoError(t, "stop", r.shutDown())

		r.start()
		r.expectParked("at the restart", 0, 4)
		log := r.deadLetters.(*fakeLog)
		time.Sleep(time.Minute)
		reads := log.reads.Load()
		time.Sleep(48 * time.Minute)
		expect.Equal(t, "reads while nothing is due", log.reads.Load(), reads)
		r.expectTopic("just before the first is due", "t", "5")
		time.Sleep(10 * time.Minute)
		r.expectTopic("between the two", "t", "5 1 2")
		r.expectParked("between the two", 0, 2)
		time.Sleep(time.Hour)
		r.expectTopic("after both", "t", "5 1 2 3 4")
		expect.Equal(t, "saved entries", r.savedEntries(), "")
		require.NoError(t, "stop", r.shutDown())
	})
}

func TestEntryNeedsAnOperatorOnlyWhileItsFirstEventDoes(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.withDelays(map[string]time.Duration{"1": time.Hour, "2": 2 * time.Hour})
		r.start()
		r.insert("bad", "bad")
		time.Sleep(time.Hour + 10*time.Second)
		r.expectParked("the sink has rejected the due event", 2, 0)
		require.NoError(t, "stop", r.shutDown())

		r.fixed.Store(true)
		r.start()
		time.Sleep(time.Minute)
		r.expectParked("after a restart", 2, 0)
		n, _ := r.release(t.Context(), "t/bad")
		expect.Equal(t, "events released", n, 1)
		require.NoError(t, "stop", r.shutDown())

		r.start()
		time.Sleep(10 * time.Minute)
		r.expectParked("the next event is not due", 0, 1)
		time.Sleep(time.Hour)
		r.expectTopic("when it is due", "t", "1 2")
		require.NoError(t, "stop", r.shutDown())
	})
}

func TestDueEventThatCannotBeReadNeedsAnOperator(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.withDelays(map[string]time.Duration{"1": time.Hour})
		r.start()
		r.insert("a")
		time.Sleep(time.Minute)
		require.NoError(t, "stop", r.shutDown())

		log := r.deadLetters.(*fakeLog)
		log.blocked.Store(true)
		r.start()
		time.Sleep(time.Hour + 5*time.Minute)
		r.expectParked("while the letter is hidden", 1, 0)
		log.blocked.Store(false)
		time.Sleep(2 * time.Minute)
		r.expectTopic("afterwards", "t", "1")
		require.NoError(t, "stop", r.shutDown())
	})
}

func TestPauseKeepsDueEventParked(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.withDelays(map[string]time.Duration{"1": 10 * time.Minute})
		r.start()
		r.insert("a")
		time.Sleep(time.Minute)
		require.NoError(t, "pause", r.pause())
		require.NoError(t, "stop", r.shutDown())

		usual := r.configure
		r.configure = func(c *Config) { usual(c); c.IgnorePause = true } // as a recovery does
		r.start()
		time.Sleep(20 * time.Minute)
		r.expectTopic("in a recovery", "t", "")
		require.NoError(t, "stop", r.shutDown())

		r.configure = usual
		r.start()
		r.expectTopic("while paused", "t", "")
		require.NoError(t, "resume", r.resume())
		r.expectTopic("after the pause", "t", "1")
		require.NoError(t, "stop", r.shutDown())
	})
}

func TestDueEventWaitsForItsTopicWithoutBeingSent(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.withDelays(map[string]time.Duration{"1": time.Hour})
		exists := r.withMissingTopic(func(*sink.Message) *sink.Refusal { return nil })
		r.start()
		r.insert("a", "a")
		time.Sleep(time.Hour + 5*time.Minute)
		r.expectParked("while the topic is missing", 2, 0)
		expect.Equal(t, "Sessions", r.engine.Status().Sessions, 1)
		entry := r.engine.Status().Parked[0]
		expect.Contains(t, "the fix", r.engine.ParkedFix(&entry).String(), "outboxd setup --topics t", "released automatically")
		log := r.deadLetters.(*fakeLog)
		reads := log.reads.Load()
		time.Sleep(5 * time.Minute)
		expect.Equal(t, "reads while the topic is missing", log.reads.Load(), reads)

		require.NoError(t, "stop", r.shutDown())
		r.start()
		time.Sleep(5 * time.Minute)
		exists.Store(true)
		time.Sleep(10 * time.Second)
		r.expectTopic("once the topic exists", "t", "1 2")
		require.NoError(t, "stop", r.shutDown())
	})
}

func TestEventOfAReleaseHasItsTimeInFlight(t *testing.T) {
	t.Parallel()
	addedAt := time.Now()
	k := &tracker{queue: []*ticket{{rows: 1, addedAt: addedAt}}, rowsInFlight: 1} // a release's ticket has no messages
	var s Status
	k.fillStatus(&s)
	fillFromSink(&s, &sinkHandle{oldest: heldEvent{}})
	expect.Equal(t, "Since", s.OldestInFlight.Since, addedAt)
}

// heldEvent is a sink whose oldest event waits for its topic, and so has no time.
type heldEvent struct{}

func (heldEvent) Oldest() (sink.Unanswered, bool) { return sink.Unanswered{Topic: "t"}, true }
