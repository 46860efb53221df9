package pipeline

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
)

// withParking configures the rig to park rejected events, and to reject the key "bad".
func (r *rig) withParking() *rig {
	r.rejectBadKey()
	r.onReject, r.parkMax = parking.Park, 10
	r.deadLetters = &fakeLog{r: r}
	return r
}

// inBothModesWithParking is inBothModes with parking enabled.
func inBothModesWithParking(t *testing.T, test func(t *testing.T, r *rig)) {
	inBothModes(t, func(t *testing.T, r *rig) { test(t, r.withParking()) })
}

// rejectByKey makes each sink reject events after accepting them, as reject decides, until r.fixed is set.
// Sinks are numbered from 1.
func (r *rig) rejectByKey(reject func(sinkNumber int, key string) *sink.Refusal) {
	n := 0
	r.configureSink = func(f *sinktest.Fake) {
		n++
		number := n
		f.RefuseSent = func(m *sink.Message) *sink.Refusal {
			if m.Topic != "t" || r.fixed.Load() {
				return nil
			}
			return reject(number, string(m.Key))
		}
	}
}

func (r *rig) release(ctx context.Context, id string) (int, error) {
	return r.engine.Release(ctx, id, "", func(int, error) {})
}

// topicIDs returns the ids that consumers see in a topic, in order.
func (r *rig) topicIDs(topic string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	var ids []string
	for _, s := range r.sinks {
		visible := s.Delivered()
		if r.transactions != nil {
			visible = s.Committed()
		}
		for _, m := range visible {
			if m.Topic == topic {
				ids = append(ids, string(m.ID))
			}
		}
	}
	return strings.Join(ids, " ")
}

func (r *rig) expectTopic(label, topic, ids string) {
	r.t.Helper()
	time.Sleep(5 * time.Second) // let saves and commits finish
	if got := r.topicIDs(topic); got != ids {
		r.t.Errorf("%s: %s has %q, want %q", label, topic, got, ids)
	}
}

// savedEntries returns the parked entries of the latest checkpoint as ID:events.
func (r *rig) savedEntries() string {
	saves := r.store.Saves()
	var all []string
	for _, p := range saves[len(saves)-1].Parked {
		all = append(all, fmt.Sprintf("%s:%d", p.ID, p.Events))
	}
	return strings.Join(all, " ")
}

// fakeLog is a parking.Log whose records are in the topic "dead" of the rig's sinks.
type fakeLog struct {
	r         *rig
	letters   []parking.Letter // a record's value is an index into this
	readDelay time.Duration
	reads     atomic.Int32
	blocked   atomic.Bool // reads fail after 30 s, as with an open transaction in the topic
	truncated atomic.Bool // ParkedEvents does not find the first letter of an entry
	end       int64       // cached result of End
	queriedAt time.Time
}

func (b *fakeLog) Wrap(_ context.Context, l *parking.Letter) ([]sink.Message, error) {
	b.letters = append(b.letters, *l)
	m := sink.Message{Topic: "dead", Value: fmt.Append(nil, len(b.letters)-1), Headers: []sink.Header{{Name: "entry", Value: []byte(l.Entry)}}}
	if l.Partial != nil {
		m.ID = l.Partial.ID
	}
	return []sink.Message{m}, nil
}

// End returns the stalest offset that the contract allows.
func (b *fakeLog) End(_ context.Context, since time.Time) (int64, error) {
	if b.queriedAt.IsZero() || !b.queriedAt.After(since) {
		b.end, b.queriedAt = int64(len(b.records())), time.Now()
	}
	return b.end, nil
}

// records returns the records that consumers see in the topic.
func (b *fakeLog) records() (all []sink.Message) {
	b.r.mu.Lock()
	defer b.r.mu.Unlock()
	for _, s := range b.r.sinks {
		visible := s.Delivered()
		if b.r.transactions != nil {
			visible = s.Committed()
		}
		for _, m := range visible {
			if m.Topic == "dead" {
				all = append(all, m)
			}
		}
	}
	return all
}

func (b *fakeLog) Read(_ context.Context, entries []checkpoint.Parked, limit int, visit func([]parking.Letter) error) error {
	b.reads.Add(1)
	if b.blocked.Load() {
		time.Sleep(30 * time.Second)
		return errors.New("a transaction is open")
	}
	next := map[string]int64{}
	for _, e := range entries {
		next[e.ID] = e.Next
	}
	var found []parking.Letter
	for i, m := range b.records() {
		if from, wanted := next[string(m.Headers[0].Value)]; !wanted || int64(i) < from {
			continue
		}
		n, err := strconv.Atoi(string(m.Value))
		if err != nil {
			return err
		}
		l := b.letters[n]
		l.Next = int64(i) + 1
		found = append(found, l)
	}
	for letters := range slices.Chunk(found, limit) {
		time.Sleep(b.readDelay)
		if err := visit(letters); err != nil {
			return err
		}
	}
	return nil
}

func (b *fakeLog) ParkedEvents(ctx context.Context, entries []checkpoint.Parked, visit func(table string, id []byte)) (incomplete []string, _ error) {
	found := map[string]int{}
	skipped := map[string]bool{}
	err := b.Read(ctx, entries, math.MaxInt, func(letters []parking.Letter) error {
		for _, l := range letters {
			if b.truncated.Load() && !skipped[l.Entry] {
				skipped[l.Entry] = true
				continue
			}
			found[l.Entry]++
			visit(l.Row.Table.String(), []byte(l.Event()))
		}
		return nil
	})
	for _, e := range entries {
		if found[e.ID] < e.Events {
			incomplete = append(incomplete, e.ID)
		}
	}
	return incomplete, err
}
