package topicstore

import (
	"context"
	"errors"
	"fmt"
	"net"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
)

// No error may be mistaken for "nothing was ever saved", and Load recovers afterwards.
func TestBrokerErrorIsNotErrNone(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		key kmsg.Key
		err *kerr.Error
	}{
		{kmsg.Metadata, kerr.LeaderNotAvailable},
		{kmsg.Metadata, kerr.UnknownServerError},
		{kmsg.DescribeConfigs, kerr.UnknownServerError},
		{kmsg.ListOffsets, kerr.NotLeaderForPartition},
		{kmsg.ListOffsets, kerr.OffsetNotAvailable},
		{kmsg.ListOffsets, kerr.UnknownTopicOrPartition},
		{kmsg.Fetch, kerr.NotLeaderForPartition},
		{kmsg.Fetch, kerr.OffsetOutOfRange},
		{kmsg.Fetch, kerr.UnknownTopicOrPartition},
		{kmsg.Fetch, kerr.CorruptMessage},
		{kmsg.Fetch, kerr.KafkaStorageError},
	} {
		t.Run(c.key.Name()+" "+c.err.Message, func(t *testing.T) {
			p := onFake(t)
			kept := p.open(t, name)
			save(t, kept, at("1"))
			f := p.fake.Fault(kfake.Fault{Keys: []kmsg.Key{c.key}, Err: c.err, Count: -1})
			fresh := p.open(t, name)
			for range 2 {
				_, err := fresh.Load(testContext(t))
				expectRetriable(t, err)
				expectRetriable(t, fresh.Save(testContext(t), at("2")))
				expectRetriable(t, fresh.Delete(testContext(t)))
			}
			if _, err := kept.Load(testContext(t)); c.key != kmsg.Metadata && c.key != kmsg.DescribeConfigs { // an open session does not send these
				expectRetriable(t, err)
			}
			f.Remove()
			expect(t, fresh, at("1"))
			expect(t, kept, at("1"))
		})
	}
}

func TestRecoversFromLostConnection(t *testing.T) {
	t.Parallel()
	for _, key := range []kmsg.Key{kmsg.ApiVersions, kmsg.Metadata, kmsg.DescribeConfigs, kmsg.ListOffsets, kmsg.Fetch} {
		t.Run(key.Name(), func(t *testing.T) {
			p := onFake(t)
			save(t, p.open(t, name), at("1"))
			var down atomic.Bool
			down.Store(true)
			p.fake.ControlKey(int16(key), func(kmsg.Request) (kmsg.Response, error, bool) {
				p.fake.KeepControl()
				return nil, errors.New("drop"), down.Load()
			})
			s := p.open(t, name)
			_, err := s.Load(testContext(t))
			expectRetriable(t, err)
			down.Store(false)
			expect(t, s, at("1"))
		})
	}
}

func TestUnreachableBrokerIsRetriable(t *testing.T) {
	t.Parallel()
	p := onFake(t)
	const dead = "127.0.0.1:1"

	cfg := p.config(name)
	cfg.Conn = kafkaconn.Cluster{Brokers: []string{dead}}
	s := open(t, cfg)
	_, err := s.Load(testContext(t))
	for _, err := range []error{err, s.Save(testContext(t), at("1")), s.Check(testContext(t)), s.Delete(testContext(t))} {
		expectRetriable(t, err)
		if !strings.Contains(err.Error(), dead) {
			t.Errorf("%v does not name %s", err, dead)
		}
	}

	cfg.Conn = kafkaconn.Cluster{Brokers: append([]string{dead}, p.brokers...)}
	for range 5 {
		expectNone(t, open(t, cfg))
	}
	cfg.Conn = kafkaconn.Cluster{}
	_, err = open(t, cfg).Load(testContext(t))
	expectFault(t, err, fault.CodeConfig, fault.ExitConfig)
}

// silent returns a listener that never responds. It calls requested for each request.
func silent(t *testing.T, requested func()) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			_, _ = c.Read(make([]byte, 1<<16))
			requested()
			_, _ = c.Read(make([]byte, 1)) // until the client disconnects
			_ = c.Close()
		}
	}()
	return l.Addr().String()
}

