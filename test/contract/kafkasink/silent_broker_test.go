package kafkasink

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/checkpoint"
	topicstore "github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/test/support/harness"
)

// freezer is a broker's listener. Once frozen, it still accepts connections but answers nothing, like a stopped process.
type freezer struct {
	net.Listener
	frozen   atomic.Bool
	accepted atomic.Int64
	ignored  atomic.Int64 // reads that were discarded
}

func (f *freezer) Accept() (net.Conn, error) {
	c, err := f.Listener.Accept()
	if err != nil {
		return nil, err
	}
	f.accepted.Add(1)
	return frozenConn{c, f}, nil
}

// Close leaves a frozen broker listening when the cluster removes it.
func (f *freezer) Close() error {
	if f.frozen.Load() {
		return nil
	}
	return f.Listener.Close()
}

type frozenConn struct {
	net.Conn
	freezer *freezer
}

func (c frozenConn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		if err != nil || !c.freezer.frozen.Load() {
			return n, err
		}
		c.freezer.ignored.Add(1)
	}
}

// freezable is a cluster of three brokers, with the IDs 0 to 2.
type freezable struct {
	*kfake.Cluster
	t         *testing.T
	brokers   []*freezer
	addresses []string
}

func newFreezable(t *testing.T) *freezable {
	c := &freezable{t: t}
	c.Cluster = fake(t, kfake.SeedTopics(1, "checkpoints"), kfake.ListenFn(func(network, address string) (net.Listener, error) {
		l, err := net.Listen(network, address)
		if err != nil {
			return nil, err
		}
		t.Cleanup(func() { _ = l.Close() })
		c.brokers = append(c.brokers, &freezer{Listener: l})
		return c.brokers[len(c.brokers)-1], nil
	}))
	c.addresses = c.ListenAddrs()
	return c
}

// lead makes a broker the leader of every partition of the events' topic.
func (c *freezable) lead(id int32) {
	for p := range int32(12) {
		if err := c.MoveTopicPartition(topic, p, id); err != nil {
			c.t.Fatal(err)
		}
	}
}

// dropWhenAsked removes a frozen broker from the cluster once a request waits for it.
func (c *freezable) dropWhenAsked(id int32) {
	harness.Eventually(c.t, "a request to the frozen broker", func() bool { return c.brokers[id].ignored.Load() > 0 })
	if err := c.RemoveNode(id); err != nil {
		c.t.Fatal(err)
	}
}

func (c *freezable) connections() (n int64) {
	for _, b := range c.brokers {
		n += b.accepted.Load()
	}
	return n
}

// count counts the requests of one kind from now on.
func (c *freezable) count(key kmsg.Key) *atomic.Int64 {
	var n atomic.Int64
	c.ControlKey(int16(key), func(kmsg.Request) (kmsg.Response, error, bool) {
		n.Add(1)
		return nil, nil, false
	})
	return &n
}

// holdNext delays the next request of one kind until release is called.
func (c *freezable) holdNext(key kmsg.Key) (release func()) {
	released := make(chan struct{})
	var caught atomic.Bool
	c.ControlKey(int16(key), func(kmsg.Request) (kmsg.Response, error, bool) {
		if !caught.Swap(true) {
			c.SleepControl(func() { <-released })
		}
		return nil, nil, false
	})
	release = sync.OnceFunc(func() { close(released) })
	c.t.Cleanup(release)
	return release
}

// wantLoggedError checks that a logged error contains want, and that none is a timeout.
func wantLoggedError(t *testing.T, logs *observer.ObservedLogs, want string) {
	t.Helper()
	var errs []string
	for _, line := range logs.All() {
		if err, ok := line.ContextMap()["error"].(string); ok {
			errs = append(errs, err)
		}
	}
	all := strings.Join(errs, "\n")
	if !strings.Contains(all, want) || strings.Contains(all, "timeout") || strings.Contains(all, "no response within") {
		t.Errorf("want an error with %q and no timeout, got:\n%s", want, all)
	}
}

