package main

import (
	"bytes"
	"context"
	"database/sql"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	tickInterval   = 10 * time.Millisecond
	tickAggregates = 60
	reconnectDelay = 5 * time.Millisecond
)

// stream is a steady writer, and a reader of the topics to which several programs publish its events.
//
// The events are numbered, and each is due at a fixed time. A delay counts from then, not from the commit, so it includes
// the time in which the writer could not commit. The reference shares that time: it is a producer that gets each event
// from the writer, directly after the commit. Its delay is no lower bound, because it has timeouts and retries too.
type stream struct {
	owner     *testing.B // the stream and its processes end with this benchmark
	db        harness.Database
	server    string // database name and version
	began     time.Time
	reference *lane
	producer  *kgo.Client
	reader    *kgo.Client

	mu      sync.Mutex
	byTopic map[string]*lane
}

// lane is what the reader has received from one program. stream.mu guards its counts.
type lane struct {
	program string
	prefix  string // of its topics
	stream  *stream

	arrived    map[int]time.Time // by event number
	next       int               // the first event that is outstanding
	newest     [tickAggregates]int
	duplicates int
	reordered  int
}

// impatient makes a client leave a silent broker within a fraction of a second.
var impatient = []kgo.Opt{
	kgo.DialTimeout(300 * time.Millisecond), kgo.RequestTimeoutOverhead(300 * time.Millisecond),
	kgo.MetadataMinAge(50 * time.Millisecond), kgo.MetadataMaxAge(time.Second),
	kgo.RetryBackoffFn(func(int) time.Duration { return 25 * time.Millisecond }),
	kgo.ProduceRequestTimeout(300 * time.Millisecond), kgo.ProducerLinger(0), kgo.UnknownTopicRetries(-1),
	kgo.FetchMaxWait(100 * time.Millisecond), kgo.ConsiderMissingTopicDeletedAfter(time.Hour),
}

// newStream starts to write to the outbox of db, or of whichever standby accepts the writes that db refuses.
func newStream(b *testing.B, db harness.Database, standbys ...harness.Database) *stream {
	b.Helper()
	s := &stream{owner: b, db: db, server: serverVersion(b, db), byTopic: make(map[string]*lane)}
	s.producer = newClient(b, impatient...)
	s.reader = newClient(b, append([]kgo.Opt{kgo.FetchIsolationLevel(kgo.ReadCommitted())}, impatient...)...)
	s.reference = s.newLane(b, byReference)
	s.reference.watch(b, backlogType)
	hosts := []*sql.DB{db.SQL()}
	for _, standby := range standbys {
		hosts = append(hosts, standby.SQL())
	}
	s.began = time.Now()
	var running sync.WaitGroup
	running.Go(func() { s.write(b.Context(), hosts) })
	running.Go(func() { s.read(b.Context()) })
	b.Cleanup(func() {
		running.Wait()
		s.producer.Close()
		s.reader.Close()
	})
	return s
}

func (s *stream) due(n int) time.Time { return s.began.Add(time.Duration(n) * tickInterval) }

// upcoming returns the first event that is not due yet.
func (s *stream) upcoming() int { return int(time.Since(s.began)/tickInterval) + 1 }

// write commits each event when it is due. If it is late, one transaction has all the events that are due.
func (s *stream) write(ctx context.Context, hosts []*sql.DB) {
	for from, host := 0, 0; ctx.Err() == nil; {
		time.Sleep(time.Until(s.due(from)))
		to := s.upcoming()
		statement := insertTicks(backlogType, from, to)
		_, err := hosts[host].ExecContext(ctx, statement)
		for err != nil && ctx.Err() == nil {
			time.Sleep(reconnectDelay)
			host = (host + 1) % len(hosts)
			err = insertUnlessCommitted(ctx, hosts[host], statement, from)
		}
		for ; from < to; from++ {
			s.produce(ctx, backlogType, from)
		}
	}
}

// insertUnlessCommitted repeats a statement that failed, which it may have done after its commit.
func insertUnlessCommitted(ctx context.Context, db *sql.DB, statement string, first int) error {
	var payload []byte
	err := db.QueryRowContext(ctx, "SELECT coalesce((SELECT payload FROM outbox ORDER BY id DESC LIMIT 1), '{}')").Scan(&payload)
	if err != nil {
		return err
	}
	if n, ok := parseTick(payload); ok && n >= first {
		return nil
	}
	_, err = db.ExecContext(ctx, statement)
	return err
}

func insertTicks(aggregateType string, from, to int) string {
	var rows []string
	for n := from; n < to; n++ {
		rows = append(rows, fmt.Sprintf("('%s', '%s', 'created', '%s')", aggregateType, tickKey(n), tickPayload(n)))
	}
	return "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES " + strings.Join(rows, ", ")
}

