package kafkasink

import (
	"bytes"
	"context"
	"errors"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/test/support/harness"
)

// The sink handles these without reporting an error, and without loss, duplicates or reordering.
func TestRecoversFromTransientFaults(t *testing.T) {
	t.Parallel()
	drop := func(kmsg.Request) (kmsg.Response, error, bool) { return nil, errors.New("drop"), true }
	for _, c := range []struct {
		name string
		do   func(c *kfake.Cluster)
	}{
		{"leaders move", (*kfake.Cluster).ShufflePartitionLeaders},
		{"connections drop", func(c *kfake.Cluster) { c.ControlKey(int16(kmsg.Produce), drop) }},
		{"brokers briefly down", func(c *kfake.Cluster) {
			left := 15
			c.Control(func(r kmsg.Request) (kmsg.Response, error, bool) {
				left--
				c.KeepControl()
				if left < 0 {
					return nil, nil, false
				}
				return drop(r)
			})
		}},
		{"timed out", produceFault(kerr.RequestTimedOut)},
		{"fenced leader epoch", produceFault(kerr.FencedLeaderEpoch)},
		{"storage error", produceFault(kerr.KafkaStorageError)},
		{"topic unknown to the leader", produceFault(kerr.UnknownTopicOrPartition)},
		{"corrupt records", produceFault(kerr.CorruptMessage)},
		{"unknown server error", produceFault(kerr.UnknownServerError)},
		{"unexpected error code", produceFault(kerr.GroupIDNotFound)},
		{"ACL briefly revoked", produceFault(kerr.TopicAuthorizationFailed)},
		{"brief policy violation", produceFault(kerr.PolicyViolation)},
		{"batch too large", func(c *kfake.Cluster) {
			c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.MessageTooLarge, Count: 1})
		}},
		{"producer state expired", produceFault(kerr.UnknownProducerID)},
		{"out-of-order sequence", produceFault(kerr.OutOfOrderSequenceNumber)},
		{"invalid producer epoch", produceFault(kerr.InvalidProducerEpoch)},
		{"too few replicas", func(c *kfake.Cluster) {
			c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.NotEnoughReplicas, Count: 3})
		}},
		{"error after append", func(c *kfake.Cluster) {
			c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.NotEnoughReplicasAfterAppend, Count: 3})
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			const batches, size = 40, 500
			cluster := fake(t)
			s := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop())
			a := newResults()
			for i := range batches {
				if i%10 == 5 {
					c.do(cluster)
				}
				a.publish(t.Context(), s, numbered(topic, i*size, size))
			}
			a.wantDelivered(t)
			if err := s.Close(testContext(t)); err != nil {
				t.Fatal(err)
			}
			wantExact(t, read(t, cluster.ListenAddrs(), topic), batches*size, 12)
		})
	}
}

// produceFault fails three requests with err, without appending their records.
func produceFault(err *kerr.Error) func(*kfake.Cluster) {
	return func(c *kfake.Cluster) { c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: err, Count: 3}) }
}

// A broker that has just started returns no producer ID. Without one, brokers cannot detect duplicates.
func TestWaitsForProducerID(t *testing.T) {
	t.Parallel()
	cluster := fake(t)
	loading := 0
	cluster.ControlKey(int16(kmsg.InitProducerID), func(r kmsg.Request) (kmsg.Response, error, bool) {
		if loading == 3 {
			return nil, nil, false
		}
		loading++
		cluster.KeepControl()
		response := r.ResponseKind().(*kmsg.InitProducerIDResponse)
		response.ErrorCode, response.ProducerID, response.ProducerEpoch = kerr.CoordinatorLoadInProgress.Code, -1, -1
		return response, nil, true
	})
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop())
	a := newResults()
	a.publish(t.Context(), s, numbered(topic, 0, 100))
	a.wantDelivered(t)
	for _, r := range read(t, cluster.ListenAddrs(), topic) {
		if r.producer < 0 {
			t.Fatalf("%s was sent without a producer id", r.Value)
		}
	}
}

// A broker expires a producer by its records' timestamps. An old batch in doubt is resent and counted once.
func TestOldEventsInDoubtAreCounted(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		age  time.Duration
		want int64
	}{{"one hour old", time.Hour, 0}, {"one day old", 25 * time.Hour, 100}} {
		t.Run(c.name, func(t *testing.T) {
			cluster := fake(t, kfake.NumBrokers(1))
			drops := 3
			cluster.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
				drops--
				if drops < 0 {
					return nil, nil, false
				}
				cluster.KeepControl()
				return nil, errors.New("drop"), true
			})
			var counted atomic.Int64
			cfg := kafka.Config{Brokers: cluster.ListenAddrs(), PossibleDuplicates: func(n int) { counted.Add(int64(n)) }}
			s := open(t, cfg, zap.NewNop())
			a := newResults()
			batch := numbered(topic, 0, 100)
			for i := range batch {
				batch[i].Timestamp = time.Now().Add(-c.age)
			}
			a.publish(t.Context(), s, batch)
			a.wantDelivered(t)
			if n := counted.Load(); n != c.want {
				t.Fatalf("%d possible duplicates counted, want %d", n, c.want)
			}
		})
	}
}

