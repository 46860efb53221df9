package kafkasink

import (
	"context"
	"errors"
	"fmt"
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
	"github.com/twmb/franz-go/pkg/kversion"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/test/support/harness"
)

// fixture is a cluster with an event topic and a checkpoint topic.
type fixture struct {
	t                   *testing.T
	brokers             []string
	events, checkpoints string
	id                  string
}

func onKafka(t *testing.T) *fixture {
	l := &fixture{t: t, brokers: harness.Brokers(t), events: harness.Unique("once-"), checkpoints: harness.Unique("checkpoints-"), id: harness.Unique("id-")}
	harness.CreateTopics(t, 6, l.events)
	harness.CreateTopics(t, 1, l.checkpoints)
	l.awaitCoordinator()
	return l
}

// awaitCoordinator waits until a coordinator serves the transactional ID. A new cluster creates and loads topic
// __transaction_state only at the first lookup. On a busy machine that can outlast the transaction timeout, after
// which Open gives up and leaves the retry to the engine.
func (l *fixture) awaitCoordinator() {
	l.t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(l.brokers...))
	if err != nil {
		l.t.Fatal(err)
	}
	defer client.Close()
	harness.Eventually(l.t, "the transaction coordinator is ready", func() bool {
		// The ID is unused, so this changes nothing. Only a coordinator that has loaded its state can tell that.
		abort := kmsg.EndTxnRequest{TransactionalID: l.id}
		response, err := abort.RequestWith(l.t.Context(), client)
		return err == nil && response.ErrorCode == kerr.InvalidProducerIDMapping.Code
	})
}

func onFake(t *testing.T) (*fixture, *kfake.Cluster) {
	c := fake(t, kfake.SeedTopics(1, "checkpoints"))
	return &fixture{t: t, brokers: c.ListenAddrs(), events: topic, checkpoints: "checkpoints", id: "id"}, c
}

func (l *fixture) open(timeout time.Duration) *kafka.Sink {
	l.t.Helper()
	return open(l.t, kafka.Config{Brokers: l.brokers, TransactionalID: l.id, TransactionTimeout: timeout}, zap.NewNop())
}

func (l *fixture) commit(s *kafka.Sink, checkpoint string) error {
	return s.Commit(testContext(l.t), func() []sink.Message {
		return []sink.Message{{Topic: l.checkpoints, Key: []byte("name"), Value: []byte(checkpoint)}}
	})
}

// visible counts the values that a read_committed consumer sees. It does not wait for open transactions.
func (l *fixture) visible(topic string) map[string]int {
	l.t.Helper()
	ctx := testContext(l.t)
	client, err := kgo.NewClient(kgo.SeedBrokers(l.brokers...), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords(),
		kgo.FetchMaxWait(100*time.Millisecond))
	if err != nil {
		l.t.Fatal(err)
	}
	defer client.Close()
	ends, err := kadm.NewClient(client).ListCommittedOffsets(ctx, topic)
	if err != nil {
		l.t.Fatal(err)
	}
	from, left := map[int32]kgo.Offset{}, map[int32]int64{}
	ends.Each(func(o kadm.ListedOffset) {
		if o.Offset > 0 {
			from[o.Partition], left[o.Partition] = kgo.NewOffset().AtStart(), o.Offset
		}
	})
	client.AddConsumePartitions(map[string]map[int32]kgo.Offset{topic: from})
	seen := map[string]int{}
	for len(left) > 0 {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			l.t.Fatal(err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			if !r.Attrs.IsControl() {
				seen[string(r.Value)]++
			}
			if r.Offset >= left[r.Partition]-1 {
				delete(left, r.Partition)
			}
		})
	}
	return seen
}