// produce is the reference's way to Kafka. An event that it fails to deliver counts as missing.
func (s *stream) produce(ctx context.Context, aggregateType string, n int) {
	s.producer.Produce(ctx, &kgo.Record{Topic: s.reference.prefix + aggregateType, Key: []byte(tickKey(n)), Value: []byte(tickPayload(n))}, nil)
}

func tickKey(n int) string { return fmt.Sprint("agg-", n%tickAggregates) }

func tickPayload(n int) string {
	return fmt.Sprintf(`{"fill": "%s", "tick": %d}`, strings.Repeat("x", 270), n)
}

func parseTick(payload []byte) (n int, ok bool) {
	_, number, _ := bytes.Cut(payload, []byte(`"tick":`))
	n, err := strconv.Atoi(string(bytes.Trim(number, " }")))
	return n, err == nil
}

func (s *stream) read(ctx context.Context) {
	for ctx.Err() == nil {
		fetches := s.reader.PollFetches(ctx) // the client retries after an error
		now := time.Now()
		s.mu.Lock()
		fetches.EachRecord(func(r *kgo.Record) { s.byTopic[r.Topic].receive(r.Value, now) })
		s.mu.Unlock()
	}
}

// newLane creates a program's topic.
func (s *stream) newLane(b *testing.B, program string) *lane {
	b.Helper()
	l := &lane{program: program, prefix: harness.Unique("pauses-") + ".", stream: s, arrived: make(map[int]time.Time)}
	harness.CreateTopics(b, partitions, l.prefix+backlogType)
	return l
}

// watch reads one of the lane's topics from its present end.
func (l *lane) watch(b *testing.B, aggregateType string) {
	b.Helper()
	s, topic := l.stream, l.prefix+aggregateType
	s.mu.Lock()
	s.byTopic[topic] = l
	s.mu.Unlock()
	from := make(map[int32]kgo.Offset)
	endOffsets(b, topic).Each(func(o kadm.ListedOffset) { from[o.Partition] = kgo.NewOffset().At(o.Offset) })
	s.reader.AddConsumePartitions(map[string]map[int32]kgo.Offset{topic: from})
}

func endOffsets(b *testing.B, topic string) (ends kadm.ListedOffsets) {
	b.Helper()
	client := newClient(b)
	defer client.Close()
	harness.Eventually(b, topic+" has leaders", func() bool {
		var err error
		ends, err = kadm.NewClient(client).ListEndOffsets(b.Context(), topic)
		return err == nil && len(ends[topic]) > 0 && ends.Error() == nil
	})
	return ends
}

// join waits for the lane's first event, and returns when that arrived. All later events are then expected.
func (l *lane) join(b *testing.B) (first time.Time) {
	b.Helper()
	harness.Eventually(b, l.program+" delivers an event", func() bool {
		l.stream.mu.Lock()
		defer l.stream.mu.Unlock()
		for _, at := range l.arrived {
			if first.IsZero() || at.Before(first) {
				first = at
			}
		}
		l.next = l.stream.upcoming()
		return !first.IsZero()
	})
	return first
}

func (l *lane) receive(payload []byte, now time.Time) {
	n, ok := parseTick(payload)
	if !ok || !l.arrived[n].IsZero() { // a row without a number was published before the lane was watched
		l.duplicates++
		return
	}
	l.arrived[n] = now
	newest := &l.newest[n%tickAggregates]
	if n < *newest {
		l.reordered++
	}
	*newest = max(*newest, n)
	for !l.arrived[l.next].IsZero() {
		l.next++
	}
}

// lag returns for how long the oldest outstanding event has been due.
func (l *lane) lag() time.Duration {
	l.stream.mu.Lock()
	defer l.stream.mu.Unlock()
	return time.Since(l.stream.due(l.next))
}

// mark is a lane's state at the start of a measurement.
type mark struct{ next, duplicates, reordered int }

func (l *lane) mark() mark {
	l.stream.mu.Lock()
	defer l.stream.mu.Unlock()
	return mark{l.next, l.duplicates, l.reordered}
}

// since returns the longest delay and the errors of the events that were outstanding at m or became due before end.
func (l *lane) since(m mark, end time.Time) Sample {
	l.stream.mu.Lock()
	defer l.stream.mu.Unlock()
	s := Sample{Program: l.program, Server: l.stream.server, Duplicates: l.duplicates - m.duplicates, Reordered: l.reordered - m.reordered}
	for n := m.next; l.stream.due(n).Before(end); n++ {
		at, ok := l.arrived[n]
		if !ok {
			at = time.Now()
			s.Missing++
		}
		s.Events++
		s.Pause = max(s.Pause, at.Sub(l.stream.due(n)).Seconds())
	}
	return s
}
