package topicstore

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/kafkaproxy"
)

// holder is an instance with a lease.
type holder struct {
	checkpoint.Store // under that lease
	t                *testing.T
	lost             atomic.Bool
}

func (h *holder) Valid() bool    { return !h.lost.Load() }
func (*holder) LossCause() error { return nil }

func (h *holder) context() context.Context { return testContext(h.t) }

// newHolder returns store under a new lease.
func newHolder(t *testing.T, store checkpoint.Store) *holder {
	h := &holder{t: t}
	h.Store = store.Under(h)
	return h
}

func (h *holder) savePurgeTime(ctx context.Context, at time.Time) error {
	return h.SavePurgeNote(ctx, checkpoint.PurgeNote{At: at})
}

func (h *holder) must(err error) {
	h.t.Helper()
	if err != nil && !errors.Is(err, checkpoint.ErrNone) {
		h.t.Fatal(err)
	}
}

func (h *holder) load() {
	h.t.Helper()
	_, err := h.Load(h.context())
	h.must(err)
}

func (p *fixture) holder(t *testing.T) *holder { return newHolder(t, p.open(t, name)) }

// delay starts write in an instance behind a proxy, which holds the first request that contains text. The instance then
// loses its lease and gives up. deliver lets the request reach the broker.
func (p *fixture) delay(t *testing.T, text string, before func(*holder), write func(context.Context, *holder) error) (deliver func()) {
	t.Helper()
	proxy, err := kafkaproxy.New(p.brokers[0])
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(proxy.Close)
	cfg := p.config(name)
	cfg.Conn.Brokers = []string{proxy.Addr()}
	stale := newHolder(t, open(t, cfg))
	before(stale)

	held := proxy.HoldProduce(text)
	ctx, cancel := context.WithCancel(stale.context())
	result := make(chan error)
	go func() { result <- write(ctx, stale) }()
	harness.Eventually(t, "the request is held", held.Caught)
	stale.lost.Store(true)
	cancel()
	if err := <-result; err == nil {
		t.Fatal("the held write succeeded")
	}
	return func() {
		if err := held.Deliver(); err != nil {
			t.Fatal(err)
		}
	}
}

// withState returns a checkpoint that uses every kind of record.
func withState(position source.Position, parked ...string) checkpoint.Checkpoint {
	c := at(position)
	c.Ledger, c.Paused = strings.Repeat(string(position), 5000), &checkpoint.Paused{By: string(position), At: c.SavedAt}
	for _, id := range parked {
		c.Parked = append(c.Parked, checkpoint.Parked{ID: id, Detail: string(position), Since: c.SavedAt, Events: 1})
	}
	return c
}

// contents is everything that a new instance can read.
type contents struct {
	Checkpoint checkpoint.Checkpoint
	Purged     time.Time
	Attached   string
}

func (p *fixture) contents(t *testing.T) (c contents) {
	t.Helper()
	reader := p.open(t, name)
	must := p.holder(t).must
	var err error
	c.Checkpoint, err = reader.Load(testContext(t))
	must(err)
	note, err := reader.LoadPurgeNote(testContext(t))
	must(err)
	c.Purged = note.At
	c.Attached, err = reader.LoadAttachNote(testContext(t))
	must(err)
	return c
}

func TestLateWriteOfFormerHolderHasNoEffect(t *testing.T) {
	speedUpCleaner(t, onReal(t))
	const place = name + "/place"
	nothing := func(*holder) {}
	saved := func(h *holder) { h.must(h.Save(h.context(), withState("A", "kept", "released"))) }
	saveB := func(ctx context.Context, h *holder) error { return h.Save(ctx, withState("B", "kept", "stale")) }
	saveIntent := func(ctx context.Context, h *holder) error { return h.Save(ctx, at("")) }
	saveC := func(h *holder) { h.must(h.Save(h.context(), withState("C", "kept", "released", "new"))) }
	remove := func(h *holder) { h.must(h.Delete(h.context())) }
	purged := func(ctx context.Context, h *holder) error { return h.savePurgeTime(ctx, time.Unix(1e9, 0)) }
	attached := func(ctx context.Context, h *holder) error { return h.SaveAttachNote(ctx, "stale") }
	for _, c := range []struct {
		name      string
		before    func(*holder)
		held      string
		write     func(context.Context, *holder) error
		successor func(*holder)
	}{
		{"save, then a save", saved, place, saveB, saveC},
		{"save, then only a load", saved, place, saveB, (*holder).load},
		{"save, then a delete", saved, place, saveB, remove},
		{"save, then two takeovers", saved, place, saveB, func(h *holder) { h.load(); saveC(newHolder(h.t, h.Store)) }},
		{"very first save", nothing, place, saveIntent, saveC},
		{"very first save, then only a load", nothing, place, saveIntent, (*holder).load},
		{"first save after a takeover", func(h *holder) { saved(newHolder(h.t, h.Store)) }, place, saveB, saveC},
		{"claim", nothing, name + "/writer/", saveIntent, saveC},
		{"delete", saved, place, func(ctx context.Context, h *holder) error { return h.Delete(ctx) }, saveC},
		{
			"save of a release that does not fence", func(h *holder) { save(h.t, h.Under(nil), withState("A")) }, place,
			func(ctx context.Context, h *holder) error {
				return h.Under(nil).Save(ctx, withState("B", "kept", "stale"))
			}, saveC,
		},
		{"purge time, then another", saved, name + "/purged", purged, func(h *holder) { h.must(h.savePurgeTime(h.context(), time.Now())) }},
		{"purge time, then a delete", saved, name + "/purged", purged, remove},
		{"attach note, then another", saved, name + "/attached", attached, func(h *holder) { h.must(h.SaveAttachNote(h.context(), "new")) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			p := onReal(t)
			p.create(t, 1, eagerCompaction())
			deliver := p.delay(t, c.held, c.before, c.write)
			p.compact(t)
			c.successor(p.holder(t))
			want := p.contents(t)
			p.compact(t)
			deliver()
			p.compact(t)
			if got := p.contents(t); !reflect.DeepEqual(got, want) {
				t.Errorf("the late write changed the topic from\n%.20v to\n%.20v", want, got)
			}
		})
	}
}

