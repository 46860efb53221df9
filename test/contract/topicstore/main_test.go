// Package topicstore tests the checkpoint topic against an in-process broker
// with fault injection, and against a real one.
package topicstore

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/goleak"
	"go.uber.org/zap/zaptest"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m,
		// kfake leaks one of these if a cluster is closed while a request sleeps in it.
		goleak.IgnoreAnyFunction("github.com/twmb/franz-go/pkg/kfake.(*Cluster).beginSleptControl"),
		goleak.IgnoreAnyFunction("github.com/twmb/franz-go/pkg/kfake.(*Cluster).continueSleptControl"),
		goleak.IgnoreTopFunction("github.com/rcrowley/go-metrics.(*meterArbiter).tick")) // one for the process
}

const name = "orders-outbox"

func at(position source.Position) checkpoint.Checkpoint {
	return checkpoint.Checkpoint{Name: name, Position: position, SavedAt: time.Unix(1e9, 5).UTC()}
}

// named returns a checkpoint of another connector.
func named(name string, i int) checkpoint.Checkpoint {
	return checkpoint.Checkpoint{Name: name, Position: source.Position(strconv.Itoa(i)), SavedAt: time.Unix(1e9, 0)}
}

// testContext returns a context whose deadline only ends a hanging test.
func testContext(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), harness.Patience)
	t.Cleanup(cancel)
	return ctx
}

// fixture is a cluster and the name of a topic that does not exist yet.
type fixture struct {
	brokers []string
	topic   string
	client  *kgo.Client
	admin   *kadm.Client
	fake    *kfake.Cluster // nil for the real broker
}

// eachBroker runs a test against the in-process broker and the real one.
func eachBroker(t *testing.T, test func(t *testing.T, p *fixture)) {
	t.Run("fake", func(t *testing.T) { test(t, onFake(t)) })
	t.Run("real", func(t *testing.T) { test(t, onReal(t)) })
}

func onFake(t *testing.T, opts ...kfake.Opt) *fixture {
	t.Helper()
	c, err := kfake.NewCluster(append([]kfake.Opt{kfake.NumBrokers(3), kfake.SleepOutOfOrder()}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	p := &fixture{brokers: c.ListenAddrs(), topic: "checkpoints", fake: c}
	return p.connect(t)
}

func onReal(t *testing.T) *fixture {
	t.Helper()
	p := &fixture{brokers: harness.Brokers(t), topic: harness.Unique("topicstore-")}
	harness.DeleteTopicsLater(t, p.topic)
	return p.connect(t)
}

func (p *fixture) connect(t *testing.T) *fixture {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(p.brokers...), kgo.DefaultProduceTopic(p.topic), kgo.MetadataMinAge(10*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	p.client, p.admin = client, kadm.NewClient(client)
	return p
}

func (p *fixture) config(name string) topic.Config {
	return topic.Config{Conn: kafkaconn.Cluster{Brokers: p.brokers}, Topic: p.topic, Name: name, CreateTopic: true}
}

// open returns a new store, as after a restart.
func (p *fixture) open(t *testing.T, name string) *topic.Store {
	t.Helper()
	return open(t, p.config(name))
}

func open(t *testing.T, cfg topic.Config) *topic.Store {
	t.Helper()
	s := topic.Open(cfg, zaptest.NewLogger(t))
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Errorf("Close: %v", err)
		}
	})
	return s
}

// create creates the topic with the given settings.
func (p *fixture) create(t *testing.T, partitions int32, settings map[string]string) {
	t.Helper()
	all := map[string]*string{}
	for k, v := range settings {
		all[k] = &v
	}
	var err error
	harness.Eventually(t, "any deletion of the topic has finished", func() bool {
		_, err = p.admin.CreateTopic(testContext(t), partitions, 1, all, p.topic)
		return !errors.Is(err, kerr.TopicAlreadyExists)
	})
	if err != nil {
		t.Fatalf("create topic: %v", err)
	}
	harness.Eventually(t, "the broker has created the partitions", func() bool { // later than the metadata appears
		ends, err := p.admin.ListEndOffsets(testContext(t), p.topic)
		return err == nil && len(ends[p.topic]) == int(partitions) && ends.Error() == nil
	})
}

func (p *fixture) delete(t *testing.T) {
	t.Helper()
	gone, err := p.admin.DeleteTopic(testContext(t), p.topic)
	if err == nil {
		err = gone.Err
	}
	if err != nil {
		t.Fatalf("delete topic: %v", err)
	}
	harness.Eventually(t, "the topic is gone", func() bool { return !p.exists(t) })
}

