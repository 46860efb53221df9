package main

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/support/harness"
)

// BenchmarkPostgresSteady measures commit-to-consumer latency at 1,000 events per second, one per transaction.
func BenchmarkPostgresSteady(b *testing.B) {
	steadyRounds(b, "postgres")
}

// BenchmarkMySQLSteady does the same on MySQL.
func BenchmarkMySQLSteady(b *testing.B) {
	steadyRounds(b, "mysql")
}

func steadyRounds(b *testing.B, service string) {
	b.Helper()
	workloadName, l := service+"-steady", steadyLoad{1000, 1, measured, insert}
	one := func(program string, r relay) *contender {
		return newContender(b, newDatabase(b, service), program, r) // separate databases, so that no relay publishes another's events
	}
	contenders := []*contender{one(byOutboxd, outboxd{})}
	if service == "postgres" {
		contenders = append(contenders,
			contenders[0].with(byNoLinger, outboxd{"OUTBOXD_KAFKA_LINGER": "0s"}), contenders[0].with(byLongLinger, outboxd{"OUTBOXD_KAFKA_LINGER": "20ms"}))
	}
	if *baselinePath != "" {
		contenders = append(contenders, one(byBaseline, baseline{}))
	}
	for _, heap := range heaps() {
		contenders = append(contenders, one(byDebezium+heap.suffix, debezium{heap: heap.size, lowLatency: true}))
	}
	contenders[0].steady(b, workloadName, l) // discarded: the first run on new servers is slower
	for round := range *rounds {
		for _, c := range contenders {
			record(b, round, c.steady(b, workloadName, l))
		}
	}
}

const (
	writers  = 8
	warmUp   = 3 * time.Second // not measured
	measured = 10 * time.Second
)

// steady resumes the relay, warms it up with a backlog, and measures it under the load.
func (c *contender) steady(b *testing.B, workloadName string, l steadyLoad) Sample {
	b.Helper()
	prefix := harness.Unique("steady-") + "."
	harness.CreateTopics(b, partitions, prefix+backlogType, prefix+markerType, prefix+workloadName)
	fill(b, c.db, backlogShape{n: min(*events, 100_000), perTx: 10})
	p := c.start(b, c.dir, prefix)
	defer stop(b, p)
	c.ready(b, p)
	insertMarker(b, c.db)
	harness.NewTail(b, prefix+markerType).WaitRecords(b, 1)
	return c.measureLatency(b, p, prefix, workloadName, l)
}

// steadyLoad is a fixed rate of events.
type steadyLoad struct {
	perSecond, perTx int
	measured         time.Duration // after warmUp
	insert           func(ctx context.Context, db harness.Database, kind string, writer, from, perTx int) error
}

// measureLatency commits events at a fixed rate, to a topic named after the workload.
func (c *contender) measureLatency(b *testing.B, p *harness.Process, prefix, workloadName string, l steadyLoad) Sample {
	b.Helper()
	servers := newServerMeter(b, c.db)
	log := newLatencyLog(b, prefix+workloadName, l.perSecond*int((warmUp+l.measured)/time.Second))
	var writing sync.WaitGroup
	writing.Go(func() { l.write(b, c.db, workloadName, log) })
	time.Sleep(warmUp)
	servers.start()
	used, since := harness.CPU(p.PID()), time.Now()
	writing.Wait()
	s := c.sample(workloadName)
	s.Elapsed, s.CPU = time.Since(since).Seconds(), (harness.CPU(p.PID()) - used).Seconds()
	servers.read(&s)
	s.Events = log.read(b, &s, since, time.Now())
	s.PeakRSS = float64(p.PeakMemory(b)) / (1 << 20)
	return s
}

// write commits as many events as the log expects.
func (l steadyLoad) write(b *testing.B, db harness.Database, kind string, log *latencyLog) {
	b.Helper()
	began := time.Now()
	every := time.Second * time.Duration(writers*l.perTx) / time.Duration(l.perSecond)
	var all sync.WaitGroup
	for w := range writers {
		all.Go(func() {
			for at := began.Add(every * time.Duration(w) / writers); ; at = at.Add(every) {
				from, ok := log.take(l.perTx)
				if !ok {
					return
				}
				time.Sleep(time.Until(at))
				sent := time.Now()
				if err := l.insert(b.Context(), db, kind, w, from, l.perTx); err != nil {
					b.Errorf("insert: %v", err)
					return
				}
				log.committed(from, l.perTx, sent)
			}
		})
	}
	all.Wait()
}

