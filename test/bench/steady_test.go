package main

import (
	"bytes"
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/harness"
)

// BenchmarkSteady has 1,000 events a second committed one by one, and 5,000
// ten at a time, and takes the time from the return of each commit to the consumer.
func BenchmarkSteady(b *testing.B) {
	one := func(by string, r relay) *contender {
		return enter(b, newPostgres(b), by, r) // with a database of its own: nobody has the other's load for a backlog
	}
	contenders := []*contender{one(ours, outboxd{})}
	for _, heap := range heaps() {
		contenders = append(contenders, one(theirs+heap.note, debezium{heap: heap.size, lowLatency: true}))
	}
	contenders = append(contenders, contenders[0].control())
	contenders[0].steady(b) // does not count: the first turn on new servers is slower, whoever has it
	for round := range *rounds {
		for _, c := range contenders {
			for _, s := range c.steady(b) {
				record(b, round, s)
			}
		}
	}
}

const (
	writers = 8
	warmUp  = 3 * time.Second // of each load, which does not count
	counted = 10 * time.Second
)

// steady starts the relay where it stopped the last time, lets it catch up with
// a backlog, which warms it up, and puts it under both loads.
func (c *contender) steady(b *testing.B) []Sample {
	b.Helper()
	prefix := harness.Unique("steady-") + "."
	harness.CreateTopics(b, partitions, prefix+kind, prefix+first, prefix+"steady-1000", prefix+"steady-5000")
	fillPostgres(b, c.db.(*harness.Postgres), shape{n: min(*events, 100_000), each: 10})
	p := c.start(b, c.dir, prefix)
	defer end(b, p)
	c.ready(b, p)
	insertFirst(b, c.db)
	harness.NewTail(b, prefix+first).WaitRecords(b, 1)
	return []Sample{
		c.load(b, p, prefix, "steady-1000", 1000, 1),
		c.load(b, p, prefix, "steady-5000", 5000, 10),
	}
}

// load commits events for a while, of a type and thus a topic of their own, and measures how late the consumer has them.
func (c *contender) load(b *testing.B, p *harness.Process, prefix, work string, perSecond, each int) Sample {
	b.Helper()
	total := perSecond * int((warmUp+counted)/time.Second)
	log := newDelays(b, prefix+work, total)
	began := time.Now().Add(100 * time.Millisecond)
	every := time.Second * time.Duration(writers*each) / time.Duration(perSecond)
	var next atomic.Int64
	var all sync.WaitGroup
	for w := range writers {
		all.Go(func() {
			for at := began.Add(every * time.Duration(w) / writers); ; at = at.Add(every) {
				from := int(next.Add(int64(each))) - each
				if from >= total {
					return
				}
				time.Sleep(time.Until(at))
				if err := insert(b.Context(), c.db.SQL(), work, w, from, each); err != nil {
					b.Errorf("insert: %v", err)
					return
				}
				log.committed(from, each)
			}
		})
	}
	time.Sleep(time.Until(began.Add(warmUp)))
	used, since := harness.CPU(p.PID()), time.Now()
	all.Wait()
	s := c.sample(work)
	s.Took, s.CPU = time.Since(since).Seconds(), (harness.CPU(p.PID()) - used).Seconds()
	delays := log.wait(b, perSecond*int(warmUp/time.Second))
	s.Events, s.Peak = len(delays), float64(p.PeakMemory(b))/(1<<20)
	s.P50, s.P99, s.Max = delays[len(delays)/2], delays[len(delays)*99/100], delays[len(delays)-1]
	return s
}

// insert commits events from, from+1, … in one transaction. A writer has aggregates of its own.
func insert(ctx context.Context, db *sql.DB, kind string, writer, from, each int) error {
	rows := make([]string, each)
	for i := range rows {
		n := from + i
		rows[i] = fmt.Sprintf(`(gen_random_uuid(), '%s', 'agg-%d-%d', 'created', '{"seq": %d, "fill": "%s"}')`, kind, writer, n%1000, n, strings.Repeat("x", 270))
	}
	_, err := db.ExecContext(ctx, "INSERT INTO outbox VALUES "+strings.Join(rows, ", "))
	return err
}

// delays knows when each event was committed and when it was consumed.
type delays struct {
	mu       sync.Mutex
	commit   []time.Time
	received []time.Time
	left     int
	done     chan struct{}
}

// newDelays follows a topic from its end, for n events.
func newDelays(b *testing.B, topic string, n int) *delays {
	b.Helper()
	d := &delays{commit: make([]time.Time, n), received: make([]time.Time, n), left: n, done: make(chan struct{})}
	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(b)...), kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), kgo.FetchMaxWait(time.Second))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(client.Close)
	placed, cancel := context.WithTimeout(b.Context(), time.Second) // until it stands at the ends
	defer cancel()
	client.PollFetches(placed)
	go func() {
		for {
			fetches := client.PollFetches(context.Background())
			if fetches.IsClientClosed() {
				return
			}
			d.take(fetches, time.Now())
		}
	}()
	return d
}

func (d *delays) take(fetches kgo.Fetches, now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	fetches.EachRecord(func(r *kgo.Record) {
		_, rest, _ := bytes.Cut(r.Value, []byte(`"seq": `))
		number, _, _ := bytes.Cut(rest, []byte(","))
		n, err := strconv.Atoi(string(bytes.TrimRight(number, "}")))
		if err != nil || n >= len(d.received) || !d.received[n].IsZero() {
			return
		}
		d.received[n] = now
		if d.left--; d.left == 0 {
			close(d.done)
		}
	})
}

func (d *delays) committed(from, each int) {
	now := time.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range each {
		d.commit[from+i] = now
	}
}

// wait waits for all events and returns the delays in ms, ascending, without those of the first events.
func (d *delays) wait(b *testing.B, skipped int) []float64 {
	b.Helper()
	select {
	case <-d.done:
	case <-time.After(harness.Patience):
		b.Fatalf("%d events did not arrive", d.left)
	}
	var all []float64
	for n := skipped; n < len(d.commit); n++ {
		all = append(all, d.received[n].Sub(d.commit[n]).Seconds()*1e3)
	}
	slices.Sort(all)
	return all
}