func TestLeavesFrozenLeaderThatClusterHasDropped(t *testing.T) {
	t.Parallel()
	for name, bootstrap := range map[string]int{"three bootstrap brokers": 3, "it is the only bootstrap broker": 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newFreezable(t)
			c.lead(0)
			core, logs := observer.New(zap.DebugLevel)
			s := open(t, kafka.Config{Brokers: c.addresses[:bootstrap]}, zap.New(core))
			a := newResults()
			a.publish(t.Context(), s, numbered(topic, 0, 100))
			a.wantDelivered(t)

			c.brokers[0].frozen.Store(true)
			a.publish(t.Context(), s, numbered(topic, 100, 100))
			c.dropWhenAsked(0)
			a.wantDelivered(t)
			wantExact(t, read(t, c.ListenAddrs(), topic), 200, 12)
			wantLoggedError(t, logs, "the cluster no longer lists it")
		})
	}
}

func TestCommitsAfterCoordinatorFreezes(t *testing.T) {
	t.Parallel()
	c := newFreezable(t)
	l := &fixture{t: t, brokers: c.addresses, events: topic, checkpoints: "checkpoints", id: "id"}
	coordinator := c.CoordinatorFor(l.id)
	c.lead(coordinator) // so that the producer has an idle connection to it
	core, logs := observer.New(zap.DebugLevel)
	s := open(t, kafka.Config{Brokers: l.brokers, TransactionalID: l.id, TransactionTimeout: harness.Patience}, zap.New(core))
	a := newResults()
	a.publish(t.Context(), s, numbered(topic, 0, 100))
	a.wantDelivered(t)

	c.brokers[coordinator].frozen.Store(true)
	committed := make(chan error, 1)
	go func() { committed <- l.commit(s, "one") }()
	c.dropWhenAsked(coordinator)
	if err := <-committed; err != nil {
		t.Fatal(err)
	}
	before := c.brokers[coordinator].accepted.Load()
	a.publish(t.Context(), s, numbered(topic, 100, 100))
	if err := l.commit(s, "two"); err != nil {
		t.Fatal(err)
	}
	if n := c.brokers[coordinator].accepted.Load() - before; n > 0 {
		t.Errorf("the next transaction connected to the frozen broker %d times", n)
	}
	l.brokers = c.ListenAddrs()
	l.wantVisible(200, "two")
	wantLoggedError(t, logs, "the cluster no longer lists it")
}

// A leader holds a transaction's Produce request while it waits for the coordinator, even after that one has left.
func TestResendsRequestThatOutlastsDepartedBroker(t *testing.T) {
	t.Parallel()
	c := newFreezable(t)
	c.lead(0)
	core, logs := observer.New(zap.DebugLevel)
	s := open(t, kafka.Config{Brokers: c.addresses}, zap.New(core))
	a := newResults()
	a.publish(t.Context(), s, numbered(topic, 0, 1))
	a.wantDelivered(t)

	c.holdNext(kmsg.Produce)
	probes := c.count(kmsg.Metadata)
	a.publish(t.Context(), s, numbered(topic, 97, 1))
	harness.Eventually(t, "two probes", func() bool { return probes.Load() >= 2 })
	if err := c.RemoveNode(2); err != nil {
		t.Fatal(err)
	}
	a.wantDelivered(t)
	wantLoggedError(t, logs, "a broker that has left")
}

func TestCheckpointIsSavedAfterLeaderFreezes(t *testing.T) {
	t.Parallel()
	c := newFreezable(t)
	store := topicstore.Open(topicstore.Config{
		Conn: kafkaconn.Cluster{Brokers: c.addresses}, Topic: "saves", Name: "name", CreateTopic: true,
	}, zap.NewNop())
	defer store.Close()
	save := func() error {
		return store.Save(testContext(t), checkpoint.Checkpoint{Name: "name", SavedAt: time.Now()})
	}
	if err := save(); err != nil {
		t.Fatal(err)
	}

	leader := c.LeaderFor("saves", 0)
	c.brokers[leader].frozen.Store(true)
	saved := make(chan error, 1)
	go func() { saved <- save() }()
	c.dropWhenAsked(leader)
	if err := <-saved; err != nil {
		t.Fatal(err)
	}
}

// The broker is still listed, as it is when only this host is cut off from it.
func TestOpensBesideFrozenBroker(t *testing.T) {
	t.Parallel()
	c := newFreezable(t)
	c.lead(1)
	c.brokers[0].frozen.Store(true)
	const sinks = 6 // sarama chooses a broker at random
	connector := kafkaconn.Security{Shared: kafkaconn.NewShared(c.addresses)}
	for i := range sinks {
		s := open(t, kafka.Config{Brokers: c.addresses, Security: connector}, zap.NewNop())
		a := newResults()
		a.publish(t.Context(), s, numbered(topic, i*10, 10))
		a.wantDelivered(t)
		if err := s.Close(testContext(t)); err != nil {
			t.Fatal(err)
		}
	}
	if n := c.brokers[0].accepted.Load(); n >= sinks {
		t.Errorf("%d sinks connected to the frozen broker %d times, want it to be remembered", sinks, n)
	}
}

