package pipeline

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/checkpointtest"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/sourcetest"
)

// rig runs an engine on fakes, inside a synctest bubble: the clock advances only when every goroutine is
// blocked.
type rig struct {
	t      *testing.T
	source *sourcetest.Fake
	store  *checkpointtest.Memory
	engine *Engine
	stop   chan struct{}
	abort  context.CancelFunc
	result chan error
	nextID int

	transactions       *Transactions
	onReject           parking.Policy
	deadLetters        parking.Log
	parkMax            int
	startTimeout       time.Duration
	verifyInstance     func(context.Context) error
	hold               bool
	recoverer          Recoverer
	route              func([]source.Row, []sink.Message) ([]sink.Message, error)
	checkpointInterval time.Duration
	hooks              Hooks
	receiver           DeliveryReceiver
	feed               *Feed // set by start if there is a receiver
	log                *zap.Logger
	fixed              atomic.Bool // the sinks no longer reject anything
	mu                 sync.Mutex
	sinks              []*sinktest.Fake
	configure          func(*Config)
	configureSink      func(*sinktest.Fake)
	wrapSink           func(sink.Sink) sink.Sink
	openErr            func() error
}

func newRig(t *testing.T) *rig {
	return &rig{t: t, source: sourcetest.NewFake(), store: &checkpointtest.Memory{}, log: zap.NewNop(), route: route, checkpointInterval: time.Second}
}

func newExactlyOnceRig(t *testing.T) *rig {
	r := newRig(t)
	r.transactions = &Transactions{
		Interval: 100 * time.Millisecond, Timeout: 15 * time.Second,
		Records: func(c checkpoint.Checkpoint) []sink.Message {
			value, err := json.Marshal(committed{c, c.SavedBy()})
			if err != nil {
				t.Error(err)
			}
			return []sink.Message{{Topic: "checkpoints", Value: value}}
		},
		Saved: func(checkpoint.Checkpoint) {},
	}
	return r
}

// inBothModes runs a test with at-least-once and with exactly-once delivery.
func inBothModes(t *testing.T, test func(t *testing.T, r *rig)) {
	t.Parallel()
	for _, once := range []bool{false, true} {
		name := "at least once"
		if once {
			name = "exactly once"
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				if once {
					test(t, newExactlyOnceRig(t))
				} else {
					test(t, newRig(t))
				}
			})
		})
	}
}

func route(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
	for _, r := range rows {
		m := sink.Message{Topic: "t", ID: r.Values[0].Data, Key: r.Values[1].Data, Value: r.Values[2].Data, Table: r.Table.String()}
		if string(m.Key) == "unroutable" {
			m.Key = nil // like the real router, report the fields that are known
			return dst, fmt.Errorf("event %q: %w", m.ID, &sink.Refusal{Reason: "null_key", ID: m.ID, Message: &m})
		}
		dst = append(dst, m)
	}
	return dst, nil
}

func (r *rig) start() {
	var ctx context.Context
	ctx, r.abort = context.WithCancel(context.Background())
	r.stop, r.result = make(chan struct{}), make(chan error, 1)
	cfg := Config{
		Name: "test", Source: r.source, Positions: r.source, Store: r.store, Route: r.route, Start: source.StartNow, VerifyInstance: r.verifyInstance,
		OpenSink: func(context.Context) (sink.Sink, error) {
			f := &sinktest.Fake{OnCommit: r.storeCommitted}
			r.mu.Lock()
			defer r.mu.Unlock()
			if r.openErr != nil {
				if err := r.openErr(); err != nil {
					return nil, err
				}
			}
			if r.configureSink != nil {
				r.configureSink(f)
			}
			r.sinks = append(r.sinks, f)
			if r.wrapSink != nil {
				return r.wrapSink(f), nil
			}
			return f, nil
		},
		BufferEvents: 100, BufferBytes: 1 << 20, CheckpointInterval: r.checkpointInterval, CheckpointMaxEvents: 50,
		DrainTimeout: 20 * time.Second, Log: r.log, Transactions: r.transactions, OnReject: r.onReject, DeadLetters: r.deadLetters, MaxParkedEntries: r.parkMax, StartTimeout: r.startTimeout, HoldOnStop: r.hold, Recoverer: r.recoverer, Hooks: r.hooks,
	}
	if r.configure != nil {
		r.configure(&cfg)
	}
	if r.receiver != nil {
		r.feed = NewFeed(&cfg, r.receiver)
	}
	r.engine = New(cfg)
	stop, result := r.stop, r.result
	go func() { result <- r.engine.Run(ctx, stop) }()
	synctest.Wait()
}

