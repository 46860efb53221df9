package topicstore

import (
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/test/support/harness"
)

// cost is what one Load read.
type cost struct{ fetches, records int64 }

// load reads the checkpoint with a new store and returns how much it read.
func (p *fixture) load(t *testing.T) (checkpoint.Checkpoint, cost, error) {
	t.Helper()
	core, lines := observer.New(zap.DebugLevel)
	s := topic.Open(p.config(name), zap.New(core))
	defer s.Close()
	c, err := s.Load(testContext(t))
	all := lines.FilterMessage("checkpoint topic read").All()
	if len(all) != 1 {
		t.Fatalf("%d log lines about the read, want 1; %v", len(all), err)
	}
	fields := all[0].ContextMap()
	return c, cost{fields["fetches"].(int64), fields["records"].(int64)}, err
}

// filled writes a checkpoint between older and newer records of other connectors.
func filled(t *testing.T, p *fixture, older, newer int) *fixture {
	t.Helper()
	if _, err := p.open(t, "first").Create(testContext(t)); err != nil {
		t.Fatal(err)
	}
	if older > 0 {
		p.foreign(t, older)
	}
	save(t, p.open(t, name), at("1"))
	if newer > 0 {
		p.foreign(t, newer)
	}
	return p
}

// The cost of a start does not grow with other connectors' earlier saves.
func TestOlderRecordsAreNotRead(t *testing.T) {
	t.Parallel()
	const older = 100_000
	eachBroker(t, func(t *testing.T, p *fixture) {
		empty := onFake(t)
		if p.fake == nil {
			empty = onReal(t)
		}
		_, alone, err := filled(t, empty, 0, 0).load(t)
		if err != nil {
			t.Fatal(err)
		}
		c, withOlder, err := filled(t, p, older, 0).load(t)
		if err != nil || !c.Equal(at("1")) {
			t.Fatalf("%+v, %v", c, err)
		}
		t.Logf("alone %+v, after %d records %+v", alone, older, withOlder)
		if withOlder != alone {
			t.Errorf("after %d records %+v, alone %+v", older, withOlder, alone)
		}
	})
}

// The same property measured at the broker, in requests and bytes sent.
func TestOlderRecordsAreNotSent(t *testing.T) {
	t.Parallel()
	const older = 100_000
	measure := func(older int) (fetches int, bytes int64) {
		var sent atomic.Int64
		p := onFake(t, kfake.NumBrokers(1), kfake.ListenFn(counting(&sent)))
		filled(t, p, older, 0)
		hits := p.fake.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Observe: true, Count: -1})
		s := topic.Open(p.config(name), zap.NewNop())
		defer s.Close()
		before := sent.Load()
		expect(t, s, at("1"))
		return hits.Hits(), sent.Load() - before
	}
	fetches, bytes := measure(0)
	fetchesWithOlder, bytesWithOlder := measure(older)
	t.Logf("alone %d fetches, %d bytes; after %d records %d, %d", fetches, bytes, older, fetchesWithOlder, bytesWithOlder)
	if fetchesWithOlder != fetches || float64(bytesWithOlder) > 1.1*float64(bytes) {
		t.Errorf("alone %d fetches and %d bytes, after %d records %d and %d", fetches, bytes, older, fetchesWithOlder, bytesWithOlder)
	}
}

// counting counts what the broker writes.
func counting(sent *atomic.Int64) func(network, address string) (net.Listener, error) {
	return func(network, address string) (net.Listener, error) {
		l, err := net.Listen(network, address)
		return countingListener{l, sent}, err
	}
}

type countingListener struct {
	net.Listener
	sent *atomic.Int64
}

func (l countingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return countingConn{c, l.sent}, err
}

type countingConn struct {
	net.Conn
	sent *atomic.Int64
}

func (c countingConn) Write(b []byte) (int, error) {
	c.sent.Add(int64(len(b)))
	return c.Conn.Write(b)
}

func TestNewerRecordsAreReadOnce(t *testing.T) {
	t.Parallel()
	const older, newer = 1000, 2000 // each is a produce request of its own, which is slow on a busy machine
	eachBroker(t, func(t *testing.T, p *fixture) {
		// One uncompressed record per batch, as connectors write them.
		one, err := kgo.NewClient(kgo.SeedBrokers(p.brokers...), kgo.DefaultProduceTopic(p.topic), kgo.ProducerBatchMaxBytes(512), kgo.ProducerBatchCompression(kgo.NoCompression()))
		if err != nil {
			t.Fatal(err)
		}
		defer one.Close()
		p.client.Close()
		p.client = one

		filled(t, p, older, newer)
		c, got, err := p.load(t)
		if err != nil || !c.Equal(at("1")) {
			t.Fatalf("%+v, %v", c, err)
		}
		t.Logf("%d newer records: %+v", newer, got)
		if got.records > newer*11/10+older {
			t.Errorf("%d newer and %d older records, and %d were read", newer, older, got.records)
		}
	})
}