// The test above would pass if the proxy lost the request.
func TestLateSaveArrivesWithoutSuccessor(t *testing.T) {
	t.Parallel()
	p := onReal(t)
	deliver := p.delay(t, name+"/place", (*holder).load, func(ctx context.Context, h *holder) error { return h.Save(ctx, at("A")) })
	expectNone(t, p.open(t, name))
	deliver()
	expect(t, p.open(t, name), at("A"))
}

func TestFormerHolderCannotWrite(t *testing.T) {
	t.Parallel()
	eachBroker(t, func(t *testing.T, p *fixture) {
		former, frozenBeforeLoad, successor := p.holder(t), p.holder(t), p.holder(t)
		former.must(former.Save(former.context(), at("A")))
		former.lost.Store(true)
		frozenBeforeLoad.lost.Store(true)
		successor.must(successor.Save(successor.context(), at("B")))
		end := p.end(t)
		for _, h := range []*holder{former, frozenBeforeLoad} {
			for _, err := range []error{h.Save(h.context(), at("C")), h.Delete(h.context()), h.savePurgeTime(h.context(), time.Now())} {
				if !errors.Is(err, checkpoint.ErrLeaseLost) {
					t.Errorf("got %v, want %v", err, checkpoint.ErrLeaseLost)
				}
			}
		}
		if now := p.end(t); now != end {
			t.Errorf("%d records were written without a lease", now-end)
		}
	})
}

// A lease can look valid for some seconds after the server has ended its session.
func TestFencedHolderCannotSaveUntilItLoads(t *testing.T) {
	t.Parallel()
	eachBroker(t, func(t *testing.T, p *fixture) {
		h := p.holder(t)
		h.must(h.Save(h.context(), at("A")))
		p.holder(t).load()
		for range 2 {
			if err := h.Save(h.context(), at("B")); !errors.Is(err, checkpoint.ErrLeaseLost) {
				t.Errorf("Save: %v, want %v", err, checkpoint.ErrLeaseLost)
			}
		}
		expect(t, p.open(t, name), at("A"))
		h.load()
		h.must(h.Save(h.context(), at("C")))
		expect(t, p.open(t, name), at("C"))
	})
}

func TestTakeoversLeaveNoRecords(t *testing.T) {
	t.Parallel()
	eachBroker(t, func(t *testing.T, p *fixture) {
		liveKeys := func() map[string]bool {
			keys := map[string]bool{}
			for _, r := range p.records(t) {
				keys[string(r.Key)] = true
				if r.Value == nil {
					delete(keys, string(r.Key))
				}
			}
			return keys
		}
		for range 3 {
			h := p.holder(t)
			h.must(h.Save(h.context(), at("A")))
			h.must(h.savePurgeTime(h.context(), time.Now()))
		}
		if keys := liveKeys(); len(keys) != 4 {
			t.Errorf("keys %v, want the checkpoint, its marker, the purge time and one claim", keys)
		}
		p.holder(t).load()
		end := p.end(t)
		p.holder(t).load() // as a held instance does at every retry
		if now := p.end(t); now != end {
			t.Errorf("a load with nobody to fence wrote %d records", now-end)
		}
		h := p.holder(t)
		h.must(h.Delete(h.context()))
		if keys := liveKeys(); len(keys) > 0 {
			t.Errorf("Delete left %v", keys)
		}
	})
}
