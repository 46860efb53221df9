package pipeline

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
	"github.com/outboxd/outboxd/source"
)

// withBadTopic sends the events with these ids to a topic with a bad name, and to "u" once the result is set.
func (r *rig) withBadTopic(ids ...string) (renamed *atomic.Bool) {
	renamed = new(atomic.Bool)
	r.route = func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
		routed, err := route(rows, dst)
		for i := len(dst); i < len(routed); i++ {
			if m := &routed[i]; slices.Contains(ids, string(m.ID)) {
				m.Topic = map[bool]string{false: "A::u", true: "u"}[renamed.Load()]
			}
		}
		return routed, err
	}
	rejectBadKey := r.configureSink
	r.configureSink = func(f *sinktest.Fake) {
		rejectBadKey(f)
		f.Refuse = func(m *sink.Message) *sink.Refusal {
			if strings.Contains(m.Topic, ":") {
				return &sink.Refusal{Reason: sink.ReasonBadTopic, Fix: "Change the setting."}
			}
			return nil
		}
	}
	return renamed
}

func TestEventsWaitBehindBadTopicAcrossTheChangeOfItsName(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		renamed := r.withBadTopic("1", "2", "4", "5")
		r.start()
		r.insert("a", "a", "b")
		r.expectTopic("other events", "t", "3")
		require.NoError(t, "stop", r.shutDown())

		renamed.Store(true)
		r.start()
		r.insert("a", "c")
		r.expectTopic("before the release", "u", "5")
		_, err := r.release(t.Context(), r.engine.Parked()[0].ID)
		require.NoError(t, "release", err)
		r.expectTopic("after the release", "u", "5 1 2 4")
		require.NoError(t, "stop", r.shutDown())
	})
}

// The router rejects the first event for another reason, so the sink has not seen its topic.
func TestEventsWaitBehindUnroutableRowWithBadTopic(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		renamed := r.withBadTopic("1", "2")
		routeAll := r.route
		r.route = func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
			routed, err := routeAll(rows, dst)
			if first := routed[len(dst)]; string(first.ID) == "1" && !renamed.Load() {
				return dst, &sink.Refusal{Reason: "null_payload", Message: &first}
			}
			return routed, err
		}
		r.start()
		r.insert("a")
		r.expectTopic("dead letters", "dead", "1")
		renamed.Store(true)
		r.insert("a")
		r.expectTopic("before the release", "u", "")
		_, err := r.release(t.Context(), r.engine.Parked()[0].ID)
		require.NoError(t, "release", err)
		r.expectTopic("after the release", "u", "1 2")
		require.NoError(t, "stop", r.shutDown())
	})
}

// Event 3 waits behind 2 because it has the same table and key. It must not overtake 1, which has its topic.
func TestTableEntryDoesNotOvertakeAggregateEntry(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		renamed := r.withBadTopic("2")
		r.start()
		r.insert("bad")
		r.expectTopic("dead letters", "dead", "1")
		r.fixed.Store(true)
		r.insert("bad", "bad")
		r.expectTopic("dead letters", "dead", "1 2 3")

		renamed.Store(true)
		entries := r.engine.Parked()
		require.Equal(t, "entries", len(entries), 2)
		_, err := r.release(t.Context(), entries[1].ID)
		require.Fault(t, err, fault.CodeEventRefused)
		r.expectTopic("the renamed topic", "u", "2")
		r.expectTopic("the other topic", "t", "")
		_, err = r.release(t.Context(), "t/bad")
		require.NoError(t, "release", err)
		r.expectTopic("after both releases", "t", "1 3")
		require.NoError(t, "stop", r.shutDown())
	})
}

// Version 0.9.0 parked such an event as a message, in an entry for its topic and key.
func TestBadTopicWithoutRowIsToBeInsertedAgain(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.withBadTopic()
		r.start()
		r.insert("bad")
		r.expectTopic("dead letters", "dead", "1")
		require.NoError(t, "stop", r.shutDown())
		saved, err := r.store.Load(t.Context())
		require.NoError(t, "load", err)
		saved.Parked = slices.Clone(saved.Parked) // the fake store shares them with the engine
		saved.Parked[0].Topic, saved.Parked[0].Reason = "A::u", sink.ReasonBadTopic
		require.NoError(t, "save", r.store.Save(t.Context(), saved))
		r.deadLetters.(*fakeLog).letters[0].Message.Topic = "A::u"

		r.start()
		const drop = "outboxd parked drop 't/bad' --reason 'inserted again'"
		expect.Contains(t, "the entry's fix", r.engine.ParkedFix(&saved.Parked[0]).String(), drop)
		_, err = r.release(t.Context(), "t/bad")
		require.Fault(t, err, fault.CodeEventRefused)
		expect.Contains(t, "the release's fix", fault.As(err).Fix.String(), drop)
		expect.Lacks(t, "the release's fix", fault.As(err).Fix.String(), "release it again")
		require.NoError(t, "stop", r.shutDown())
	})
}

// withoutIDs rejects the first two events, which have empty ids.
func (r *rig) withoutIDs() {
	r.route = func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
		for i, row := range rows {
			if id := string(row.Values[0].Data); id == "1" || id == "2" {
				dst, _ = route(rows[:i], dst)
				return dst, &sink.Refusal{Reason: "null_payload", Message: &sink.Message{Topic: "t", Key: row.Values[1].Data}}
			}
		}
		return route(rows, dst)
	}
}

func TestPrintedCommandSkipsOneEventWithoutID(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.withoutIDs()
		r.hold = true
		r.start()
		r.insert("a", "a", "a")
		for range 2 {
			r.expectTopic("before a skip", "t", "")
			expect.Contains(t, "the fix", fault.As(r.engine.Status().Err).Fix.String(), "outboxd skip --id '0x'")
			require.NoError(t, "skip", r.skip("0x"))
		}
		r.expectTopic("after two skips", "t", "3")
		require.NoError(t, "stop", r.shutDown())
	})
}

func TestPrintedReleaseSkipsOneEventWithoutID(t *testing.T) {
	inBothModesWithParking(t, func(t *testing.T, r *rig) {
		r.withoutIDs()
		r.start()
		r.insert("a", "a", "a")
		r.expectTopic("before a release", "t", "")
		for _, skip := range []string{"", "0x"} {
			_, err := r.engine.Release(t.Context(), "t/a", skip, func(int, error) {})
			require.Fault(t, err, fault.CodeEventRefused)
			expect.Contains(t, "the fix", fault.As(err).Fix.String(), "--skip '0x'")
		}
		_, err := r.engine.Release(t.Context(), "t/a", "0x", func(int, error) {})
		require.NoError(t, "the second skip", err)
		r.expectTopic("after two skips", "t", "3")
		require.NoError(t, "stop", r.shutDown())
	})
}