// wantVisible checks that consumers see the events 0 to n once each, and the checkpoint.
func (l *fixture) wantVisible(n int, checkpoint string) {
	l.t.Helper()
	// A commit becomes visible shortly after it returns.
	harness.Eventually(l.t, "committed records are visible", func() bool {
		return len(l.visible(l.events)) >= n && (checkpoint == "" || l.visible(l.checkpoints)[checkpoint] > 0)
	})
	seen := l.visible(l.events)
	for i := range n {
		if times := seen[fmt.Sprintf("%08d", i)]; times != 1 {
			l.t.Errorf("event %d is visible %d times", i, times)
		}
	}
	if len(seen) != n {
		l.t.Errorf("%d events are visible, want %d", len(seen), n)
	}
	if checkpoints := l.visible(l.checkpoints); checkpoint != "" && checkpoints[checkpoint] != 1 || checkpoint == "" && len(checkpoints) != 0 {
		l.t.Errorf("checkpoints %v are visible, want %q", checkpoints, checkpoint)
	}
}

// eachBroker runs a test against the in-process broker and the real one.
func eachBroker(t *testing.T, test func(t *testing.T, l *fixture)) {
	t.Run("in process", func(t *testing.T) {
		l, _ := onFake(t)
		test(t, l)
	})
	t.Run("real", func(t *testing.T) { test(t, onKafka(t)) })
}

func TestCommitsEventsAndCheckpointAtomically(t *testing.T) {
	t.Parallel()
	eachBroker(t, func(t *testing.T, l *fixture) {
		s := l.open(0)
		a := newResults()
		a.publish(t.Context(), s, numbered(l.events, 0, 100))
		a.wantDelivered(t)
		l.wantVisible(0, "")
		for i := range 5 {
			a.publish(t.Context(), s, numbered(l.events, 100+i*100, 100))
			checkpoint := fmt.Sprintf("checkpoint %d", i)
			if err := l.commit(s, checkpoint); err != nil {
				t.Fatal(err)
			}
			l.wantVisible(200+i*100, checkpoint)
		}
		if err := l.commit(s, "nothing new"); err != nil {
			t.Fatal(err)
		}
		l.wantVisible(600, "nothing new")
	})
}

// A new sink with the same ID aborts the open transaction and fences the old sink.
func TestNewSinkFencesTheOldOne(t *testing.T) {
	t.Parallel()
	eachBroker(t, func(t *testing.T, l *fixture) {
		old := l.open(0)
		a := newResults()
		a.publish(t.Context(), old, numbered(l.events, 0, 100))
		if err := l.commit(old, "first"); err != nil {
			t.Fatal(err)
		}
		a.publish(t.Context(), old, numbered(l.events, 900, 50)) // left open
		a.wantDelivered(t)

		s := l.open(0)
		b := newResults()
		b.publish(t.Context(), s, numbered(l.events, 100, 100))
		if err := l.commit(s, "second"); err != nil {
			t.Fatal(err)
		}
		if err := l.commit(old, "zombie"); err == nil {
			t.Error("the old sink committed")
		}
		a.publish(t.Context(), old, numbered(l.events, 950, 10))
		if got := a.all(t); got[len(got)-1] == nil {
			t.Error("the old sink published")
		}
		if err := l.commit(s, "third"); err != nil {
			t.Fatal(err)
		}
		l.wantVisible(200, "third")
	})
}

// The brokers abort a transaction that times out. The next sink works normally.
func TestTransactionTimesOut(t *testing.T) {
	t.Parallel()
	l := onKafka(t)
	var s *kafka.Sink
	// On a busy machine the transaction can time out too early, while its events are still being sent.
	harness.Eventually(t, "a transaction with all events", func() bool {
		s = l.open(time.Second)
		a := newResults()
		a.publish(t.Context(), s, numbered(l.events, 500, 100))
		err := errors.Join(a.all(t)...)
		if err != nil {
			t.Log(err)
		}
		return err == nil
	})
	harness.Eventually(t, "the end of the transaction", func() bool { // Kafka 2.8 cannot describe it
		extents, _, err := kafkaconn.Cluster{Brokers: l.brokers}.Extents(t.Context(), []string{l.events}, time.Time{})
		return err == nil && !slices.ContainsFunc(extents, func(e kafkaconn.Extent) bool { return e.Stable < e.End })
	})
	if err := l.commit(s, "too late"); err == nil {
		t.Fatal("Commit succeeded")
	}
	s = l.open(0)
	newResults().publish(t.Context(), s, numbered(l.events, 0, 100))
	if err := l.commit(s, "second try"); err != nil {
		t.Fatal(err)
	}
	l.wantVisible(100, "second try")
}

