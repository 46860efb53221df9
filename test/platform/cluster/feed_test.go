package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap/zaptest"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	partitions    = 12
	batchSize     = 20
	maxInFlight   = 50 // limit on unacknowledged batches
	batchInterval = 10 * time.Millisecond
)

// feed publishes events with 97 keys directly through the sink until it is drained. Like
// the engine, it reopens a failed sink and rewinds to the first unacknowledged batch. Its
// offsetWatch looks for breaks throughout.
type feed struct {
	t     *testing.T
	cfg   kafka.Config
	topic string
	watch *offsetWatch

	stop chan struct{}
	done chan struct{}

	mu       sync.Mutex
	batches  [][]sink.Message
	acked    []bool
	first    int           // index of the first unacknowledged batch
	progress chan struct{} // closed and replaced after each acknowledgement
	opened   int           // number of sinks opened
	failures []error       // the errors of the sinks that failed
}

// startFeed creates a topic and starts publishing to it.
func startFeed(t *testing.T, cfg kafka.Config) *feed {
	t.Helper()
	topic := harness.Unique("cluster-")
	harness.CreateTopics(t, partitions, topic)
	waitInSync(t, topic)
	return startFeedTo(t, cfg, topic)
}

func startFeedTo(t *testing.T, cfg kafka.Config, topic string) *feed {
	t.Helper()
	f := &feed{t: t, cfg: cfg, topic: topic, stop: make(chan struct{}), done: make(chan struct{}), progress: make(chan struct{})}
	f.watch = watchOffsets(t, topic)
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		defer close(f.done)
		f.run(ctx)
	}()
	t.Cleanup(func() { cancel(); <-f.done })
	return f
}

// run opens sinks, one after another, until every batch is acknowledged.
func (f *feed) run(ctx context.Context) {
	log := zaptest.NewLogger(f.t)
	for ctx.Err() == nil {
		s, err := kafka.Open(ctx, f.cfg, log)
		if err != nil {
			select {
			case <-time.After(100 * time.Millisecond):
			case <-ctx.Done():
			}
			continue
		}
		s.ReportOffsets(f.watch)
		f.mu.Lock()
		f.opened++
		f.mu.Unlock()
		err = f.session(ctx, s)
		_ = s.Close(ctx)
		if err == nil {
			return
		}
		f.mu.Lock()
		f.failures = append(f.failures, err)
		f.mu.Unlock()
	}
}

// session publishes through one sink. It returns nil once every batch is acknowledged.
func (f *feed) session(ctx context.Context, s sink.Sink) error {
	failed := make(chan error, 2*maxInFlight)
	slots := make(chan struct{}, maxInFlight)
	f.mu.Lock()
	next := f.first
	f.mu.Unlock()
	tick := time.NewTicker(batchInterval)
	defer tick.Stop()
	for more := true; more; next++ {
		select {
		case <-tick.C:
		case err := <-failed:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
		select {
		case slots <- struct{}{}:
		case err := <-failed:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
		batch := f.batch(next)
		if batch == nil {
			break
		}
		at := next
		s.Publish(ctx, batch, func(err error) {
			if err != nil {
				failed <- err
				return
			}
			f.ack(at)
			<-slots
		})
	}
	for { // wait for the batches in flight
		f.mu.Lock()
		progress, all := f.progress, f.first == len(f.batches)
		f.mu.Unlock()
		if all {
			return nil
		}
		select {
		case <-progress:
		case err := <-failed:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// batch returns the i-th batch, generating it if necessary. After drain, it returns nil instead of a new batch.
func (f *feed) batch(i int) []sink.Message {
	f.mu.Lock()
	defer f.mu.Unlock()
	if i < len(f.batches) {
		return f.batches[i]
	}
	select {
	case <-f.stop:
		return nil
	default:
	}
	batch := make([]sink.Message, batchSize)
	for j := range batch {
		n := i*batchSize + j
		id := fmt.Appendf(nil, "%08d", n)
		batch[j] = sink.Message{
			Topic: f.topic, Key: fmt.Appendf(nil, "key-%d", n%97), Value: id, ID: id, Table: "public.outbox",
			Headers: []sink.Header{{Name: "id", Value: id}},
		}
	}
	f.batches, f.acked = append(f.batches, batch), append(f.acked, false)
	return batch
}

func (f *feed) ack(i int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.acked[i] = true
	for f.first < len(f.acked) && f.acked[f.first] {
		f.first++
	}
	close(f.progress)
	f.progress = make(chan struct{})
}

// waitAcked waits until the acknowledged prefix has grown by n batches.
func (f *feed) waitAcked(n int) {
	f.t.Helper()
	f.mu.Lock()
	want := f.first + n
	f.mu.Unlock()
	timeout := time.After(harness.Patience)
	for {
		f.mu.Lock()
		first, progress := f.first, f.progress
		f.mu.Unlock()
		if first >= want {
			return
		}
		select {
		case <-progress:
		case <-timeout:
			f.t.Fatalf("timed out with %d batches acknowledged, want %d", first, want)
		}
	}
}

// waitStalled waits until the in-flight limit is reached.
func (f *feed) waitStalled() {
	f.t.Helper()
	harness.Eventually(f.t, "the in-flight limit is reached", func() bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		return len(f.batches)-f.first >= maxInFlight
	})
}

// sinks returns the number of sinks opened and the errors of those that failed.
func (f *feed) sinks() (opened int, failures error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.opened, errors.Join(f.failures...)
}

// drain stops generating batches and waits until all are acknowledged.
func (f *feed) drain() {
	f.t.Helper()
	close(f.stop)
	select {
	case <-f.done:
	case <-time.After(harness.Patience):
		f.t.Fatal("timed out waiting for the remaining acknowledgements")
	}
}

// report drains the feed and compares the published events with the topic.
func (f *feed) report(scenario string) *checker.Report {
	f.t.Helper()
	f.drain()
	report := checker.Check(f.published(), harness.Records(f.t, f.topic))
	f.t.Logf("%s: %s", scenario, report.Summary())
	return report
}

// published returns the published events in order.
func (f *feed) published() (all []checker.Event) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, batch := range f.batches {
		for j, m := range batch {
			all = append(all, checker.Event{
				Topic: m.Topic, Key: m.Key, Seq: int64(i*batchSize + j), ID: m.ID, Value: m.Value,
				Headers: []checker.Header{{Name: "id", Value: m.ID}},
			})
		}
	}
	return all
}

// finish requires complete, ordered delivery through a single sink, with at most maxDuplicates duplicates and no break.
func (f *feed) finish(scenario string, maxDuplicates int) {
	f.t.Helper()
	checker.Require(f.t, f.report(scenario), maxDuplicates)
	f.watch.requireNoBreak(len(f.published()))
	if opened, failures := f.sinks(); opened != 1 {
		f.t.Errorf("%d sinks were opened, want 1: %v", opened, failures)
	}
}
