// Package kafkasink tests the Kafka sink against an in-process broker with fault injection, and against a real one.
package kafkasink

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.uber.org/goleak"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m,
		// kfake leaks one of these if a cluster is closed while a request sleeps in it.
		goleak.IgnoreAnyFunction("github.com/twmb/franz-go/pkg/kfake.(*Cluster).beginSleptControl"),
		goleak.IgnoreAnyFunction("github.com/twmb/franz-go/pkg/kfake.(*Cluster).continueSleptControl"),
		// sarama's first fetch or produce starts this ticker, once for the process.
		goleak.IgnoreAnyFunction("github.com/rcrowley/go-metrics.(*meterArbiter).tick"),
		// A 10 s timer that cannot be stopped.
		goleak.IgnoreAnyFunction("github.com/eapache/go-resiliency/breaker.(*Breaker).timer"))
}

const topic = "orders"

// testContext returns a context whose deadline only ends a hanging test.
func testContext(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), harness.Patience)
	t.Cleanup(cancel)
	return ctx
}

func fake(t *testing.T, opts ...kfake.Opt) *kfake.Cluster {
	t.Helper()
	c, err := kfake.NewCluster(append([]kfake.Opt{kfake.NumBrokers(3), kfake.SeedTopics(12, topic)}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// reservedPorts is for a cluster that a test closes early. No other test's server or connection then takes its ports.
func reservedPorts(t *testing.T, brokers int) kfake.Opt {
	t.Helper()
	var ports []int
	for range brokers {
		ports = append(ports, int(netip.MustParseAddrPort(harness.FreeAddr(t)).Port()))
	}
	return kfake.Ports(ports...)
}

func open(t *testing.T, cfg kafka.Config, log *zap.Logger) *kafka.Sink {
	t.Helper()
	s, err := kafka.Open(testContext(t), cfg, log)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		_ = s.Close(ctx) // without waiting, unless the test has closed it
	})
	return s
}

// record is a message as read from Kafka.
type record struct {
	sink.Message
	partition int32
	producer  int64
}

// read returns all records of a topic, in order within each partition.
func read(t *testing.T, brokers []string, topic string) []record {
	t.Helper()
	ctx := testContext(t)
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ends, err := kadm.NewClient(client).ListEndOffsets(ctx, topic)
	if err != nil {
		t.Fatal(err)
	}
	left, from := int64(0), map[int32]kgo.Offset{}
	ends.Each(func(o kadm.ListedOffset) {
		left += o.Offset
		from[o.Partition] = kgo.NewOffset().AtStart()
	})
	client.AddConsumePartitions(map[string]map[int32]kgo.Offset{topic: from})
	var all []record
	for int64(len(all)) < left {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("%d of %d records read: %v", len(all), left, err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			m := sink.Message{Topic: r.Topic, Key: r.Key, Value: r.Value, Timestamp: r.Timestamp}
			for _, h := range r.Headers {
				m.Headers = append(m.Headers, sink.Header{Name: h.Key, Value: h.Value})
			}
			all = append(all, record{m, r.Partition, r.ProducerID})
		})
	}
	return all
}

func messages(records []record) []sink.Message {
	all := make([]sink.Message, len(records))
	for i := range records {
		all[i] = records[i].Message
	}
	return all
}

// numbered returns messages with consecutive values, spread over 97 keys.
func numbered(topic string, from, n int) []sink.Message {
	batch := make([]sink.Message, n)
	for i := range batch {
		id := fmt.Appendf(nil, "%08d", from+i)
		batch[i] = sink.Message{Topic: topic, Key: fmt.Appendf(nil, "key-%d", (from+i)%97), Value: id, ID: id, Table: "public.outbox"}
	}
	return batch
}

// wantExact checks for n distinct records, in order per key, on the partitions that the Java client would choose.
func wantExact(t *testing.T, records []record, n int, partitions int32) {
	t.Helper()
	seen, newest := map[string]bool{}, map[string]string{}
	for _, r := range records {
		key, value := string(r.Key), string(r.Value)
		switch {
		case seen[value]:
			t.Errorf("%s is duplicated", value)
		case value < newest[key]:
			t.Errorf("key %s: %s came after %s", key, value, newest[key])
		}
		if want := checker.Partition(r.Key, partitions); r.partition != want {
			t.Errorf("key %s is on partition %d, want %d", key, r.partition, want)
		}
		seen[value], newest[key] = true, value
	}
	if len(seen) != n {
		t.Errorf("%d distinct records, want %d", len(seen), n)
	}
}

// results collects the results passed to done callbacks.
type results struct {
	mu      sync.Mutex
	got     [][]error
	changed chan struct{}
}

func newResults() *results { return &results{changed: make(chan struct{}, 1)} }

func (a *results) publish(ctx context.Context, s sink.Sink, batch []sink.Message) {
	a.mu.Lock()
	i := len(a.got)
	a.got = append(a.got, nil)
	a.mu.Unlock()
	s.Publish(ctx, batch, func(err error) {
		a.mu.Lock()
		a.got[i] = append(a.got[i], err)
		a.mu.Unlock()
		select {
		case a.changed <- struct{}{}:
		default:
		}
	})
}

// all waits until every batch has completed and returns their results.
func (a *results) all(t *testing.T) []error {
	t.Helper()
	return a.waitUntil(t, func(got [][]error) bool {
		return !slices.ContainsFunc(got, func(e []error) bool { return len(e) == 0 })
	})
}

// waitUntil waits until done reports true, and returns each batch's result so far.
func (a *results) waitUntil(t *testing.T, done func([][]error) bool) []error {
	t.Helper()
	ctx := testContext(t)
	for {
		a.mu.Lock()
		if done(a.got) {
			defer a.mu.Unlock()
			first := make([]error, len(a.got))
			for i, e := range a.got {
				if len(e) > 1 {
					t.Fatalf("batch %d completed %d times: %v", i, len(e), e)
				}
				if len(e) == 1 {
					first[i] = e[0]
				}
			}
			return first
		}
		a.mu.Unlock()
		select {
		case <-a.changed:
		case <-ctx.Done():
			t.Fatal("timed out waiting for batches to complete")
		}
	}
}

func (a *results) wantDelivered(t *testing.T) {
	t.Helper()
	for i, err := range a.all(t) {
		if err != nil {
			t.Fatalf("batch %d: done(%v)", i, err)
		}
	}
}
