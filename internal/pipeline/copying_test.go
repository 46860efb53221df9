package pipeline

import (
	"context"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// copyingSink leaves the completion of each batch to the test.
type copyingSink struct {
	sink.Sink
	releases bool
	done     func([]sink.Message, error)
}

func (*copyingSink) Copies([]sink.Message) bool { return true }

func (s *copyingSink) PublishCopy(_ context.Context, _ []sink.Message, done func([]sink.Message, error)) bool {
	s.done = done
	return s.releases
}

type heldLease struct{ database.Lease }

func (heldLease) Valid() bool { return true }

func TestCopiedBatchIsRecycledBeforeItSettles(t *testing.T) {
	t.Parallel()
	publish := func(out *copyingSink) (p *publisher, delivered map[string]int, ids []byte) {
		t.Helper()
		delivered, ids = map[string]int{}, []byte("ab")
		hooks := &Hooks{Delivered: func(_, topic string, n int) { delivered[topic] += n }, Latency: func(time.Duration) {}}
		status := &statusBoard{}
		p = &publisher{
			recorder: evidence.NewRecorder(evidence.RecorderConfig{}),
			sink:     newSinkHandle(out, false), lease: heldLease{}, status: status, partial: &partialTx{}, recycler: &recycler{},
			tracker: newTracker(limits{events: 10, bytes: 1000, unsaved: 10}, cursor{pos: "p0"}), counter: &deliveryCounter{hooks: hooks, status: status},
		}
		p.bind(t.Context())
		table, tx := &source.Table{Schema: "public", Name: "outbox"}, &source.Tx{ID: "tx"}
		b := &batch{Batch: source.Batch{Position: "p1", Rows: []source.Row{{Table: table, Tx: tx}, {Table: table, Tx: tx, Index: 1}}}}
		b.Recycle = func() {
			clear(ids)
			clear(b.Rows)
		}
		p.recycler.adopt(b)
		b.messages = append(b.messages, sink.Message{Topic: "orders", ID: ids[:1]}, sink.Message{Topic: "users", ID: ids[1:]})
		if err := p.publish(t.Context(), b); err != nil {
			t.Fatal(err)
		}
		return p, delivered, ids
	}

	out := &copyingSink{releases: true}
	p, delivered, ids := publish(out)
	var status Status
	p.tracker.fillStatus(&status)
	expect.Equal(t, "in flight: first byte of the recycled ids", ids[0], 0)
	expect.Equal(t, "in flight: Settled", status.Settled, "p0")
	expect.Equal(t, "in flight: OldestInFlight.ID", status.OldestInFlight.ID, "a")
	expect.Equal(t, "in flight: OldestInFlight.Topic", status.OldestInFlight.Topic, "orders")
	expect.Equal(t, "in flight: topics counted as delivered", len(delivered), 0)
	out.done(nil, nil)
	pos := p.tracker.progress().pos
	expect.Equal(t, "acknowledged: settled position", pos, "p1")
	expect.Equal(t, "acknowledged: delivered to orders", delivered["orders"], 1)
	expect.Equal(t, "acknowledged: delivered to users", delivered["users"], 1)

	p, delivered, _ = publish(out)
	restored := []sink.Message{{}, {Topic: "users", ID: []byte("b")}}
	out.done(restored, &sink.Refusal{Message: &restored[1], Reason: "policy"})
	got := p.tracker.progress()
	expect.Equal(t, "rejected: settled position", got.pos, "p0")
	expect.ErrorIs(t, got.err, errRejectedLate)
	expect.Equal(t, "rejected: topics counted as delivered", len(delivered), 0)
	r := p.lateRejection.Load()
	if r == nil {
		t.Fatal("the rejection was not recorded")
	}
	expect.Equal(t, "rejected: ID", r.ID, "b")
	expect.Equal(t, "rejected: Row", r.Row, 1)
	expect.Equal(t, "rejected: Tx", r.Tx, "tx")

	if _, _, ids = publish(&copyingSink{}); string(ids) != "ab" {
		t.Error("a batch that the sink still uses was recycled")
	}
}