// The wait for a silent broker ends with the context, and that broker is not always tried first.
func TestSilentBrokerDoesNotBlockLoad(t *testing.T) {
	t.Parallel()
	cancelled := make(chan struct{})
	address := silent(t, func() { cancelled <- struct{}{} })
	try := func(s *topic.Store) error {
		ctx, cancel := context.WithCancel(testContext(t))
		defer cancel()
		over := make(chan struct{})
		defer close(over)
		go func() {
			select {
			case <-cancelled:
				cancel()
			case <-over:
			}
		}()
		_, err := s.Load(ctx)
		return err
	}
	p := onFake(t)
	cfg := p.config(name)
	cfg.Conn.Brokers = []string{address}
	if err := try(open(t, cfg)); !errors.Is(err, context.Canceled) {
		t.Fatalf("Load: %v", err)
	}
	cfg.Conn.Brokers = []string{address, p.brokers[0]}
	s := open(t, cfg)
	for i := 0; ; i++ {
		err := try(s)
		if errors.Is(err, checkpoint.ErrNone) {
			return
		}
		if !errors.Is(err, context.Canceled) || i == 50 {
			t.Fatalf("Load: %v", err)
		}
	}
}

func TestMissingACLIsAFault(t *testing.T) {
	t.Parallel()
	for _, key := range []kmsg.Key{kmsg.Metadata, kmsg.ListOffsets, kmsg.Fetch, kmsg.Produce, kmsg.CreateTopics} {
		t.Run(key.Name(), func(t *testing.T) {
			p := onFake(t)
			if key != kmsg.CreateTopics {
				save(t, p.open(t, name), at("1"))
			}
			p.fake.Fault(kfake.Fault{Keys: []kmsg.Key{key}, Err: kerr.TopicAuthorizationFailed, Count: -1})
			expectFault(t, p.open(t, name).Save(testContext(t), at("2")), fault.CodeGrantMissing, fault.ExitConfig, p.topic, "--operation Read --operation Write")
		})
	}
}

func TestWorksWithoutDescribeConfigsACL(t *testing.T) {
	t.Parallel()
	p := onFake(t)
	save(t, p.open(t, name), at("1"))
	f := p.fake.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.DescribeConfigs}, Err: kerr.TopicAuthorizationFailed, Count: -1})
	save(t, p.open(t, name), at("2"))
	if f.Hits() == 0 {
		t.Error("the settings were not requested")
	}
}

// A broker that has just started may not know the topic yet. The first start
// that this causes must fail before it saves anything.
func TestStaleMetadataDoesNotCauseFirstStart(t *testing.T) {
	t.Parallel()
	p := onFake(t)
	save(t, p.open(t, name), at("1"))
	f := p.fake.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Err: kerr.UnknownTopicOrPartition, Count: 3})
	s := p.open(t, name)
	expectNone(t, s)
	expectRetriable(t, s.Save(testContext(t), at("")))
	if f.Hits() < 3 {
		t.Fatalf("the broker received %d requests", f.Hits())
	}
	expect(t, s, at("1"))
}

// saveWithRetry retries a save until it succeeds, as the engine does.
func saveWithRetry(t *testing.T, s checkpoint.Store, c checkpoint.Checkpoint) (failed int) {
	t.Helper()
	for ; ; failed++ {
		err := s.Save(testContext(t), c)
		if err == nil {
			return failed
		}
		expectRetriable(t, err)
		if failed == 20 {
			t.Fatalf("Save: %v", err)
		}
	}
}