// insert commits perTx events, numbered consecutively, in one transaction. Writers do not share aggregates.
func insert(ctx context.Context, db harness.Database, kind string, writer, from, perTx int) error {
	rows := make([]string, perTx)
	for i := range rows {
		n := from + i
		rows[i] = fmt.Sprintf(`(%s, '%s', 'agg-%d-%d', 'created', '{"seq": %d, "fill": "%s"}')`, uuid(db), kind, writer, n%1000, n, strings.Repeat("x", 270))
	}
	_, err := db.SQL().ExecContext(ctx, "INSERT INTO outbox VALUES "+strings.Join(rows, ", "))
	return err
}

// latencyLog records when each event was sent to the database, committed and consumed.
type latencyLog struct {
	mu                       sync.Mutex
	sent, commit, received   []time.Time
	expected, taken, arrived int
}

// newLatencyLog consumes a topic from its end, expecting n events.
func newLatencyLog(b *testing.B, topic string, n int) *latencyLog {
	b.Helper()
	d := &latencyLog{sent: make([]time.Time, n), commit: make([]time.Time, n), received: make([]time.Time, n), expected: n}
	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(b)...), kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), kgo.FetchMaxWait(time.Second))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(client.Close)
	ctx, cancel := context.WithTimeout(b.Context(), time.Second) // time to resolve the end offsets
	defer cancel()
	client.PollFetches(ctx)
	go func() {
		for {
			fetches := client.PollFetches(context.Background())
			if fetches.IsClientClosed() {
				return
			}
			d.consume(fetches, time.Now())
		}
	}()
	return d
}

func (d *latencyLog) consume(fetches kgo.Fetches, now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	fetches.EachRecord(func(r *kgo.Record) {
		_, rest, _ := bytes.Cut(r.Value, []byte(`"seq":`))
		number, _, _ := bytes.Cut(rest, []byte(","))
		n, err := strconv.Atoi(string(bytes.Trim(number, " }")))
		if err != nil || n >= len(d.received) || !d.received[n].IsZero() {
			return
		}
		d.received[n] = now
		d.arrived++
	})
}

// take numbers the next events, unless the log is full.
func (d *latencyLog) take(n int) (from int, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.taken >= d.expected {
		return 0, false
	}
	d.taken += n
	return d.taken - n, true
}

// cutShort expects no further events than the writers have begun.
func (d *latencyLog) cutShort() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.expected = d.taken
}

func (d *latencyLog) committed(from, perTx int, sent time.Time) {
	now := time.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range perTx {
		d.sent[from+i], d.commit[from+i] = sent, now
	}
}

// read waits for all events. It stores in s the latencies of those that were written between two times, and returns
// their number.
func (d *latencyLog) read(b *testing.B, s *Sample, from, to time.Time) int {
	b.Helper()
	harness.Eventually(b, "all events have arrived", func() bool {
		d.mu.Lock()
		defer d.mu.Unlock()
		return d.arrived == d.expected
	})
	var commits, deliveries []float64 // in ms
	for n := range d.expected {
		if d.commit[n].After(from) && d.sent[n].Before(to) {
			commits = append(commits, d.commit[n].Sub(d.sent[n]).Seconds()*1e3)
			deliveries = append(deliveries, d.received[n].Sub(d.commit[n]).Seconds()*1e3)
		}
	}
	if len(commits) == 0 {
		b.Fatal("no event was written during the measurement")
	}
	s.CommitP50, s.CommitP99 = percentiles(commits)
	s.P50, s.P99 = percentiles(deliveries)
	return len(commits)
}

func percentiles(all []float64) (p50, p99 float64) {
	slices.Sort(all)
	return all[len(all)/2], all[len(all)*99/100]
}