// transaction returns the coordinator's state for the transactional ID.
func (l *fixture) transaction() kadm.DescribedTransaction {
	client, err := kgo.NewClient(kgo.SeedBrokers(l.brokers...))
	if err != nil {
		l.t.Fatal(err)
	}
	defer client.Close()
	all, err := kadm.NewClient(client).DescribeTransactions(testContext(l.t), l.id)
	if err != nil {
		l.t.Fatal(err)
	}
	return all[l.id]
}

// The response is lost, both when the commit was applied and when it was not.
func TestRetriesCommitAfterLostResponse(t *testing.T) {
	t.Parallel()
	for _, applied := range []bool{false, true} {
		t.Run(fmt.Sprintf("applied %t", applied), func(t *testing.T) {
			l, c := onFake(t)
			s := l.open(0)
			a := newResults()
			a.publish(t.Context(), s, numbered(l.events, 0, 100))
			a.wantDelivered(t)
			var seen atomic.Bool
			c.ControlKey(int16(kmsg.EndTxn), func(r kmsg.Request) (kmsg.Response, error, bool) {
				if seen.Swap(true) {
					return nil, nil, false
				}
				if applied {
					direct, err := kgo.NewClient(kgo.SeedBrokers(l.brokers...), kgo.MaxVersions(kversion.V3_0_0())) // later versions would fence the sink
					if err != nil {
						t.Error(err)
						return nil, err, true
					}
					c.SleepControl(func() { // lets the cluster serve another request meanwhile
						if _, err := r.(*kmsg.EndTxnRequest).RequestWith(context.Background(), direct); err != nil {
							t.Error(err)
						}
						direct.Close()
					})
				}
				return nil, errors.New("drop"), true
			})
			if err := l.commit(s, "in doubt"); err != nil {
				t.Fatal(err)
			}
			l.wantVisible(100, "in doubt")
			a.publish(t.Context(), s, numbered(l.events, 100, 100))
			if err := l.commit(s, "known"); err != nil {
				t.Fatal(err)
			}
			l.wantVisible(200, "known")
		})
	}
}

// A coordinator skips the marker in partitions that have no leader. If any leader changed,
// the sink has the markers written again before it sends anything else.
func TestRewritesMarkersWhenLeadersMoveDuringCommit(t *testing.T) {
	t.Parallel()
	l, c := onFake(t)
	s, a := l.open(0), newResults()
	a.publish(t.Context(), s, numbered(l.events, 0, 100))
	if err := l.commit(s, "one"); err != nil {
		t.Fatal(err)
	}
	var added, ends []int
	c.ControlKey(int16(kmsg.AddPartitionsToTxn), func(r kmsg.Request) (kmsg.Response, error, bool) {
		n := 0
		for _, topic := range r.(*kmsg.AddPartitionsToTxnRequest).Topics {
			n += len(topic.Partitions)
		}
		added = append(added, n)
		return nil, nil, false
	})
	c.ControlKey(int16(kmsg.EndTxn), func(kmsg.Request) (kmsg.Response, error, bool) {
		if ends = append(ends, len(added)); len(ends) == 2 { // the second EndTxn, which waits for the markers
			c.SleepControl(func() {
				for p := range int32(12) {
					if err := c.MoveTopicPartition(l.events, p, 0); err != nil {
						t.Error(err)
					}
				}
			})
		}
		return nil, nil, false
	})
	a.publish(t.Context(), s, numbered(l.events, 100, 100))
	if err := l.commit(s, "two"); err != nil {
		t.Fatal(err)
	}
	l.wantVisible(200, "two")
	a.publish(t.Context(), s, numbered(l.events, 200, 1))
	if err := l.commit(s, "three"); err != nil {
		t.Fatal(err)
	}
	l.wantVisible(201, "three")
	if want := []int{12, 1, 12 + 1, 1, 1}; !slices.Equal(added, want) {
		t.Errorf("partitions per AddPartitionsToTxn = %v, want %v (the third is the repair)", added, want)
	}
	if want := []int{2, 2, 3, 3, 5, 5}; !slices.Equal(ends, want) {
		t.Errorf("AddPartitionsToTxn requests before each EndTxn = %v, want %v", ends, want)
	}
}

