package main

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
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
	perSecond, perTx := l.perSecond, l.perTx
	total := perSecond * int((warmUp+l.measured)/time.Second)
	servers := newServerMeter(b, c.db)
	log := newLatencyLog(b, prefix+workloadName, total)
	began := time.Now().Add(100 * time.Millisecond)
	every := time.Second * time.Duration(writers*perTx) / time.Duration(perSecond)
	var next atomic.Int64
	var all sync.WaitGroup
	for w := range writers {
		all.Go(func() {
			for at := began.Add(every * time.Duration(w) / writers); ; at = at.Add(every) {
				from := int(next.Add(int64(perTx))) - perTx
				if from >= total {
					return
				}
				time.Sleep(time.Until(at))
				if err := l.insert(b.Context(), c.db, workloadName, w, from, perTx); err != nil {
					b.Errorf("insert: %v", err)
					return
				}
				log.committed(from, perTx)
			}
		})
	}
	time.Sleep(time.Until(began.Add(warmUp)))
	servers.start()
	used, since := harness.CPU(p.PID()), time.Now()
	all.Wait()
	s := c.sample(workloadName)
	s.Elapsed, s.CPU = time.Since(since).Seconds(), (harness.CPU(p.PID()) - used).Seconds()
	servers.read(&s)
	delays := log.wait(b, perSecond*int(warmUp/time.Second))
	s.Events, s.PeakRSS = len(delays), float64(p.PeakMemory(b))/(1<<20)
	s.P50, s.P99 = delays[len(delays)/2], delays[len(delays)*99/100]
	return s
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

// latencyLog records when each event was committed and consumed.
type latencyLog struct {
	mu        sync.Mutex
	commit    []time.Time
	received  []time.Time
	remaining int
	done      chan struct{}
}

// newLatencyLog consumes a topic from its end, expecting n events.
func newLatencyLog(b *testing.B, topic string, n int) *latencyLog {
	b.Helper()
	d := &latencyLog{commit: make([]time.Time, n), received: make([]time.Time, n), remaining: n, done: make(chan struct{})}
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
		if d.remaining--; d.remaining == 0 {
			close(d.done)
		}
	})
}

func (d *latencyLog) committed(from, perTx int) {
	now := time.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range perTx {
		d.commit[from+i] = now
	}
}

// wait waits for all events and returns their sorted latencies in ms, omitting the first skipped events.
func (d *latencyLog) wait(b *testing.B, skipped int) []float64 {
	b.Helper()
	select {
	case <-d.done:
	case <-time.After(harness.Patience):
		b.Fatalf("%d events did not arrive", d.remaining)
	}
	var all []float64
	for n := skipped; n < len(d.commit); n++ {
		all = append(all, d.received[n].Sub(d.commit[n]).Seconds()*1e3)
	}
	slices.Sort(all)
	return all
}