// exists queries a broker directly, because the client caches metadata.
func (p *fixture) exists(t *testing.T) bool {
	t.Helper()
	request := kmsg.NewMetadataRequest()
	request.Topics = append(request.Topics, kmsg.NewMetadataRequestTopic())
	request.Topics[0].Topic = &p.topic
	response, err := p.client.SeedBrokers()[0].Request(testContext(t), &request)
	if err != nil {
		t.Fatal(err)
	}
	return response.(*kmsg.MetadataResponse).Topics[0].ErrorCode == 0
}

// end returns the offset after the last record.
func (p *fixture) end(t *testing.T) int64 {
	t.Helper()
	ends, err := p.admin.ListEndOffsets(testContext(t), p.topic)
	if err == nil {
		err = ends.Error()
	}
	if err != nil {
		t.Fatal(err)
	}
	o, _ := ends.Lookup(p.topic, 0)
	return o.Offset
}

// put appends a record, bypassing the store. A nil value is a tombstone.
func (p *fixture) put(t *testing.T, key string, value []byte) {
	t.Helper()
	if err := p.client.ProduceSync(testContext(t), &kgo.Record{Key: []byte(key), Value: value}).FirstErr(); err != nil {
		t.Fatal(err)
	}
}

// foreign appends n records of other connectors.
func (p *fixture) foreign(t *testing.T, n int) {
	t.Helper()
	value := make([]byte, 200)
	records := make([]*kgo.Record, n)
	for i := range records {
		records[i] = &kgo.Record{Key: []byte{'o', '-', byte('a' + i%20), '/', 'p', 'l', 'a', 'c', 'e'}, Value: value}
	}
	if err := p.client.ProduceSync(testContext(t), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
}

func save(t *testing.T, s checkpoint.Store, c checkpoint.Checkpoint) {
	t.Helper()
	if err := s.Save(testContext(t), c); err != nil {
		t.Fatalf("Save: %v", err)
	}
}

func expect(t *testing.T, s checkpoint.Store, want checkpoint.Checkpoint) {
	t.Helper()
	if got, err := s.Load(testContext(t)); err != nil || !got.Equal(want) {
		t.Fatalf("Load returned %+v, %v; want %+v", got, err, want)
	}
}

func expectNone(t *testing.T, s checkpoint.Store) {
	t.Helper()
	if c, err := s.Load(testContext(t)); !errors.Is(err, checkpoint.ErrNone) {
		t.Fatalf("Load returned %+v, %v; want ErrNone", c, err)
	}
}

// expectFault requires a fault whose finding or fix contains each of the strings.
func expectFault(t *testing.T, err error, code string, exit int, contains ...string) {
	t.Helper()
	f := fault.As(err)
	if f == nil || f.Code != code || f.Exit != exit || f.Fix.String() == "" {
		t.Fatalf("got %v, want a fault %s with exit %d", err, code, exit)
	}
	for _, part := range contains {
		if !strings.Contains(f.Summary(), part) && !strings.Contains(f.Fix.String(), part) {
			t.Errorf("%q, fix %q: want it to contain %q", f.Summary(), f.Fix, part)
		}
	}
}

// expectRetriable requires an error that the engine retries.
func expectRetriable(t *testing.T, err error) {
	t.Helper()
	if err == nil || fault.As(err) != nil || errors.Is(err, checkpoint.ErrNone) {
		t.Fatalf("got %v, want a plain error", err)
	}
}

// set changes a setting of the topic.
func (p *fixture) set(t *testing.T, key, value string) {
	t.Helper()
	responses, err := p.admin.AlterTopicConfigs(testContext(t), []kadm.AlterConfig{{Op: kadm.SetConfig, Name: key, Value: &value}}, p.topic)
	if err == nil {
		_, err = responses.On(p.topic, func(r *kadm.AlterConfigsResponse) error { return r.Err })
	}
	if err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, "the setting is applied", func() bool { return p.settings(t)[key] == value })
}

func (p *fixture) settings(t *testing.T) map[string]string {
	t.Helper()
	all, err := p.admin.DescribeTopicConfigs(testContext(t), p.topic)
	if err == nil {
		err = all[0].Err
	}
	if err != nil {
		t.Fatal(err)
	}
	settings := map[string]string{}
	for _, c := range all[0].Configs {
		settings[c.Key] = c.MaybeValue()
	}
	return settings
}