// A new sink rewrites markers that may be missing, with the coordinator's outcome. If the outcome is
// unknown it aborts, because events that consumers cannot see are published again.
func TestTakeoverRepairsLastTransaction(t *testing.T) {
	t.Parallel()
	const header = `{"events":{"0":0,"1":0,"5":0}}`
	for _, c := range []struct {
		name   string
		state  string // of the last transaction; empty: there was none; "-": unknown
		odd    bool   // an odd timeout, which marks a repair
		open   bool   // the checkpoint's transaction is open
		header string
		moved  int32 // a partition whose leader has changed
		joined []int
		ends   []bool
	}{
		{name: "first start", moved: -1},
		{name: "state unknown", state: "-", header: header, moved: 5, joined: []int{3}, ends: []bool{true, true}},
		{name: "state unknown, checkpoint open", state: "-", open: true, header: header, moved: 5, joined: []int{4}, ends: []bool{false, false}},
		{name: "committed", state: "CompleteCommit", header: header, moved: -1},
		{name: "committed, leader changed", state: "CompleteCommit", header: header, moved: 5, joined: []int{3}, ends: []bool{true, true}},
		{name: "committed, unrelated leader changed", state: "CompleteCommit", header: header, moved: 2},
		{name: "checkpoint open, no header", state: "CompleteCommit", open: true, moved: -1, joined: []int{1}, ends: []bool{true, true}},
		{name: "committed, checkpoint open", state: "CompleteCommit", open: true, header: header, moved: -1, joined: []int{4}, ends: []bool{true, true}},
		{name: "empty, checkpoint open", state: "Empty", open: true, header: header, moved: -1, joined: []int{4}, ends: []bool{false, false}},
		{name: "aborted, leader changed", state: "CompleteAbort", header: header, moved: 5, joined: []int{3}, ends: []bool{false, false}},
		{name: "repair not started", state: "Empty", odd: true, header: header, moved: 5, joined: []int{3}, ends: []bool{true, true}},
		{name: "repair in progress", state: "Ongoing", odd: true, header: header, moved: 5, joined: []int{3}, ends: []bool{true, true, true}},
		{name: "repair complete", state: "CompleteCommit", odd: true, header: header, moved: -1},
	} {
		t.Run(c.name, func(t *testing.T) {
			cluster := fake(t, kfake.SeedTopics(1, "checkpoints"), kfake.SeedTopics(6, "events"))
			l := &fixture{t: t, brokers: cluster.ListenAddrs(), events: "events", checkpoints: "checkpoints", id: "id"}
			if c.state != "" {
				if err := l.commit(l.open(0), "one"); err != nil {
					t.Fatal(err)
				}
				last := l.transaction()
				if last.State = strings.Trim(c.state, "-"); c.odd {
					last.TimeoutMillis = 14_999
				}
				cluster.ControlKey(int16(kmsg.DescribeTransactions), describeAs(last))
			}
			if c.moved >= 0 {
				if err := cluster.MoveTopicPartition("events", c.moved, 0); err != nil {
					t.Fatal(err)
				}
			}
			var added []int
			var ends []bool
			cluster.ControlKey(int16(kmsg.AddPartitionsToTxn), func(r kmsg.Request) (kmsg.Response, error, bool) {
				n := 0
				for _, topic := range r.(*kmsg.AddPartitionsToTxnRequest).Topics {
					n += len(topic.Partitions)
				}
				added = append(added, n)
				return nil, nil, false
			})
			cluster.ControlKey(int16(kmsg.EndTxn), func(r kmsg.Request) (kmsg.Response, error, bool) {
				ends = append(ends, r.(*kmsg.EndTxnRequest).Commit)
				return nil, nil, false
			})
			checkpoints := fakeCheckpoints{open: c.open}
			if c.header != "" {
				checkpoints.header = []byte(c.header)
			}
			cfg := kafka.Config{Brokers: l.brokers, TransactionalID: l.id, CheckpointTopic: "checkpoints", Checkpoints: checkpoints}
			s := open(t, cfg, zap.NewNop())
			if !slices.Equal(added, c.joined) || !slices.Equal(ends, c.ends) {
				t.Errorf("added %v partitions, ended %v; want %v, %v", added, ends, c.joined, c.ends)
			}
			a := newResults()
			a.publish(t.Context(), s, numbered("events", 0, 10))
			if err := l.commit(s, "two"); err != nil {
				t.Fatal(err)
			}
			l.wantVisible(10, "two")
		})
	}
}

