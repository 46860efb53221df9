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
	"github.com/outboxd/outboxd/test/harness"
)

// ledger is a cluster with a topic of events and one of checkpoints.
type ledger struct {
	t             *testing.T
	brokers       []string
	events, place string
	id            string
}

func onKafka(t *testing.T) *ledger {
	l := &ledger{t: t, brokers: harness.Brokers(t), events: harness.Unique("once-"), place: harness.Unique("place-"), id: harness.Unique("id-")}
	harness.CreateTopics(t, 6, l.events)
	harness.CreateTopics(t, 1, l.place)
	return l
}

func onFake(t *testing.T) (*ledger, *kfake.Cluster) {
	c := fake(t, kfake.SeedTopics(1, "place"))
	return &ledger{t: t, brokers: c.ListenAddrs(), events: topic, place: "place", id: "id"}, c
}

func (l *ledger) open(timeout time.Duration) *kafka.Sink {
	l.t.Helper()
	return open(l.t, kafka.Config{Brokers: l.brokers, TransactionalID: l.id, TransactionTimeout: timeout}, zap.NewNop())
}

func (l *ledger) commit(s *kafka.Sink, place string) error {
	return s.Commit(limited(l.t), func() []sink.Message {
		return []sink.Message{{Topic: l.place, Key: []byte("name"), Value: []byte(place)}}
	})
}