// The next process loads the last save, and no checkpoint follows a newer one in the log.
func TestSavesThroughFaults(t *testing.T) {
	t.Parallel()
	produce := []kmsg.Key{kmsg.Produce}
	drop := func(kmsg.Request) (kmsg.Response, error, bool) { return nil, errors.New("drop"), true }
	for _, c := range []struct {
		name string
		do   func(c *kfake.Cluster)
		most int // failed saves that one fault may cause
	}{
		{"leader moves", (*kfake.Cluster).ShufflePartitionLeaders, 0},
		{"connection lost", func(c *kfake.Cluster) { c.ControlKey(int16(kmsg.Produce), drop) }, 0},
		{"too few replicas", func(c *kfake.Cluster) { c.Fault(kfake.Fault{Keys: produce, Err: kerr.NotEnoughReplicas, Count: 3}) }, 2},
		{"written and timed out", func(c *kfake.Cluster) { c.Fault(kfake.Fault{Keys: produce, Err: kerr.RequestTimedOut, Count: 3}) }, 2},
		{"written to too few replicas", func(c *kfake.Cluster) {
			c.Fault(kfake.Fault{Keys: produce, Err: kerr.NotEnoughReplicasAfterAppend, Count: 3})
		}, 2},
		{"producer state lost", func(c *kfake.Cluster) {
			expired := int64(-1)
			c.Fault(kfake.Fault{Keys: produce, Err: kerr.OutOfOrderSequenceNumber, Count: -1, When: func(r kmsg.Request) bool {
				id := producerID(r.(*kmsg.ProduceRequest))
				if expired < 0 {
					expired = id
				}
				return id == expired
			}})
		}, 0},
		{"no producer id yet", func(c *kfake.Cluster) {
			c.Fault(kfake.Fault{Keys: produce, Err: kerr.UnknownProducerID, Count: 1},
				kfake.Fault{Keys: []kmsg.Key{kmsg.InitProducerID}, Err: kerr.CoordinatorLoadInProgress, Count: 1, TopLevel: true})
		}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := onFake(t)
			s := p.open(t, name)
			for i := range 30 {
				if i%5 == 3 {
					c.do(p.fake)
				}
				saved := at(source.Position(rune('A' + i)))
				if failed := saveWithRetry(t, s, saved); failed > c.most {
					t.Errorf("save %d failed %d times", i, failed)
				}
				expect(t, p.open(t, name), saved)
			}
			p.wantOrder(t)
		})
	}
}

func producerID(r *kmsg.ProduceRequest) int64 {
	var batch kmsg.RecordBatch
	_ = batch.ReadFrom(r.Topics[0].Partitions[0].Records)
	return batch.ProducerID
}

// A save that timed out can reach the log after the next one.
func TestLateSaveDoesNotOverwriteNewerOne(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name  string
		first bool // the late save is the first, with the initialization marker
	}{{"checkpoint", false}, {"marker and checkpoint", true}} {
		t.Run(c.name, func(t *testing.T) {
			p := onFake(t)
			s := p.open(t, name)
			if _, err := s.Create(testContext(t)); err != nil {
				t.Fatal(err)
			}
			if !c.first {
				save(t, s, at("A"))
			}
			sent := p.fake.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Observe: true, Count: -1})
			ctx, cancel := context.WithCancel(t.Context())
			release := make(chan struct{})
			var held atomic.Bool
			p.fake.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
				p.fake.KeepControl()
				if held.CompareAndSwap(false, true) {
					cancel()
					p.fake.SleepControl(func() { <-release })
				}
				return nil, nil, false
			})
			if err := s.Save(ctx, at("B")); !errors.Is(err, context.Canceled) {
				t.Fatalf("Save: %v", err)
			}
			save(t, s, at("C"))
			expect(t, p.open(t, name), at("C"))
			before := sent.Hits()
			close(release)
			if err := sent.Wait(testContext(t), before+1); err != nil {
				t.Fatalf("the late save never arrived: %v", err)
			}
			expect(t, p.open(t, name), at("C"))
			save(t, s, at("D"))
			p.wantOrder(t)
		})
	}
}

// The next save must not be dropped as a duplicate of the one in doubt.
func TestSaveSucceedsAfterSaveInDoubt(t *testing.T) {
	t.Parallel()
	for _, err := range []*kerr.Error{kerr.NotEnoughReplicas, kerr.NotEnoughReplicasAfterAppend} {
		t.Run(err.Message, func(t *testing.T) {
			p := onFake(t)
			s := p.open(t, name)
			save(t, s, at("A"))
			p.fake.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: err, Count: 2})
			expectRetriable(t, s.Save(testContext(t), at("B")))
			save(t, s, at("C"))
			expect(t, p.open(t, name), at("C"))
		})
	}
}

// Resending it could overwrite another instance's checkpoint.
func TestSaveInDoubtIsNotResent(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		err  *kerr.Error
		log  string
	}{
		{"not written", kerr.NotEnoughReplicas, "ACD"},
		{"written", kerr.NotEnoughReplicasAfterAppend, "ABCD"},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := onFake(t)
			s := p.open(t, name)
			save(t, s, at("A"))
			p.fake.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: c.err, Count: 2})
			expectRetriable(t, s.Save(testContext(t), at("B")))
			save(t, p.open(t, name), at("C"))
			expect(t, s, at("C"))
			save(t, s, at("D"))
			if got := strings.Join(p.positions(t), ""); got != c.log {
				t.Fatalf("the log holds %s, want %s", got, c.log)
			}
		})
	}
}

