package main

import (
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// drain starts a contender, measures it until the whole backlog is in its topic, and reads the topic back.
func (l *backlog) drain(b *testing.B, c *contender) Sample {
	b.Helper()
	prefix := l.prefix
	if prefix == "" {
		prefix = l.createTopics(b)
	}
	topic := newProgress(b, prefix+backlogType, l.partitions)
	defer topic.client.Close()
	s := l.measure(b, c, prefix, topic)
	if l.events == nil {
		return s
	}
	records := slices.DeleteFunc(harness.RecordsAt(b, c.isolation, topic.name), func(r checker.Record) bool { return r.Offset < topic.base[r.Partition] })
	for i := range records {
		records[i].Topic = l.events[0].Topic
	}
	r := checker.Check(l.events, records)
	s.Missing, s.Duplicates, s.Reordered = r.Missing.Count, r.Duplicates.Count, r.Inversions.Count
	if _, otherHeaders := c.relay.(debezium); s.Missing > 0 || !otherHeaders && !r.OK() {
		b.Fatalf("%s did not publish the backlog: %v", c.program, r)
	}
	return s
}

// warmUp drains the backlog without reading it back, and discards the result.
func (l backlog) warmUp(b *testing.B, c *contender) {
	b.Helper()
	l.events = nil
	l.drain(b, c)
}

// createTopics creates the topics for a run and returns their prefix.
func (l *backlog) createTopics(b *testing.B) string {
	b.Helper()
	prefix := harness.Unique("bench-") + "."
	harness.CreateTopics(b, l.partitions, prefix+backlogType)
	harness.CreateTopics(b, 1, prefix+markerType)
	return prefix
}

// settle is how long the end offsets must stay unchanged. It covers the commit of the last transaction.
const settle = 300 * time.Millisecond

// Polling counts towards the broker's CPU time, so it is frequent only near the first record and the last.
const (
	minPollInterval = 10 * time.Millisecond
	maxPollInterval = 250 * time.Millisecond
)

// measure runs a contender until the topic has grown by the backlog.
//
// Polling a large topic would load the broker. So only its first partitions are polled, except when the first record
// appears and after those partitions are complete.
func (l *backlog) measure(b *testing.B, c *contender, prefix string, topic *progress) Sample {
	b.Helper()
	polled, expected := l.partitions, 0
	if l.partitions > partitions && l.events != nil {
		polled = partitions
		for _, e := range l.events {
			if checker.Partition(e.Key, l.partitions) < polled {
				expected++
			}
		}
	}
	s := c.sample(l.workload)
	s.Events = l.n
	runtime.GC() // or it would collect the last read-back during this run
	servers := newServerMeter(b, c.db)
	servers.awaitQuiet()
	p := c.restart(b, prefix)
	servers.start()
	began := time.Now()
	var first, last time.Time
	var seen int
	var boot, cpu time.Duration
	pause := minPollInterval
	for idle := began; seen < l.n || time.Since(last) < settle; time.Sleep(pause) {
		added := topic.added(b, polled)
		if seen == 0 && added > 0 {
			s.Before = topic.added(b, l.partitions)
			first, boot = time.Now(), harness.CPU(p.PID())
			servers.startBrokers() // the database is already ahead
		}
		if polled < l.partitions && added >= expected {
			polled = l.partitions
			added = topic.added(b, polled)
		}
		if added > s.Before && expected == 0 {
			remaining := time.Since(first) / time.Duration(added-s.Before) * time.Duration(l.n-added)
			pause = min(max(minPollInterval, remaining/10), maxPollInterval)
		}
		switch now := time.Now(); {
		case added > seen:
			seen, last, cpu, idle = added, now, harness.CPU(p.PID()), now
			if seen >= l.n {
				servers.read(&s)
			}
		case !p.Running() || now.Sub(idle) > harness.Patience:
			b.Fatalf("%s stalled at %d of %d events:\n%s", c.program, topic.added(b, l.partitions), l.n, p.Log())
		}
	}
	s.Start, s.Elapsed = first.Sub(began).Seconds(), last.Sub(first).Seconds()
	s.StartCPU, s.CPU = boot.Seconds(), (cpu - boot).Seconds()
	s.PeakRSS = float64(p.PeakMemory(b)) / (1 << 20)
	s.Allocations, _ = p.Metric("go_memstats_mallocs_total")
	stop(b, p)
	return s
}

// newClient returns a Kafka client, which the caller must close.
func newClient(b *testing.B, options ...kgo.Opt) *kgo.Client {
	b.Helper()
	client, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(harness.Brokers(b)...)}, options...)...)
	if err != nil {
		b.Fatal(err)
	}
	return client
}

// progress reports how far a topic has grown.
type progress struct {
	client *kgo.Client
	name   string
	base   []int64 // each partition's end offset before the run
}

func newProgress(b *testing.B, topic string, partitions int32) *progress {
	b.Helper()
	client := newClient(b)
	ends, err := kadm.NewClient(client).ListEndOffsets(b.Context(), topic)
	if err == nil {
		err = ends.Error()
	}
	if err != nil {
		b.Fatal(err)
	}
	p := &progress{client: client, name: topic, base: make([]int64, partitions)}
	ends.Each(func(o kadm.ListedOffset) { p.base[o.Partition] = o.Offset })
	return p
}

// added returns the number of new offsets in the first n partitions. Unlike kadm, it requests no metadata.
func (p *progress) added(b *testing.B, n int32) (sum int) {
	b.Helper()
	topic := kmsg.ListOffsetsRequestTopic{Topic: p.name}
	for i := range n {
		topic.Partitions = append(topic.Partitions, kmsg.ListOffsetsRequestTopicPartition{Partition: i, CurrentLeaderEpoch: -1, Timestamp: -1})
	}
	request := kmsg.NewPtrListOffsetsRequest()
	request.Topics = append(request.Topics, topic)
	response, err := request.RequestWith(b.Context(), p.client)
	if err != nil {
		b.Fatal(err)
	}
	for _, t := range response.Topics {
		for _, end := range t.Partitions {
			if err := kerr.ErrorForCode(end.ErrorCode); err != nil {
				b.Fatalf("end offset of partition %d: %v", end.Partition, err)
			}
			sum += int(end.Offset - p.base[end.Partition])
		}
	}
	return sum
}