type fakeCheckpoints struct {
	header []byte
	open   bool
}

func (f fakeCheckpoints) Header(context.Context, string) ([]byte, bool, error) {
	return f.header, f.open, nil
}

// describeAs responds to DescribeTransactions with last. The in-process broker keeps less state than a real one.
func describeAs(last kadm.DescribedTransaction) func(kmsg.Request) (kmsg.Response, error, bool) {
	return func(r kmsg.Request) (kmsg.Response, error, bool) {
		response := r.ResponseKind().(*kmsg.DescribeTransactionsResponse)
		response.TransactionStates = []kmsg.DescribeTransactionsResponseTransactionState{{
			TransactionalID: last.TxnID, State: last.State, ProducerID: last.ProducerID, ProducerEpoch: last.ProducerEpoch, TimeoutMillis: last.TimeoutMillis,
		}}
		return response, nil, true
	}
}

func TestRetriesTransientCoordinatorErrors(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		key kmsg.Key
		err *kerr.Error
	}{
		{kmsg.InitProducerID, kerr.ConcurrentTransactions},
		{kmsg.InitProducerID, kerr.CoordinatorLoadInProgress},
		{kmsg.InitProducerID, kerr.NotCoordinator},
		{kmsg.AddPartitionsToTxn, kerr.ConcurrentTransactions},
		{kmsg.AddPartitionsToTxn, kerr.CoordinatorNotAvailable},
		{kmsg.AddPartitionsToTxn, kerr.NotCoordinator},
		{kmsg.EndTxn, kerr.CoordinatorLoadInProgress},
		{kmsg.EndTxn, kerr.NotCoordinator},
		{kmsg.FindCoordinator, kerr.CoordinatorNotAvailable},
		{kmsg.Produce, kerr.NotLeaderForPartition},
		{kmsg.Produce, kerr.RequestTimedOut},
	} {
		t.Run(c.key.Name()+" "+c.err.Message, func(t *testing.T) {
			l, cluster := onFake(t)
			cluster.Fault(kfake.Fault{Keys: []kmsg.Key{c.key}, Err: c.err, Count: 2})
			s := l.open(0)
			a := newResults()
			for i := range 3 {
				a.publish(t.Context(), s, numbered(l.events, i*100, 100))
				if err := l.commit(s, fmt.Sprint("checkpoint ", i)); err != nil {
					t.Fatal(err)
				}
			}
			l.wantVisible(300, "checkpoint 2")
		})
	}
}