func TestMonitorTurnsToAnotherBroker(t *testing.T) {
	t.Parallel()
	c := newFreezable(t)
	m := kafkaconn.Cluster{Brokers: c.addresses}.NewMonitor(t.Context())
	defer m.Close()
	for _, b := range c.brokers[:2] {
		m.Check()
		b.frozen.Store(true)
	}
	m.Check()
	if o := m.Outage(); o != nil {
		t.Errorf("outage although one broker responds: %v", o.Err)
	}
}

// A broker that is slow, or reads nothing because of a quota, keeps its connection for as long as it is listed.
func TestWaitsForSlowBroker(t *testing.T) {
	t.Parallel()
	for _, key := range []kmsg.Key{kmsg.Produce, kmsg.AddPartitionsToTxn, kmsg.EndTxn} {
		for _, host := range []string{"127.0.0.1", "localhost"} { // the brokers do not advertise the second
			t.Run(fmt.Sprint(key.Name(), " ", host), func(t *testing.T) {
				t.Parallel()
				c := newFreezable(t)
				c.lead(0)
				l := &fixture{t: t, brokers: slices.Clone(c.addresses), events: topic, checkpoints: "checkpoints", id: "id"}
				for i := range l.brokers {
					l.brokers[i] = strings.Replace(l.brokers[i], "127.0.0.1", host, 1)
				}
				core, logs := observer.New(zap.DebugLevel)
				s := open(t, kafka.Config{
					Brokers: l.brokers, TransactionalID: l.id, TransactionTimeout: harness.Patience,
					Retried: func(reason string) { t.Errorf("retried: %s", reason) },
				}, zap.New(core))
				a := newResults()
				a.publish(t.Context(), s, numbered(topic, 0, 100))
				if err := l.commit(s, "one"); err != nil {
					t.Fatal(err)
				}

				release := c.holdNext(key)
				probes := c.count(kmsg.Metadata)
				connections := c.connections()
				start := time.Now()
				committed := make(chan error, 1)
				go func() {
					a.publish(t.Context(), s, numbered(topic, 100, 100))
					committed <- l.commit(s, "two")
				}()
				harness.Eventually(t, "three probes", func() bool { return probes.Load() >= 3 })
				if n, took := probes.Load(), time.Since(start); float64(n) > 2*took.Seconds()+1 {
					t.Errorf("%d probes in %v, want at most two a second", n, took)
				}
				if n := c.connections() - connections; n > int64(len(c.brokers)) {
					t.Errorf("%d new connections, want only the probe's", n)
				}
				release()
				if err := <-committed; err != nil {
					t.Fatal(err)
				}
				l.wantVisible(200, "two")
				if retries := logs.FilterMessageSnippet("retrying").All(); len(retries) > 0 {
					t.Errorf("requests to the coordinator were repeated: %v", retries)
				}
			})
		}
	}
}

func TestThrottledBrokerKeepsItsConnection(t *testing.T) {
	t.Parallel()
	c := newFreezable(t)
	c.lead(0)
	s := open(t, kafka.Config{Brokers: c.addresses}, zap.NewNop())
	a := newResults()
	a.publish(t.Context(), s, numbered(topic, 0, 1))
	a.wantDelivered(t)

	var requests atomic.Int64
	c.ControlKey(int16(kmsg.Produce), func(r kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		if requests.Add(1) > 1 {
			return nil, nil, false
		}
		response := notEnoughReplicas(r.(*kmsg.ProduceRequest))
		response.ThrottleMillis = 2000
		return response, nil, true
	})
	probes := c.count(kmsg.Metadata)
	a.publish(t.Context(), s, numbered(topic, 97, 1))
	a.wantDelivered(t)
	if n := requests.Load(); n != 2 {
		t.Errorf("%d Produce requests, want the throttled one and one retry", n)
	}
	if n := probes.Load(); n > 0 {
		t.Errorf("%d probes during a pause, want none", n)
	}
	wantExact(t, read(t, c.addresses, topic), 2, 12)
}