// insert commits one transaction with a row for each aggregate. Event ids count up from 1.
func (r *rig) insert(aggregates ...string) {
	r.source.Append(time.Now(), &r.nextID, aggregates...)
}

// wait returns the result of Run and checks that the engine honored the source's contract.
func (r *rig) wait() error {
	r.t.Helper()
	err := <-r.result
	r.abort()
	for _, b := range r.source.Broken() {
		r.t.Errorf("source contract violated: %s", b)
	}
	return err
}

// shutDown requests a stop and returns the result of Run.
func (r *rig) shutDown() error {
	r.t.Helper()
	close(r.stop)
	return r.wait()
}

func (r *rig) sink() *sinktest.Fake {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.sinks[len(r.sinks)-1]
}

func (r *rig) state() State { return r.engine.Status().State }

// committed is the value of a checkpoint's record.
type committed struct {
	checkpoint.Checkpoint
	By checkpoint.Instance
}

// storeCommitted saves the checkpoint record of a committed transaction.
func (r *rig) storeCommitted(record sink.Message) {
	var c committed
	if err := json.Unmarshal(record.Value, &c); err != nil {
		r.t.Error(err)
	}
	c.Sign(c.By)
	if err := r.store.Save(r.t.Context(), c.Checkpoint); err != nil {
		r.t.Error(err)
	}
}

func (r *rig) savedPosition() source.Position {
	saves := r.store.Saves()
	if len(saves) == 0 {
		return ""
	}
	return saves[len(saves)-1].Position
}

// delivered returns the ids that all sinks acknowledged, in order.
func (r *rig) delivered() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	var ids []string
	for _, s := range r.sinks {
		for _, m := range s.Delivered() {
			ids = append(ids, string(m.ID))
		}
	}
	return ids
}

func (r *rig) deliveryCounts() map[string]int {
	n := map[string]int{}
	for _, id := range r.delivered() {
		n[id]++
	}
	return n
}

func (r *rig) expectDelivered(label string, ids ...int) {
	r.t.Helper()
	want := make([]string, len(ids))
	for i, id := range ids {
		want[i] = fmt.Sprint(id)
	}
	if got := r.delivered(); fmt.Sprint(got) != fmt.Sprint(want) {
		r.t.Errorf("%s: delivered %v, want %v", label, got, want)
	}
}

// expectCommitted checks the ids that a read_committed consumer sees.
func (r *rig) expectCommitted(label string, ids ...string) {
	r.t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	var got []string
	for _, s := range r.sinks {
		for _, m := range s.Committed() {
			got = append(got, string(m.ID))
		}
	}
	if fmt.Sprint(got) != fmt.Sprint(ids) {
		r.t.Errorf("%s: committed %v, want %v", label, got, ids)
	}
}

// expectVisible checks the ids that consumers see in the rig's delivery mode.
func (r *rig) expectVisible(label string, ids ...int) {
	r.t.Helper()
	if r.transactions == nil {
		r.expectDelivered(label, ids...)
		return
	}
	var texts []string
	for _, id := range ids {
		texts = append(texts, fmt.Sprint(id))
	}
	r.expectCommitted(label, texts...)
}

func idRange(from, to int) (all []string) {
	for ; from <= to; from++ {
		all = append(all, fmt.Sprint(from))
	}
	return all
}

// withTimeout limits a command to one minute, as the HTTP server does.
func withTimeout(do func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return do(ctx)
}

func (r *rig) pause() error {
	return withTimeout(func(ctx context.Context) error { return r.engine.Pause(ctx, "ann@box", "migration") })
}

func (r *rig) resume() error { return withTimeout(r.engine.Resume) }

func (r *rig) skip(id string) error {
	return withTimeout(func(ctx context.Context) error { return r.engine.Skip(ctx, id, "known") })
}

// rejectBadKey makes every sink reject events with the key "bad" after accepting them.
func (r *rig) rejectBadKey() {
	r.configureSink = func(f *sinktest.Fake) {
		f.RefuseSent = func(m *sink.Message) *sink.Refusal {
			if string(m.Key) == "bad" && !r.fixed.Load() {
				return &sink.Refusal{Reason: "policy_violation", Fix: "see the policy"}
			}
			return nil
		}
	}
}
