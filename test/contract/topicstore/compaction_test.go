package topicstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// eagerCompaction returns topic settings that make the broker compact as soon as possible.
func eagerCompaction() map[string]string {
	return map[string]string{
		"cleanup.policy": "compact", "segment.bytes": "1048576", "segment.ms": "100",
		"min.cleanable.dirty.ratio": "0.0001", "delete.retention.ms": "0",
	}
}

func (p *fixture) records(t *testing.T) []checker.Record {
	t.Helper()
	records, err := checker.ReadTopics(testContext(t), p.brokers, checker.Uncommitted, p.topic)
	if err != nil {
		t.Fatal(err)
	}
	return records
}

// readAll reads the log as verify does.
func (p *fixture) readAll(t *testing.T) {
	t.Helper()
	conn := kafkaconn.Cluster{Brokers: p.brokers}
	extents, missing, err := conn.Extents(testContext(t), []string{p.topic}, time.Time{})
	if err != nil || len(missing) > 0 {
		t.Fatal(missing, err)
	}
	var offsets []int64
	var want []checker.Record
	harness.Eventually(t, "the log is unchanged during a read", func() bool {
		want, offsets = p.records(t), nil
		start := time.Now()
		err = conn.Read(testContext(t), extents, func(r *kafkaconn.Record) error {
			offsets = append(offsets, r.Offset)
			return nil
		})
		t.Logf("%d records of %d offsets read in %s", len(offsets), extents[0].Records(), time.Since(start).Round(time.Millisecond))
		return slices.EqualFunc(want, p.records(t), func(a, b checker.Record) bool { return a.Offset == b.Offset })
	})
	for i, r := range want {
		if i == len(offsets) || offsets[i] != r.Offset {
			t.Fatalf("read offsets %v (%v), want %d as number %d", offsets, err, r.Offset, i)
		}
	}
}

// compact waits until the current contents of the log have been compacted.
func (p *fixture) compact(t *testing.T) {
	t.Helper()
	before := p.end(t)
	if p.fake != nil {
		p.put(t, "roller/place", []byte("x")) // the newest batch is left alone
		p.fake.Compact()
	} else {
		harness.Eventually(t, "compaction", func() bool {
			p.put(t, "roller/place", []byte("x")) // closes a segment
			keys := map[string]bool{}
			for _, r := range p.records(t) {
				if r.Offset >= before {
					break
				}
				if keys[string(r.Key)] || r.Value == nil {
					return false
				}
				keys[string(r.Key)] = true
			}
			return true
		})
	}
}

// speedUpCleaner makes the real broker's log cleaner poll continuously.
func speedUpCleaner(t *testing.T, p *fixture) {
	t.Helper()
	if p.fake != nil {
		return
	}
	const key, value = "log.cleaner.backoff.ms", "50"
	alter := func(ctx context.Context, op kadm.IncrementalOp) error {
		v := value
		responses, err := p.admin.AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Op: op, Name: key, Value: &v}})
		for _, a := range responses {
			err = errors.Join(err, a.Err)
		}
		return err
	}
	if err := alter(testContext(t), kadm.SetConfig); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := alter(testContext(t), kadm.DeleteConfig); err != nil {
			t.Errorf("reset %s: %v", key, err)
		}
	})
}

// Compaction leaves gaps, empty batches, and segments with nothing else. It must
// affect neither the checkpoint nor the detection of its loss.
func TestLoadsCompactedLog(t *testing.T) {
	eachBroker(t, func(t *testing.T, p *fixture) {
		speedUpCleaner(t, p)
		p.create(t, 1, eagerCompaction())
		for i := range 20 { // each with a new producer
			save(t, p.open(t, name), at(source.Position(fmt.Sprint(i))))
			save(t, p.open(t, "passing"), named("passing", i))
			p.foreign(t, 50)
		}
		p.compact(t)
		expect(t, p.open(t, name), at("19"))
		p.foreign(t, 5000)
		p.compact(t)
		expect(t, p.open(t, name), at("19"))
		expectNone(t, p.open(t, "nobody"))
		p.readAll(t)

		p.put(t, name+"/place", nil)
		_, err := p.open(t, name).Load(testContext(t))
		expectFault(t, err, fault.CodePositionLost, fault.ExitPosition)
		p.compact(t) // the tombstone is gone too
		_, err = p.open(t, name).Load(testContext(t))
		expectFault(t, err, fault.CodePositionLost, fault.ExitPosition)

		if err := p.open(t, name).Delete(testContext(t)); err != nil {
			t.Fatal(err)
		}
		expectNone(t, p.open(t, name))
		p.compact(t)
		expectNone(t, p.open(t, name))
		for _, r := range p.records(t) {
			if string(r.Key) == name+"/birth" {
				t.Errorf("offset %d still holds the initialization marker", r.Offset)
			}
		}
	})
}

// Segments are closed and compacted while one process saves and others load.
func TestLoadDuringCompaction(t *testing.T) {
	p := onReal(t)
	speedUpCleaner(t, p)
	p.create(t, 1, eagerCompaction())
	ctx, stop := context.WithCancel(testContext(t))
	defer stop()
	saver := p.open(t, name)
	save(t, saver, at("00000000"))
	saved := make(chan int)
	ended := make(chan error, 1)
	go func() {
		defer close(saved)
		for i := 1; ; i++ {
			if err := saver.Save(ctx, at(source.Position(fmt.Sprintf("%08d", i)))); err != nil {
				ended <- err
				return
			}
			select {
			case saved <- i:
			default:
			}
		}
	}()
	loads, compactions, held := 0, 0, 0
	for start := time.Now(); compactions < 3; loads++ {
		least := <-saved
		s := p.open(t, name)
		c, err := s.Load(testContext(t))
		if err != nil || c.Position < source.Position(fmt.Sprintf("%08d", least)) {
			t.Fatalf("load %d returned %q, %v; %08d was saved before", loads, c.Position, err, least)
		}
		_ = s.Close()
		if loads%20 == 0 {
			if n := len(p.positions(t)); n < held {
				compactions++
				held = 0
			} else {
				held = n
			}
		}
		if time.Since(start) > harness.Patience {
			t.Fatalf("%d compactions in %d loads", compactions, loads)
		}
	}
	stop()
	for range saved {
	}
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Fatalf("Save: %v", err)
	}
	t.Logf("%d loads during %d compactions", loads, compactions)
}