func TestPersistentRejectionStopsSink(t *testing.T) {
	t.Parallel()
	const size = 200
	cluster := fake(t)
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs(), RejectAfter: time.Millisecond}, zap.NewNop())
	a := newResults()
	a.publish(t.Context(), s, numbered(topic, 0, size))
	a.wantDelivered(t)

	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.TopicAuthorizationFailed, Count: -1})
	failed := 0
	for i := 1; i < 50 && failed == 0; i++ {
		a.publish(t.Context(), s, numbered(topic, i*size, size))
		for _, err := range a.waitUntil(t, func([][]error) bool { return true }) {
			if err != nil {
				failed = i
			}
		}
	}
	// The failure is now known, so every later batch must fail.
	first := a.waitUntil(t, func(got [][]error) bool {
		return slices.ContainsFunc(got, func(e []error) bool { return len(e) > 0 && e[0] != nil })
	})
	known := len(first)
	for i := range 10 {
		a.publish(t.Context(), s, numbered(topic, (known+i)*size, size))
	}
	if err := s.Close(testContext(t)); err != nil {
		t.Fatal(err)
	}
	got := a.all(t)
	var refusal *sink.Refusal
	for _, err := range got[known:] {
		if !errors.As(err, &refusal) || refusal.Reason != kafka.ReasonNotAuthorized {
			t.Fatalf("a batch published after the failure: done(%v)", err)
		}
	}

	// Every acknowledged batch is stored completely.
	stored := map[string]bool{}
	for _, r := range read(t, cluster.ListenAddrs(), topic) {
		stored[string(r.Value)] = true
	}
	for i, err := range got {
		for _, m := range numbered(topic, i*size, size) {
			if err == nil && !stored[string(m.Value)] {
				t.Fatalf("batch %d was acknowledged but %s is missing", i, m.Value)
			}
		}
	}
}

// A sink that lost the lease must not send queued records while closing. Requests already in flight still count.
func TestClosedSinkSendsNothing(t *testing.T) {
	t.Parallel()
	cluster := fake(t)
	// Delay the response to the first request until the sink has stopped.
	held, sent := make(chan func(), 1), make(chan struct{})
	cluster.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		release := make(chan struct{})
		held <- func() { close(release) }
		close(sent)
		cluster.SleepControl(func() { <-release })
		return nil, nil, false
	})
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop())
	a := newResults()
	inFlight := numbered(topic, 0, 1)
	a.publish(t.Context(), s, inFlight)
	<-sent
	// The partition has a batch in flight, so messages with the same key are queued.
	for range 5 {
		waiting := numbered(topic, 97, 1)
		a.publish(t.Context(), s, waiting)
	}
	closed := make(chan error)
	go func() { closed <- s.Close(testContext(t)) }()
	harness.Eventually(t, "the sink has stopped", func() bool {
		var err error
		s.Publish(t.Context(), nil, func(e error) { err = e })
		return err != nil
	})
	(<-held)()
	if err := <-closed; err != nil {
		t.Fatalf("Close: %v", err)
	}
	got := a.all(t)
	if got[0] != nil {
		t.Fatalf("batch in flight: done(%v)", got[0])
	}
	for _, err := range got[1:] {
		if err == nil {
			t.Fatal("a queued batch was acknowledged")
		}
	}
	if stored := read(t, cluster.ListenAddrs(), topic); len(stored) != 1 {
		t.Fatalf("%d records are stored, want the one that was in flight", len(stored))
	}
}

// With the brokers down nothing is in flight, so Close need not wait. Afterwards no
// goroutine remains that could send the abandoned records.
func TestCloseDoesNotWaitForDeadBrokers(t *testing.T) {
	cluster, err := kfake.NewCluster(reservedPorts(t, 3), kfake.SeedTopics(12, topic))
	if err != nil {
		t.Fatal(err)
	}
	s, err := kafka.Open(testContext(t), kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	a := newResults()
	a.publish(t.Context(), s, numbered(topic, 0, 100))
	a.wantDelivered(t)

	cluster.Close()
	for i := range 5 {
		a.publish(t.Context(), s, numbered(topic, 100+i*100, 100))
	}
	if err := s.Close(testContext(t)); err != nil {
		t.Fatalf("Close: %v", err)
	}
	for i, err := range a.all(t)[1:] {
		if err == nil {
			t.Fatalf("batch %d was acknowledged", i)
		}
	}
	a.all(t)
	harness.Eventually(t, "sarama's goroutines have exited", func() bool {
		stacks := make([]byte, 1<<22)
		return !bytes.Contains(stacks[:runtime.Stack(stacks, true)], []byte("sarama."))
	})
}

// Close waits for a broker that never responds until its context ends, then disconnects.
func TestCloseGivesUpOnSilentBroker(t *testing.T) {
	t.Parallel()
	cluster := fake(t, kfake.NumBrokers(1))
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop())
	arrived, release := make(chan struct{}), make(chan struct{})
	defer close(release)
	cluster.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		close(arrived)
		cluster.SleepControl(func() { <-release })
		return nil, nil, false
	})
	a := newResults()
	a.publish(t.Context(), s, numbered(topic, 0, 1))
	<-arrived
	ctx, cancel := context.WithCancel(t.Context())
	closed := make(chan error)
	go func() { closed <- s.Close(ctx) }()
	select {
	case err := <-closed:
		t.Fatalf("Close returned %v with a request in flight, before its context ended", err)
	default:
	}
	cancel()
	if err := <-closed; !errors.Is(err, context.Canceled) {
		t.Fatalf("Close: %v", err)
	}
	if err := a.all(t)[0]; err == nil {
		t.Fatal("acknowledged without a response")
	}
}