func TestErrNoneRequiresReadingWholeLog(t *testing.T) {
	t.Parallel()
	const others = 5000
	eachBroker(t, func(t *testing.T, p *fixture) {
		if _, err := p.open(t, "first").Create(testContext(t)); err != nil {
			t.Fatal(err)
		}
		p.foreign(t, others)
		if _, got, err := p.load(t); !errors.Is(err, checkpoint.ErrNone) || got.records < others {
			t.Fatalf("%v after %d of %d records", err, got.records, others)
		}
	})
}

func TestLoadsOnlyCommittedCheckpoints(t *testing.T) {
	t.Parallel()
	eachBroker(t, func(t *testing.T, p *fixture) {
		filled(t, p, 0, 0)
		client, err := kgo.NewClient(kgo.SeedBrokers(p.brokers...), kgo.DefaultProduceTopic(p.topic), kgo.TransactionalID(p.topic))
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		begin := func(c checkpoint.Checkpoint) {
			t.Helper()
			key, value := topic.Encode(c)
			err := client.BeginTransaction()
			if err == nil {
				err = client.ProduceSync(testContext(t), &kgo.Record{Key: key, Value: value}).FirstErr()
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		finish := func(how kgo.TransactionEndTry) {
			t.Helper()
			before := p.end(t)
			if err := client.EndTransaction(testContext(t), how); err != nil {
				t.Fatal(err)
			}
			harness.Eventually(t, "the marker is written", func() bool { return p.end(t) > before })
		}
		s := p.open(t, name)
		begin(at("2"))
		finish(kgo.TryCommit)
		p.foreign(t, 3)
		expect(t, s, at("2"))

		begin(at("3"))
		p.foreign(t, 3)
		_, err = s.Load(testContext(t))
		expectRetriable(t, err) // not 2, because 3 may be committed at any moment
		finish(kgo.TryAbort)
		expect(t, s, at("2"))

		// Another connector's open transaction does not block Load.
		theirs := at("9")
		theirs.Name = "somebody-else"
		begin(theirs)
		expect(t, s, at("2"))
		save(t, s, at("4"))
		expect(t, p.open(t, name), at("4"))
		finish(kgo.TryCommit)
		expect(t, p.open(t, name), at("4"))
	})
}

// A successor needs the newest checkpoint's header even while its transaction is open.
func TestHeaderReadsNewestRecordEvenIfUncommitted(t *testing.T) {
	t.Parallel()
	eachBroker(t, func(t *testing.T, p *fixture) {
		s := p.open(t, name)
		want := func(value string, open bool) {
			t.Helper()
			got, is, err := s.Header(testContext(t), "transaction")
			if string(got) != value || is != open || err != nil {
				t.Errorf("Header = %q, %t, %v; want %q, %t", got, is, err, value, open)
			}
		}
		want("", false) // no topic
		save(t, s, at("one"))
		want("", false)
		client, err := kgo.NewClient(kgo.SeedBrokers(p.brokers...), kgo.DefaultProduceTopic(p.topic), kgo.TransactionalID(harness.Unique("id-")))
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		_, value := topic.Encode(at("two"))
		for _, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
			header := fmt.Sprint("commit=", bool(end))
			if err := client.BeginTransaction(); err != nil {
				t.Fatal(err)
			}
			record := &kgo.Record{Key: []byte(name + "/place"), Value: value, Headers: []kgo.RecordHeader{{Key: "transaction", Value: []byte(header)}}}
			if err := client.ProduceSync(testContext(t), record).FirstErr(); err != nil {
				t.Fatal(err)
			}
			p.foreign(t, 5)
			want(header, true)
			if err := client.EndTransaction(testContext(t), end); err != nil {
				t.Fatal(err)
			}
			harness.Eventually(t, "the marker is written", func() bool {
				_, open, err := s.Header(testContext(t), "transaction")
				return err == nil && !open
			})
			want(header, false)
		}
	})
}