// The sink fails with a retriable error, and the next one publishes the whole transaction again.
func TestProducerStateErrorsFailTransaction(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		key kmsg.Key
		err *kerr.Error
	}{
		{kmsg.Produce, kerr.OutOfOrderSequenceNumber},
		{kmsg.Produce, kerr.UnknownProducerID},
		{kmsg.Produce, kerr.InvalidProducerEpoch},
		{kmsg.Produce, kerr.ProducerFenced},
		{kmsg.Produce, kerr.InvalidTxnState},
		{kmsg.Produce, kerr.TransactionAbortable},
		{kmsg.AddPartitionsToTxn, kerr.ProducerFenced},
		{kmsg.AddPartitionsToTxn, kerr.InvalidProducerEpoch},
		{kmsg.EndTxn, kerr.InvalidTxnState},
		{kmsg.EndTxn, kerr.ProducerFenced},
	} {
		t.Run(c.key.Name()+" "+c.err.Message, func(t *testing.T) {
			l, cluster := onFake(t)
			s := l.open(0)
			cluster.Fault(kfake.Fault{Keys: []kmsg.Key{c.key}, Err: c.err, Count: 1})
			a := newResults()
			a.publish(t.Context(), s, numbered(l.events, 500, 100))
			err := l.commit(s, "failed")
			if err == nil {
				t.Fatal("Commit succeeded")
			}
			if fault.As(err) != nil {
				t.Fatalf("got %v, want a retriable error", err)
			}
			s = l.open(0)
			a.publish(t.Context(), s, numbered(l.events, 0, 100))
			if err := l.commit(s, "retried"); err != nil {
				t.Fatal(err)
			}
			l.wantVisible(100, "retried")
		})
	}
}

// A batch in doubt that is older than the brokers' producer state could be in the log twice.
func TestOldEventsInDoubtFailTransaction(t *testing.T) {
	t.Parallel()
	l, cluster := onFake(t)
	cluster.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) { return nil, errors.New("drop"), true })
	s := l.open(0)
	a := newResults()
	old := numbered(l.events, 0, 10)
	for i := range old {
		old[i].Timestamp = time.Now().Add(-25 * time.Hour)
	}
	a.publish(t.Context(), s, old)
	if err := l.commit(s, "failed"); err == nil {
		t.Fatal("Commit succeeded")
	}
	s = l.open(0)
	a.publish(t.Context(), s, old)
	if err := l.commit(s, "retried"); err != nil {
		t.Fatal(err)
	}
	l.wantVisible(10, "retried")
}

func TestTransactionMisconfigurationIsAFault(t *testing.T) {
	t.Parallel()
	l, cluster := onFake(t)
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.InitProducerID}, Err: kerr.TransactionalIDAuthorizationFailed, Count: -1})
	_, err := kafka.Open(testContext(t), kafka.Config{Brokers: l.brokers, TransactionalID: l.id}, zap.NewNop())
	if f := fault.As(err); f == nil || f.Exit != fault.ExitConfig {
		t.Errorf("without the ACL: %v", err)
	}
	real := onKafka(t)
	_, err = kafka.Open(testContext(t), kafka.Config{Brokers: real.brokers, TransactionalID: real.id, TransactionTimeout: 24 * time.Hour}, zap.NewNop())
	if f := fault.As(err); f == nil || f.Exit != fault.ExitConfig {
		t.Errorf("with a timeout above the brokers' limit: %v", err)
	}
}

func TestCheckReportsTransactionalID(t *testing.T) {
	t.Parallel()
	l, cluster := onFake(t)
	status := func(cfg kafka.Config) (found string, s preflight.Status) {
		for _, r := range kafka.Check(testContext(t), cfg) {
			if r.ID == "kafka.transactional_id" {
				return r.Found, r.Status
			}
		}
		return "", ""
	}
	with := kafka.Config{Brokers: l.brokers, TransactionalID: l.id}
	// A cluster has no coordinator at its first lookup.
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.FindCoordinator}, Err: kerr.CoordinatorNotAvailable, Count: 1})
	if found, s := status(with); s != preflight.StatusOK || !strings.Contains(found, l.id) {
		t.Errorf("%s %s", s, found)
	}
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.FindCoordinator}, Err: kerr.TransactionalIDAuthorizationFailed, Count: 1})
	if found, s := status(with); s != preflight.StatusFail {
		t.Errorf("%s %s", s, found)
	}
	if found, _ := status(kafka.Config{Brokers: l.brokers}); found != "" {
		t.Errorf("checked without transactions: %s", found)
	}
}

