package deadletter

import (
	"context"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/evidence/evidencetest"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
)

// busyTopic is a storedTopic that may have an open transaction.
type busyTopic struct {
	storedTopic
	open int64 // how many of the last records that hides
}

func (b *busyTopic) Extents(context.Context, []string, time.Time) ([]kafkaconn.Extent, []string, error) {
	end := int64(len(b.messages))
	return []kafkaconn.Extent{{Stable: end - b.open, End: end}}, nil, nil
}

// finishedCase has the events 1 to 4, which were parked and released a month ago, at the offsets 0 to 3.
type finishedCase struct {
	t     *testing.T
	topic busyTopic
	saved checkpoint.Checkpoint
	facts []evidence.Fact
	then  time.Time
}

func (c *finishedCase) letter(connector, id string, commitAt time.Time) sink.Message {
	l := &parking.Letter{Entry: "a", Row: outboxRow(), CommitAt: commitAt, Message: &sink.Message{ID: []byte(id)}}
	records, err := encode(l, "dead", connector, 10_000)
	require.NoError(c.t, "encode", err)
	records[0].Timestamp = c.then
	return records[0]
}

func TestFinishedEndsAtTheFirstRecordThatIsNeeded(t *testing.T) {
	t.Parallel()
	const table = "public.outbox"
	for name, test := range map[string]struct {
		change func(*finishedCase)
		want   Finished
	}{
		"all released": {func(*finishedCase) {}, Finished{Letters: 4, Before: 4}},
		"recent": {func(c *finishedCase) {
			c.topic.messages[2].Timestamp, c.saved.SavedAt = time.Now().AddDate(0, 0, -6), time.Now()
		}, Finished{Letters: 2, Before: 2}},
		"parked": {func(c *finishedCase) { c.saved.Parked = []checkpoint.Parked{{Next: 3}, {Next: 1}} }, Finished{Letters: 1, Before: 1}},
		"dropped": {func(c *finishedCase) {
			c.facts = append(c.facts, evidence.Skipped{Table: table, ID: []byte("3")})
		}, Finished{Letters: 2, Before: 2}},
		"of a lost checkpoint": {func(c *finishedCase) { c.facts = append(c.facts, evidence.Replaced{At: c.then.Add(time.Second)}) }, Finished{}},
		"after a lost checkpoint": {func(c *finishedCase) {
			c.facts = append(c.facts, evidence.Replaced{At: c.then.Add(-time.Second)})
		}, Finished{Letters: 4, Before: 4}},
		"perhaps dropped":     {func(c *finishedCase) { c.facts = append(c.facts, evidence.Gap{Tables: []string{table}}) }, Finished{}},
		"without an id":       {func(c *finishedCase) { c.topic.messages[1] = c.letter("shop", "", commitTime) }, Finished{Letters: 1, Before: 1}},
		"another connector's": {func(c *finishedCase) { c.topic.messages[1] = c.letter("other", "2", commitTime) }, Finished{Letters: 1, Before: 1}},
		"no letter":           {func(c *finishedCase) { c.topic.messages[1].Headers = nil }, Finished{Letters: 1, Before: 1}},
		"own deletion note":   {func(c *finishedCase) { c.topic.messages[1].Headers = newLog(0).DeletionNote().Headers }, Finished{Letters: 3, Before: 4}},
		"another's deletion note": {func(c *finishedCase) {
			c.topic.messages[1].Headers = New(Config{Name: "other"}).DeletionNote().Headers
		}, Finished{Letters: 1, Before: 1}},
		"open transaction":       {func(c *finishedCase) { c.topic.open = 3 }, Finished{Letters: 1, Before: 1}},
		"written after the save": {func(c *finishedCase) { c.topic.messages[3].Timestamp = c.then.Add(time.Hour) }, Finished{Letters: 3, Before: 3}},
		"beyond the position": {func(c *finishedCase) {
			c.topic.messages[3] = c.letter("shop", "4", commitTime.Add(time.Second))
		}, Finished{Letters: 3, Before: 3}},
		"no checkpoint": {func(c *finishedCase) { c.saved = checkpoint.Checkpoint{} }, Finished{}},
		"large topic": {func(c *finishedCase) {
			c.topic.messages[0].Value = make([]byte, 1<<20)
			c.topic.messages = slices.Repeat(c.topic.messages[:1], 10_000)
		}, Finished{Letters: 256, Before: 256, More: true}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := &finishedCase{t: t, then: time.Now().AddDate(0, -1, 0)}
			row := outboxRow()
			counted := func(*source.Table) evidence.Columns { return evidence.Columns{ID: "id"} }
			c.saved = evidencetest.Saved("position", counted, []source.Row{row}, evidence.Started{Table: table})
			c.saved.SavedAt = c.then.Add(time.Minute)
			for id := range 4 {
				c.topic.messages = append(c.topic.messages, c.letter("shop", strconv.Itoa(id+1), commitTime))
			}
			test.change(c)
			state, err := evidence.Load(c.saved)
			require.NoError(t, "load the evidence", err)
			state.Apply(c.facts...)
			state.SaveTo(&c.saved, nil)

			got, err := New(Config{Conn: &c.topic, Name: "shop"}).Finished(t.Context(), func() (checkpoint.Checkpoint, error) { return c.saved, nil })
			expect.NoError(t, "Finished", err)
			expect.Equal(t, "finished letters", got, test.want)
		})
	}
}