// Thousands of parked entries take several batches. After an interruption the previous checkpoint still
// applies, with some of the entries; on a first save there is none. The next save completes the write.
func TestInterruptedMultiBatchSaveStaysConsistent(t *testing.T) {
	t.Parallel()
	many := func(every int) (all []checkpoint.Parked) {
		for i := 0; i < 10_000; i += every {
			id := fmt.Sprintf("orders/%05d", i)
			all = append(all, checkpoint.Parked{ID: id, Topic: "orders", Key: []byte(id), Event: id, Since: at("").SavedAt, Events: 1})
		}
		return all
	}
	for _, cause := range []*kerr.Error{kerr.NotEnoughReplicas, kerr.NotEnoughReplicasAfterAppend} {
		for _, first := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, first %t", cause.Message, first), func(t *testing.T) {
				p := onFake(t)
				s := p.open(t, name)
				if !first {
					save(t, s, at("1"))
				}
				var left atomic.Int32 // requests that will succeed
				p.fake.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: cause, Count: -1, When: func(kmsg.Request) bool { return left.Add(-1) < 0 }})
				c := at("2")
				for _, every := range []int{2, 1} {
					left.Store(3)
					c.Parked = many(every)
					expectRetriable(t, s.Save(testContext(t), c))
					switch got, err := p.open(t, name).Load(testContext(t)); {
					case first:
						expectFault(t, err, fault.CodePositionLost, fault.ExitPosition)
					case err != nil || !got.Equal(at("1")) || len(got.Parked) == 0 || len(got.Parked) == len(c.Parked):
						t.Errorf("%d entries at %q, %v", len(got.Parked), got.Position, err)
					}
				}
				left.Store(1000)
				save(t, s, c)
				if got, err := p.open(t, name).Load(testContext(t)); err != nil || !reflect.DeepEqual(got, c) {
					t.Errorf("%d entries at %q, %v", len(got.Parked), got.Position, err)
				}
			})
		}
	}
}

// positions returns the positions in the log, in order.
func (p *fixture) positions(t *testing.T) (positions []string) {
	t.Helper()
	for _, r := range p.records(t) {
		if string(r.Key) == name+"/place" && r.Value != nil {
			_, after, _ := strings.Cut(string(r.Value), `"position":"`)
			position, _, _ := strings.Cut(after, `"`)
			positions = append(positions, position)
		}
	}
	return positions
}

func (p *fixture) wantOrder(t *testing.T) {
	t.Helper()
	newest := ""
	for _, position := range p.positions(t) {
		if position < newest {
			t.Fatalf("%s follows %s", position, newest)
		}
		newest = position
	}
}

func TestCanceledContextChangesNothing(t *testing.T) {
	t.Parallel()
	p := onFake(t)
	s := p.open(t, name)
	save(t, s, at("1"))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, load := s.Load(ctx)
	for _, err := range []error{load, s.Save(ctx, at("2")), s.Delete(ctx), s.Check(ctx)} {
		if !errors.Is(err, context.Canceled) {
			t.Fatalf("got %v", err)
		}
	}
	expect(t, s, at("1"))
}

// An empty response from a broker that has records must not be trusted.
func TestEmptyResponseIsNotErrNone(t *testing.T) {
	t.Parallel()
	p := onFake(t)
	save(t, p.open(t, name), at("1"))
	p.foreign(t, 10)
	end := p.end(t)
	var blank atomic.Bool
	blank.Store(true)
	p.fake.ControlKey(int16(kmsg.Fetch), func(r kmsg.Request) (kmsg.Response, error, bool) {
		p.fake.KeepControl()
		if !blank.Load() {
			return nil, nil, false
		}
		request := r.(*kmsg.FetchRequest)
		response := request.ResponseKind().(*kmsg.FetchResponse)
		one, partition := kmsg.NewFetchResponseTopic(), kmsg.NewFetchResponseTopicPartition()
		one.Topic, partition.HighWatermark, partition.RecordBatches = p.topic, end, []byte{}
		one.Partitions = append(one.Partitions, partition)
		response.Topics = append(response.Topics, one)
		return response, nil, true
	})
	s := p.open(t, name)
	_, err := s.Load(testContext(t))
	expectRetriable(t, err)
	blank.Store(false)
	expect(t, s, at("1"))
}