// I9: nothing is sent while the guard forbids it, however often leaders move. Publishing
// resumes in order when the guard, or its replacement, allows it.
func TestGuardedSinkWaits(t *testing.T) {
	t.Parallel()
	cluster := fake(t)
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop())
	allowed := make(chan struct{})
	s.Guard(func() bool {
		select {
		case <-allowed:
			return true
		default:
			return false
		}
	})
	cluster.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		select {
		case <-allowed:
		default:
			t.Error("a request was sent while the guard forbade it")
		}
		return nil, nil, false
	})
	a := newResults()
	for i := range 10 {
		a.publish(t.Context(), s, numbered(topic, i*100, 100))
		cluster.ShufflePartitionLeaders()
	}
	harness.Never(t, "a record is stored", func() bool { return len(read(t, cluster.ListenAddrs(), topic)) > 0 })
	close(allowed)
	a.wantDelivered(t)
	wantExact(t, read(t, cluster.ListenAddrs(), topic), 1000, 12)

	s.Guard(func() bool { return false })
	a.publish(t.Context(), s, numbered(topic, 1000, 100))
	s.Guard(func() bool { return true })
	a.wantDelivered(t)
}

func TestGuardedSinkRetriesNothing(t *testing.T) {
	t.Parallel()
	cluster := fake(t, kfake.NumBrokers(1))
	guard := make(chan struct{})
	requests := make(chan struct{}, 100)
	cluster.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		requests <- struct{}{}
		return nil, errors.New("drop"), true
	})
	s := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop())
	s.Guard(func() bool {
		select {
		case <-guard:
			return false
		default:
			return true
		}
	})
	newResults().publish(t.Context(), s, numbered(topic, 0, 1))
	<-requests
	<-requests // a retry
	close(guard)
	for len(requests) > 0 { // requests already in flight
		<-requests
	}
	harness.Never(t, "another retry", func() bool { return len(requests) > 1 })
}

// This also holds in the middle of a transaction.
func TestRejectedTryLeavesSinkUnchanged(t *testing.T) {
	t.Parallel()
	for _, transactional := range []bool{false, true} {
		t.Run(fmt.Sprintf("exactly once %t", transactional), func(t *testing.T) {
			t.Parallel()
			l := onKafka(t)
			cfg := kafka.Config{Brokers: l.brokers, Compression: "none"}
			if transactional {
				cfg.TransactionalID, cfg.TransactionTimeout = l.id, 10*time.Second
			}
			harness.SetTopicConfig(t, l.events, "max.message.bytes", "2000")
			s := open(t, cfg, zap.NewNop())
			for round := range 3 {
				a := newResults()
				a.publish(t.Context(), s, numbered(l.events, 10*round, 10))
				if err := errors.Join(a.all(t)...); err != nil {
					t.Fatal(err)
				}
				for _, size := range []int{5000, 100, 5000} {
					m := numbered(l.events, 1000*size+round, 1)
					m[0].Key, m[0].Value = []byte("large"), append(m[0].Value, make([]byte, size)...)
					response := make(chan error, 1)
					s.Try(t.Context(), m, func(err error) { response <- err })
					var refusal *sink.Refusal
					if err := <-response; (err != nil) != (size > 2000) || err != nil && (!errors.As(err, &refusal) || !refusal.GoesOn || refusal.Reason != kafka.ReasonTooLarge) {
						t.Fatalf("%d bytes: %v", size, err)
					}
				}
				if transactional {
					if err := l.commit(s, fmt.Sprint(round)); err != nil {
						t.Fatal(err)
					}
				}
			}
			harness.Eventually(t, "every accepted record is visible once", func() bool {
				total := 0
				for _, n := range l.visible(l.events) {
					total += n
				}
				return total == 33
			})
		})
	}
}

