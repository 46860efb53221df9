package pipeline

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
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

type heldLease struct{ source.Lease }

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
	if ids[0] != 0 || status.Settled != "p0" || status.OldestInFlight.ID != "a" || status.OldestInFlight.Topic != "orders" || len(delivered) > 0 {
		t.Errorf("in flight: ids %q, settled %q, oldest %+v, delivered %v", ids, status.Settled, status.OldestInFlight, delivered)
	}
	out.done(nil, nil)
	if pos := p.tracker.progress().pos; pos != "p1" || delivered["orders"] != 1 || delivered["users"] != 1 {
		t.Errorf("acknowledged: settled %q, delivered %v", pos, delivered)
	}

	p, delivered, _ = publish(out)
	restored := []sink.Message{{}, {Topic: "users", ID: []byte("b")}}
	out.done(restored, &sink.Refusal{Message: &restored[1], Reason: "policy"})
	if got := p.tracker.progress(); got.pos != "p0" || !errors.Is(got.err, errRejectedLate) || len(delivered) > 0 {
		t.Errorf("rejected: settled %q, error %v, delivered %v", got.pos, got.err, delivered)
	}
	if r := p.lateRejection.Load(); r == nil || r.ID != "b" || r.Row != 1 || r.Tx != "tx" {
		t.Errorf("rejected: %+v, want row 1", r)
	}

	if _, _, ids = publish(&copyingSink{}); string(ids) != "ab" {
		t.Error("a batch that the sink still uses was recycled")
	}
}