// While Load scans backwards, another instance saves and compaction removes the old checkpoint.
func TestFindsCheckpointRewrittenDuringLoad(t *testing.T) {
	t.Parallel()
	p := onFake(t)
	if _, err := p.open(t, name).Create(testContext(t)); err != nil {
		t.Fatal(err)
	}
	p.put(t, "somebody-else/place", []byte("x")) // keeps the log start offset unchanged
	save(t, p.open(t, name), at("1"))
	p.put(t, name+"/birth", nil) // without the marker, a miss would be a silent first start
	for i := range 10 {
		p.put(t, string(rune('a'+i))+"/place", []byte("x"))
	}
	reading, resume := make(chan struct{}), make(chan struct{})
	var held atomic.Bool
	p.fake.ControlKey(int16(kmsg.Fetch), func(kmsg.Request) (kmsg.Response, error, bool) {
		p.fake.KeepControl()
		if held.CompareAndSwap(false, true) {
			close(reading)
			p.fake.SleepControl(func() { <-resume })
		}
		return nil, nil, false
	})
	reader := p.open(t, name)
	result := make(chan error, 1)
	var c checkpoint.Checkpoint
	go func() {
		var err error
		c, err = reader.Load(testContext(t))
		result <- err
	}()
	<-reading
	key, value := topic.Encode(at("2"))
	p.put(t, string(key), value)
	p.put(t, "z/place", []byte("x"))
	p.fake.Compact()
	if got := p.records(t); string(got[1].Key) == name+"/place" {
		t.Fatal("the old checkpoint was not removed")
	}
	close(resume)
	if err := <-result; err != nil || !c.Equal(at("2")) {
		t.Fatalf("Load returned %+v, %v", c, err)
	}
}

// A new topic's metadata takes a moment to reach the brokers.
func TestWaitsForNewTopic(t *testing.T) {
	t.Parallel()
	for _, key := range []kmsg.Key{kmsg.Metadata, kmsg.ListOffsets} {
		for _, err := range []*kerr.Error{kerr.UnknownTopicOrPartition, kerr.NotLeaderForPartition, kerr.LeaderNotAvailable} {
			if key == kmsg.Metadata && err == kerr.NotLeaderForPartition || key == kmsg.ListOffsets && err == kerr.LeaderNotAvailable {
				continue // brokers never return this combination
			}
			t.Run(key.Name()+" "+err.Message, func(t *testing.T) {
				p := onFake(t)
				s := p.open(t, name)
				expectNone(t, s)
				requested := false // in the cluster's goroutine
				p.fake.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.CreateTopics}, When: func(kmsg.Request) bool { requested = true; return false }})
				f := p.fake.Fault(kfake.Fault{Keys: []kmsg.Key{key}, Err: err, Count: 3, When: func(kmsg.Request) bool { return requested }})
				save(t, s, at("1"))
				if f.Hits() != 3 {
					t.Fatalf("%d responses were faulted, want 3", f.Hits())
				}
				expect(t, s, at("1"))
			})
		}
	}
}

// With ZooKeeper, a topic that is being deleted is missing from the metadata, but still exists for CreateTopics.
func TestCreatesTopicOnceItsDeletionHasFinished(t *testing.T) {
	t.Parallel()
	p := onFake(t)
	s := p.open(t, name)
	expectNone(t, s)
	p.fake.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.CreateTopics}, Err: kerr.TopicAlreadyExists, Count: 2})
	save(t, s, at("1"))
	expect(t, p.open(t, name), at("1"))
}

func TestConcurrentFirstStartsShareNewTopic(t *testing.T) {
	t.Parallel()
	eachBroker(t, func(t *testing.T, p *fixture) {
		const n = 8
		stores := make([]*topic.Store, n)
		for i := range stores {
			stores[i] = p.open(t, fmt.Sprint("n", i))
			expectNone(t, stores[i])
		}
		var all errgroup.Group
		for i, s := range stores {
			all.Go(func() error { return s.Save(testContext(t), named(fmt.Sprint("n", i), i)) })
		}
		if err := all.Wait(); err != nil {
			t.Fatal(err)
		}
		for i := range stores {
			expect(t, p.open(t, fmt.Sprint("n", i)), named(fmt.Sprint("n", i), i))
		}
	})
}