// visible gives what readers of committed records see, as value -> times. It
// does not wait for transactions that are open.
func (l *ledger) visible(topic string) map[string]int {
	l.t.Helper()
	ctx := limited(l.t)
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

// wantVisible checks that readers see numbered events 0 to n once each, and the place.
func (l *ledger) wantVisible(n int, place string) {
	l.t.Helper()
	// A commit is decided when it returns; the brokers show it a moment later.
	harness.Eventually(l.t, "what is committed is visible", func() bool {
		return len(l.visible(l.events)) >= n && (place == "" || l.visible(l.place)[place] > 0)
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
	if places := l.visible(l.place); place != "" && places[place] != 1 || place == "" && len(places) != 0 {
		l.t.Errorf("places %v are visible, want %q", places, place)
	}
}

// each runs a test on both brokers.
func eachBroker(t *testing.T, test func(t *testing.T, l *ledger)) {
	t.Run("in process", func(t *testing.T) {
		l, _ := onFake(t)
		test(t, l)
	})
	t.Run("real", func(t *testing.T) { test(t, onKafka(t)) })
}

func TestCommitShowsEventsAndPlaceTogether(t *testing.T) {
	eachBroker(t, func(t *testing.T, l *ledger) {
		s := l.open(0)
		a := newAnswers()
		a.publish(t.Context(), s, numbered(l.events, 0, 100))
		a.wantDelivered(t)
		l.wantVisible(0, "")
		for i := range 5 {
			a.publish(t.Context(), s, numbered(l.events, 100+i*100, 100))
			place := fmt.Sprintf("place %d", i)
			if err := l.commit(s, place); err != nil {
				t.Fatal(err)
			}
			l.wantVisible(200+i*100, place)
		}
		if err := l.commit(s, "nothing new"); err != nil {
			t.Fatal(err)
		}
		l.wantVisible(600, "nothing new")
	})
}

// Opening a sink of the same id ends what the last one left open, and keeps it from ever sending or committing again.
func TestNewSinkFencesTheOldOne(t *testing.T) {
	eachBroker(t, func(t *testing.T, l *ledger) {
		old := l.open(0)
		a := newAnswers()
		a.publish(t.Context(), old, numbered(l.events, 0, 100))
		if err := l.commit(old, "first"); err != nil {
			t.Fatal(err)
		}
		a.publish(t.Context(), old, numbered(l.events, 900, 50)) // left open
		a.wantDelivered(t)

		s := l.open(0)
		b := newAnswers()
		b.publish(t.Context(), s, numbered(l.events, 100, 100))
		if err := l.commit(s, "second"); err != nil {
			t.Fatal(err)
		}
		if err := l.commit(old, "of a zombie"); err == nil {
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

// A transaction that outlasts its timeout is ended by the brokers: it can't be
// committed, and the next sink goes on.
func TestTransactionTimesOut(t *testing.T) {
	l := onKafka(t)
	s := l.open(time.Second)
	a := newAnswers()
	a.publish(t.Context(), s, numbered(l.events, 500, 100))
	a.wantDelivered(t)
	harness.Eventually(t, "the end of the transaction", func() bool { return l.transaction().State != "Ongoing" })
	if err := l.commit(s, "too late"); err == nil {
		t.Fatal("committed")
	}
	s = l.open(0)
	a.publish(t.Context(), s, numbered(l.events, 0, 100))
	if err := l.commit(s, "second try"); err != nil {
		t.Fatal(err)
	}
	l.wantVisible(100, "second try")
}

// transaction is what the coordinator knows of the last one.
func (l *ledger) transaction() kadm.DescribedTransaction {
	client, err := kgo.NewClient(kgo.SeedBrokers(l.brokers...))
	if err != nil {
		l.t.Fatal(err)
	}
	defer client.Close()
	all, err := kadm.NewClient(client).DescribeTransactions(limited(l.t), l.id)
	if err != nil {
		l.t.Fatal(err)
	}
	return all[l.id]
}

// The answer to a commit is lost, after it was carried out and without: it is asked for again.
func TestCommitWithoutAnAnswer(t *testing.T) {
	for _, applied := range []bool{false, true} {
		t.Run(fmt.Sprintf("carried out %t", applied), func(t *testing.T) {
			l, c := onFake(t)
			s := l.open(0)
			a := newAnswers()
			a.publish(t.Context(), s, numbered(l.events, 0, 100))
			a.wantDelivered(t)
			var seen atomic.Bool
			c.ControlKey(int16(kmsg.EndTxn), func(r kmsg.Request) (kmsg.Response, error, bool) {
				if seen.Swap(true) {
					return nil, nil, false
				}
				if applied {
					direct, err := kgo.NewClient(kgo.SeedBrokers(l.brokers...), kgo.MaxVersions(kversion.V3_0_0())) // later ones fence the asker
					if err != nil {
						t.Error(err)
						return nil, err, true
					}
					c.SleepControl(func() { // another request is answered while this one waits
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

// A coordinator leaves out the end of a transaction in partitions that have no leader at the time. Where the leaders
// were not the same all the time, it is asked for once more, before anything else is sent there.
func TestLeadersMoveBehindACommit(t *testing.T) {
	l, c := onFake(t)
	s, a := l.open(0), newAnswers()
	a.publish(t.Context(), s, numbered(l.events, 0, 100))
	if err := l.commit(s, "one"); err != nil {
		t.Fatal(err)
	}
	var joined, ends []int
	c.ControlKey(int16(kmsg.AddPartitionsToTxn), func(r kmsg.Request) (kmsg.Response, error, bool) {
		n := 0
		for _, topic := range r.(*kmsg.AddPartitionsToTxnRequest).Topics {
			n += len(topic.Partitions)
		}
		joined = append(joined, n)
		return nil, nil, false
	})
	c.ControlKey(int16(kmsg.EndTxn), func(kmsg.Request) (kmsg.Response, error, bool) {
		if ends = append(ends, len(joined)); len(ends) == 2 { // it has decided, and is asked whether it is through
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
	if want := []int{12, 1, 12 + 1, 1, 1}; !slices.Equal(joined, want) {
		t.Errorf("partitions were added as %v, want %v: the third time all, to end them once more", joined, want)
	}
	if want := []int{2, 2, 3, 3, 5, 5}; !slices.Equal(ends, want) {
		t.Errorf("the transactions were ended behind %v additions, want %v", ends, want)
	}
}

// A sink that takes over ends once more what may have no end everywhere, as its coordinator had decided; in doubt
// it aborts, for what nobody can see is sent anew.
func TestTakenOver(t *testing.T) {
	const header = `{"events":{"0":0,"1":0,"5":0}}`
	for _, c := range []struct {
		name   string
		state  string // of the last transaction; empty: there was none
		odd    bool   // its timeout: it was to write missing ends
		open   bool   // the checkpoint can't be read
		header string
		moved  int32 // a partition that has another leader since
		joined []int
		ends   []bool
	}{
		{name: "a first start", moved: -1},
		{name: "Kafka can't tell", state: "-", header: header, moved: 5, joined: []int{3}, ends: []bool{true, true}},
		{name: "and the checkpoint neither", state: "-", open: true, header: header, moved: 5, joined: []int{4}, ends: []bool{false, false}},
		{name: "all is well", state: "CompleteCommit", header: header, moved: -1},
		{name: "a leader was lost", state: "CompleteCommit", header: header, moved: 5, joined: []int{3}, ends: []bool{true, true}},
		{name: "another's was", state: "CompleteCommit", header: header, moved: 2},
		{name: "an older version", state: "CompleteCommit", open: true, moved: -1, joined: []int{1}, ends: []bool{true, true}},
		{name: "the checkpoint is hidden", state: "CompleteCommit", open: true, header: header, moved: -1, joined: []int{4}, ends: []bool{true, true}},
		{name: "and nobody knows why", state: "Empty", open: true, header: header, moved: -1, joined: []int{4}, ends: []bool{false, false}},
		{name: "aborted without a leader", state: "CompleteAbort", header: header, moved: 5, joined: []int{3}, ends: []bool{false, false}},
		{name: "before it was ended once more", state: "Empty", odd: true, header: header, moved: 5, joined: []int{3}, ends: []bool{true, true}},
		{name: "in the middle of that", state: "Ongoing", odd: true, header: header, moved: 5, joined: []int{3}, ends: []bool{true, true, true}},
		{name: "right behind it", state: "CompleteCommit", odd: true, header: header, moved: -1},
	} {
		t.Run(c.name, func(t *testing.T) {
			cluster := fake(t, kfake.SeedTopics(1, "place"), kfake.SeedTopics(6, "events"))
			l := &ledger{t: t, brokers: cluster.ListenAddrs(), events: "events", place: "place", id: "id"}
			if c.state != "" {
				if err := l.commit(l.open(0), "one"); err != nil {
					t.Fatal(err)
				}
				last := l.transaction()
				if last.State = strings.Trim(c.state, "-"); c.odd {
					last.TimeoutMillis = 14_999
				}
				cluster.ControlKey(int16(kmsg.DescribeTransactions), describing(last))
			}
			if c.moved >= 0 {
				if err := cluster.MoveTopicPartition("events", c.moved, 0); err != nil {
					t.Fatal(err)
				}
			}
			var joined []int
			var ends []bool
			cluster.ControlKey(int16(kmsg.AddPartitionsToTxn), func(r kmsg.Request) (kmsg.Response, error, bool) {
				n := 0
				for _, topic := range r.(*kmsg.AddPartitionsToTxnRequest).Topics {
					n += len(topic.Partitions)
				}
				joined = append(joined, n)
				return nil, nil, false
			})
			cluster.ControlKey(int16(kmsg.EndTxn), func(r kmsg.Request) (kmsg.Response, error, bool) {
				ends = append(ends, r.(*kmsg.EndTxnRequest).Commit)
				return nil, nil, false
			})
			last := kafka.Last{Topic: "place", Open: c.open}
			if c.header != "" {
				last.Header = []byte(c.header)
			}
			s := open(t, kafka.Config{
				Brokers: l.brokers, TransactionalID: l.id, Last: func(context.Context) (kafka.Last, error) { return last, nil },
			}, zap.NewNop())
			if !slices.Equal(joined, c.joined) || !slices.Equal(ends, c.ends) {
				t.Errorf("added %v partitions, ended %v; want %v, %v", joined, ends, c.joined, c.ends)
			}
			a := newAnswers()
			a.publish(t.Context(), s, numbered("events", 0, 10))
			if err := l.commit(s, "two"); err != nil {
				t.Fatal(err)
			}
			l.wantVisible(10, "two")
		})
	}
}

// describing has the coordinator say that of the last transaction: the one in process knows less than a real one.
func describing(last kadm.DescribedTransaction) func(kmsg.Request) (kmsg.Response, error, bool) {
	return func(r kmsg.Request) (kmsg.Response, error, bool) {
		answer := r.ResponseKind().(*kmsg.DescribeTransactionsResponse)
		answer.TransactionStates = []kmsg.DescribeTransactionsResponseTransactionState{{
			TransactionalID: last.TxnID, State: last.State, ProducerID: last.ProducerID, ProducerEpoch: last.ProducerEpoch, TimeoutMillis: last.TimeoutMillis,
		}}
		return answer, nil, true
	}
}

// What the coordinator answers while it is busy, moves, or doesn't know, is asked again.
func TestCoordinatorFaultsThatMend(t *testing.T) {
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
			a := newAnswers()
			for i := range 3 {
				a.publish(t.Context(), s, numbered(l.events, i*100, 100))
				if err := l.commit(s, fmt.Sprint("place ", i)); err != nil {
					t.Fatal(err)
				}
			}
			l.wantVisible(300, "place 2")
		})
	}
}

// What makes a transaction void finishes the sink, so that all of it is sent anew.
func TestWhatMakesATransactionVoid(t *testing.T) {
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
			a := newAnswers()
			a.publish(t.Context(), s, numbered(l.events, 500, 100))
			err := l.commit(s, "void")
			if err == nil {
				t.Fatal("committed")
			}
			if fault.As(err) != nil {
				t.Fatalf("worth no other try: %v", err)
			}
			s = l.open(0)
			a.publish(t.Context(), s, numbered(l.events, 0, 100))
			if err := l.commit(s, "anew"); err != nil {
				t.Fatal(err)
			}
			l.wantVisible(100, "anew")
		})
	}
}

// A batch that may stand in the log twice, because it is older than brokers
// remember a producer, makes its transaction void.
func TestOldEventsInDoubtMakeATransactionVoid(t *testing.T) {
	l, cluster := onFake(t)
	cluster.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) { return nil, errors.New("drop"), true })
	s := l.open(0)
	a := newAnswers()
	old := numbered(l.events, 0, 10)
	for i := range old {
		old[i].Timestamp = time.Now().Add(-25 * time.Hour)
	}
	a.publish(t.Context(), s, old)
	if err := l.commit(s, "void"); err == nil {
		t.Fatal("committed")
	}
	s = l.open(0)
	a.publish(t.Context(), s, old)
	if err := l.commit(s, "anew"); err != nil {
		t.Fatal(err)
	}
	l.wantVisible(10, "anew")
}

// What no other try mends is a fault for the operator.
func TestTransactionsRefused(t *testing.T) {
	l, cluster := onFake(t)
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.InitProducerID}, Err: kerr.TransactionalIDAuthorizationFailed, Count: -1})
	_, err := kafka.Open(limited(t), kafka.Config{Brokers: l.brokers, TransactionalID: l.id}, zap.NewNop())
	if f := fault.As(err); f == nil || f.Exit != fault.ExitConfig {
		t.Errorf("without the right: %v", err)
	}
	real := onKafka(t)
	_, err = kafka.Open(limited(t), kafka.Config{Brokers: real.brokers, TransactionalID: real.id, TransactionTimeout: 24 * time.Hour}, zap.NewNop())
	if f := fault.As(err); f == nil || f.Exit != fault.ExitConfig {
		t.Errorf("with a timeout beyond the brokers': %v", err)
	}
}

func TestCheckTransactions(t *testing.T) {
	l, cluster := onFake(t)
	status := func(cfg kafka.Config) (found string, s preflight.Status) {
		for _, r := range kafka.Check(limited(t), cfg) {
			if r.ID == "kafka.transactional_id" {
				return r.Found, r.Status
			}
		}
		return "", ""
	}
	with := kafka.Config{Brokers: l.brokers, TransactionalID: l.id}
	if found, s := status(with); s != preflight.OK || !strings.Contains(found, l.id) {
		t.Errorf("%s %s", s, found)
	}
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.FindCoordinator}, Err: kerr.TransactionalIDAuthorizationFailed, Count: 1})
	if found, s := status(with); s != preflight.Fail {
		t.Errorf("%s %s", s, found)
	}
	if found, _ := status(kafka.Config{Brokers: l.brokers}); found != "" {
		t.Errorf("checked without transactions: %s", found)
	}
}

// I9: while the guard says no nothing is sent, however often the brokers come and
// go; when it says yes again, or another guard does, all goes on in order.
func TestGuardedSinkWaits(t *testing.T) {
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
			t.Error("something was sent")
		}
		return nil, nil, false
	})
	a := newAnswers()
	for i := range 10 {
		a.publish(t.Context(), s, numbered(topic, i*100, 100))
		cluster.ShufflePartitionLeaders()
	}
	harness.Never(t, "something in the log", func() bool { return len(read(t, cluster.ListenAddrs(), topic)) > 0 })
	close(allowed)
	a.wantDelivered(t)
	wantExact(t, read(t, cluster.ListenAddrs(), topic), 1000, 12)

	s.Guard(func() bool { return false })
	a.publish(t.Context(), s, numbered(topic, 1000, 100))
	s.Guard(func() bool { return true })
	a.wantDelivered(t)
}

// What was sent and not answered when the guard says no is not sent again.
func TestGuardedSinkRetriesNothing(t *testing.T) {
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
	newAnswers().publish(t.Context(), s, numbered(topic, 0, 1))
	<-requests
	<-requests // it is sent again and again
	close(guard)
	for len(requests) > 0 { // what was on its way
		<-requests
	}
	harness.Never(t, "another try", func() bool { return len(requests) > 1 })
}

// A message that was tried and is refused leaves the sink as it was, also in the middle
// of a transaction.
func TestTriedAndRefused(t *testing.T) {
	for _, once := range []bool{false, true} {
		t.Run(fmt.Sprintf("exactly once %t", once), func(t *testing.T) {
			t.Parallel()
			l := onKafka(t)
			cfg := kafka.Config{Brokers: l.brokers, Compression: "none"}
			if once {
				cfg.TransactionalID, cfg.TransactionTimeout = l.id, 10*time.Second
			}
			harness.SetTopicConfig(t, l.events, "max.message.bytes", "2000")
			s := open(t, cfg, zap.NewNop())
			for round := range 3 {
				a := newAnswers()
				a.publish(t.Context(), s, numbered(l.events, 10*round, 10))
				if err := errors.Join(a.all(t)...); err != nil {
					t.Fatal(err)
				}
				for _, size := range []int{5000, 100, 5000} {
					m := numbered(l.events, 1000*size+round, 1)
					m[0].Key, m[0].Value = []byte("large"), append(m[0].Value, make([]byte, size)...)
					answer := make(chan error, 1)
					s.Try(t.Context(), m, func(err error) { answer <- err })
					var refusal *sink.Refusal
					if err := <-answer; (err != nil) != (size > 2000) || err != nil && (!errors.As(err, &refusal) || !refusal.GoesOn || refusal.Reason != kafka.ReasonTooLarge) {
						t.Fatalf("%d bytes: %v", size, err)
					}
				}
				if once {
					if err := l.commit(s, fmt.Sprint(round)); err != nil {
						t.Fatal(err)
					}
				}
			}
			harness.Eventually(t, "all that were not refused can be read, once", func() bool {
				total := 0
				for _, n := range l.visible(l.events) {
					total += n
				}
				return total == 33
			})
		})
	}
}