// A marker can take the offset of a lost event. So a takeover has none written to an event topic until the losses are
// stored, for which the checkpoint may need its own marker first.
func TestTakeoverNotesLossesBeforeItsMarkers(t *testing.T) {
	t.Parallel()
	errUnsaved := errors.New("the note was not saved")
	for _, c := range []struct {
		name, state string
		moved       bool
		results     []error // of the calls of NoteLosses
		want        string
	}{
		{name: "healthy", state: "CompleteCommit", want: "init"},
		{name: "committed", state: "CompleteCommit", moved: true, results: []error{nil}, want: "init note add:events"},
		{name: "unsaved", state: "CompleteCommit", moved: true, results: []error{errUnsaved}, want: "init note"},
		{name: "open", state: "Ongoing", moved: true, results: []error{nil, nil}, want: "note init note add:events"},
		{name: "open and unsaved", state: "Ongoing", moved: true, results: []error{errUnsaved}, want: "note"},
		{
			name: "checkpoint hidden", state: "CompleteCommit", moved: true, results: []error{kafka.ErrCheckpointOpen, nil},
			want: "init note add:checkpoints init note add:events",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			l, cluster := onFake(t)
			if err := l.commit(l.open(0), "one"); err != nil {
				t.Fatal(err)
			}
			last := l.transaction()
			last.State = c.state
			cluster.ControlKey(int16(kmsg.DescribeTransactions), describeAs(last))
			if c.moved {
				if err := cluster.MoveTopicPartition(l.events, 0, 0); err != nil {
					t.Fatal(err)
				}
			}
			steps := make(chan string, 20)
			cluster.Control(func(r kmsg.Request) (kmsg.Response, error, bool) {
				switch r := r.(type) {
				case *kmsg.InitProducerIDRequest:
					steps <- "init"
				case *kmsg.AddPartitionsToTxnRequest:
					for _, added := range r.Topics {
						steps <- "add:" + strings.Replace(added.Topic, l.events, "events", 1)
					}
				}
				return nil, nil, false
			})

			var result error
			s, err := kafka.Open(testContext(t), kafka.Config{
				Brokers: l.brokers, TransactionalID: l.id, CheckpointTopic: l.checkpoints,
				Checkpoints: fakeCheckpoints{header: fmt.Appendf(nil, `{%q:{"0":0}}`, l.events)},
				NoteLosses: func(context.Context, map[string][]int32) error {
					steps <- "note"
					result, c.results = c.results[0], c.results[1:]
					return result
				},
			}, zap.NewNop())
			if err == nil {
				_ = s.Close(t.Context())
			}
			if !errors.Is(err, result) {
				t.Errorf("Open returned %v, want %v", err, result)
			}
			var got []string
			for len(steps) > 0 {
				got = append(got, <-steps)
			}
			// The last "init" only restores the timeout after the repair of a commit.
			if got := strings.Replace(strings.Join(got, " "), "events init", "events", 1); got != c.want {
				t.Errorf("the steps are %q, want %q", got, c.want)
			}
		})
	}
}

// fixedEnds gives every partition of a topic the same end.
type fixedEnds map[string]int64

func (e fixedEnds) End(topic string, _ int32) int64   { return e[topic] }
func (e fixedEnds) Acknowledged(sink.Acknowledgement) {}

// The leader changes during a commit. The event is at offset 0 and its marker at 1, so an end of 3 imitates a loss.
func TestCommitLeavesTheRepairOfAShortPartitionToATakeover(t *testing.T) {
	t.Parallel()
	for end, isShort := range map[int64]bool{1: false, 3: true} {
		l, cluster := onFake(t)
		s := l.open(0)
		s.ReportOffsets(fixedEnds{l.events: end})
		var ends atomic.Int32
		cluster.ControlKey(int16(kmsg.EndTxn), func(kmsg.Request) (kmsg.Response, error, bool) {
			if ends.Add(1) == 2 { // it waits for the markers
				cluster.SleepControl(func() {
					if err := cluster.MoveTopicPartition(l.events, 0, 0); err != nil {
						t.Error(err)
					}
				})
			}
			return nil, nil, false
		})
		newResults().publish(t.Context(), s, []sink.Message{{Topic: l.events, Pinned: true, Value: []byte("event")}})
		err := l.commit(s, "one")
		if repaired := ends.Load() > 2; (err != nil) != isShort || repaired == isShort {
			t.Errorf("with the end %d, the commit returned %v; repaired: %t", end, err, repaired)
		}
	}
}
