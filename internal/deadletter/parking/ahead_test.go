package parking

import (
	"context"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/sink"
)

type aheadRecorder struct{ Recorder }

func (aheadRecorder) PublishesAhead() bool { return true }

type emptyLog struct{ Log }

func (emptyLog) End(context.Context, time.Time) (int64, error) { return 0, nil }

// newAheadParker returns the Parker of an engine that publishes ahead of the parked topic "t" and its aggregate "a".
func newAheadParker() *Parker {
	p := New(Config{DeadLetters: emptyLog{}, MaxEntries: 10, ExactlyOnce: true, Recorder: aheadRecorder{}, Logger: zap.NewNop()}, &Registry{})
	p.registry.Reset([]checkpoint.Parked{
		{ID: "t", Topic: "t", Whole: true, Reason: sink.ReasonUnknownTopic},
		{ID: "t/a", Topic: "t", Key: []byte("a"), Reason: sink.ReasonNotDue},
	})
	return p
}

func messageFor(key string) *sink.Message { return &sink.Message{Topic: "t", Key: []byte(key)} }

func TestOnlyNewEntriesBlockEventsThatGoAhead(t *testing.T) {
	t.Parallel()
	p := newAheadParker()
	opened, err := p.Open(t.Context(), checkpoint.Refused{}, messageFor("b"), &sink.Refusal{})
	require.NoError(t, "park an event of another aggregate", err)
	p.registry.update(func() { opened.add(1) })

	p.registry.Reset(p.registry.Entries()) // as the next session does
	expect.Equal(t, "entries", len(p.registry.Entries()), 3)
	expect.Equal(t, "an event of the earlier entry is blocked", p.registry.Blocking(nil, messageFor("a")) != nil, false)
	expect.Equal(t, "an event of the new entry is blocked", p.registry.Blocking(nil, messageFor("b")) != nil, true)
}

func TestEventThatGoesAheadIsNotParkedBehindLaterOnes(t *testing.T) {
	t.Parallel()
	for name, topicWide := range map[string]bool{"the event is rejected": false, "its topic is": true} {
		_, err := newAheadParker().Open(t.Context(), checkpoint.Refused{}, messageFor("a"), &sink.Refusal{TopicWide: topicWide})
		expect.Equal(t, name+": publishing stops", fault.Is(err, fault.CodeEventRefused), true)
	}
}

// The entry would also take the later events for "t" with this key, and its release would move them behind "t/a".
func TestEventThatGoesAheadIsNotParkedByTheKeyOfLaterOnes(t *testing.T) {
	t.Parallel()
	event := checkpoint.Refused{Table: "outbox", Reason: sink.ReasonBadTopic}
	for key, stops := range map[string]bool{"a": true, "b": false} {
		_, err := newAheadParker().Open(t.Context(), event, &sink.Message{Topic: "A::u", Key: []byte(key)}, &sink.Refusal{})
		expect.Equal(t, key+": publishing stops", fault.Is(err, fault.CodeEventRefused), stops)
	}
}

type existingTopics struct{}

func (existingTopics) Found(context.Context, string) (bool, error) { return true, nil }

func TestNothingIsReleasedWhileEventsGoAhead(t *testing.T) {
	t.Parallel()
	// Each would otherwise run until the test ends, and read the letters, which emptyLog cannot do.
	newAheadParker().WatchTopics(t.Context(), existingTopics{}, nil, nil)
	newAheadParker().WatchDelays(t.Context(), nil, nil)
}