// A broker that enforces a quota asks for a pause. Close must neither wait for its end nor send the retry.
func TestThrottleDelaysRequestsButNotClose(t *testing.T) {
	t.Parallel()
	const pause = 500 * time.Millisecond // far longer than the first retry's delay
	cluster := fake(t, kfake.NumBrokers(1))
	arrivals := make(chan time.Time, 10)
	throttle := pause
	cluster.ControlKey(int16(kmsg.Produce), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		arrivals <- time.Now()
		response := notEnoughReplicas(r.(*kmsg.ProduceRequest))
		response.ThrottleMillis, throttle = int32(throttle.Milliseconds()), time.Hour
		return response, nil, true
	})
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop())
	a := newResults()
	a.publish(t.Context(), s, numbered(topic, 0, 1))
	harness.Eventually(t, "two failed attempts", func() bool {
		oldest, _ := s.Oldest()
		return oldest.Tries >= 2
	})
	if first, second := <-arrivals, <-arrivals; second.Sub(first) < pause {
		t.Errorf("the retry came after %v, before the pause was over", second.Sub(first))
	}
	if err := s.Close(testContext(t)); err != nil {
		t.Fatalf("Close: %v", err)
	}
	if err := a.all(t)[0]; err == nil {
		t.Fatal("the batch was acknowledged")
	}
	if n := len(arrivals); n > 0 {
		t.Fatalf("%d more requests reached the broker, want none", n)
	}
}

// The sink fails instead of waiting silently, so that the next one reports or recreates the topic.
func TestDeletedTopicStopsSink(t *testing.T) {
	t.Parallel()
	cluster := fake(t)
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop())
	a := newResults()
	a.publish(t.Context(), s, numbered(topic, 0, 100))
	a.wantDelivered(t)
	client, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, err := kadm.NewClient(client).DeleteTopics(testContext(t), topic); err != nil {
		t.Fatal(err)
	}
	a.publish(t.Context(), s, numbered(topic, 100, 100))
	if err := a.all(t)[1]; err == nil || !strings.Contains(err.Error(), topic) {
		t.Fatalf("done(%v)", err)
	}
}

// The partitions of a dead broker share one backoff.
func TestBacksOffDialingDeadBroker(t *testing.T) {
	t.Parallel()
	cluster, err := kfake.NewCluster(reservedPorts(t, 1), kfake.SeedTopics(50, topic))
	if err != nil {
		t.Fatal(err)
	}
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop())
	a := newResults()
	a.publish(t.Context(), s, numbered(topic, 0, 500))
	a.wantDelivered(t)
	address := cluster.ListenAddrs()[0]
	cluster.Close()
	l, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	dials := make(chan time.Time, 10000)
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			dials <- time.Now()
			_ = c.Close()
		}
	}()
	a.publish(t.Context(), s, numbered(topic, 500, 500))
	// Delays grow from 50 ms to 1 s, so 15 dials take seconds with a shared
	// backoff, and almost no time with one for each of 50 partitions.
	first := <-dials
	var last time.Time
	for range 14 {
		last = <-dials
	}
	if took := last.Sub(first); took < time.Second {
		t.Errorf("15 dials within %s", took)
	}
}

func TestOpenNeedsOneResponsiveBroker(t *testing.T) {
	t.Parallel()
	cluster := fake(t)
	many := append(slices.Repeat([]string{deadAddress}, 20), cluster.ListenAddrs()...)
	for range 3 { // sarama starts with a random address
		s := open(t, kafka.Config{Brokers: many}, zap.NewNop())
		a := newResults()
		a.publish(t.Context(), s, numbered(topic, 0, 10))
		a.wantDelivered(t)
		if err := s.Close(testContext(t)); err != nil {
			t.Fatal(err)
		}
	}

	_, err := kafka.Open(testContext(t), kafka.Config{Brokers: []string{deadAddress}}, zap.NewNop())
	if err == nil || !strings.Contains(err.Error(), deadAddress) {
		t.Fatalf("Open with no broker: %v", err)
	}

	// A broker that accepts the connection and never responds.
	ctx, cancel := context.WithCancel(t.Context())
	silent := silentAddress(t, cancel)
	if _, err := kafka.Open(ctx, kafka.Config{Brokers: []string{silent}}, zap.NewNop()); err == nil {
		t.Fatal("opened a silent broker")
	}
}
