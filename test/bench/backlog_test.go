package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
	"github.com/outboxd/outboxd/test/load"
)

const (
	partitions = 6
	aggregates = 10_000
)

// backlog is a database with committed events that every contender publishes in its turn.
type backlog struct {
	work       string
	n          int
	events     []checker.Event // what it consists of; nil: nobody looks
	partitions int32           // of the topic
}

// BenchmarkPostgresBacklog has 500,000 events wait, ten a transaction.
func BenchmarkPostgresBacklog(b *testing.B) {
	all := enterAll(b, newPostgres(b))
	exactly := *all[0]
	exactly.relay, exactly.by, exactly.level = outboxd{"OUTBOXD_DELIVERY": "exactly-once", "OUTBOXD_START": "now"}, once, checker.Committed // from the slot's place
	postgresBacklog(b, "postgres-backlog", 10, slices.Insert(all, 1, &exactly))
}

// BenchmarkPostgresSingleBacklog is the same with one a transaction.
func BenchmarkPostgresSingleBacklog(b *testing.B) {
	postgresBacklog(b, "postgres-backlog-single", 1, withoutControl(enterAll(b, newPostgres(b))))
}

func newPostgres(b *testing.B) *harness.Postgres {
	b.Helper()
	db := harness.NewPostgres(b, "postgres")
	db.CreateOutbox(b, harness.Debezium)
	return db
}

func postgresBacklog(b *testing.B, work string, each int, all []*contender) {
	b.Helper()
	db := all[0].db.(*harness.Postgres)
	fillPostgres(b, db, shape{n: *events, each: each})
	ways := []int{woken, sleeping}
	newBacklog(b, work, db).turns(b, all, func() time.Duration {
		least := time.Duration(math.MaxInt64)
		for _, how := range ways {
			if took := readRaw(b, all[0], *events, how); took < least {
				least, ways = took, []int{how} // the faster one goes on alone
			}
		}
		return least
	})
}

// BenchmarkMySQLBacklog has 500,000 events wait, ten a transaction, each inserted alone.
func BenchmarkMySQLBacklog(b *testing.B) {
	db := harness.NewMySQL(b, "mysql")
	db.CreateOutbox(b, harness.Debezium)
	all := withoutControl(enterAll(b, db))
	db.Exec(b, "FLUSH BINARY LOGS")
	fillMySQL(b, db, *events)
	newBacklog(b, "mysql-backlog", db).turns(b, all, func() time.Duration { return copyLog(b, db) })
}

func newBacklog(b *testing.B, work string, db harness.Database) *backlog {
	b.Helper()
	l := &backlog{work: work, events: committed(b, db), partitions: partitions}
	l.n = len(l.events)
	return l
}

// turns has everybody read the backlog once a round.
func (l *backlog) turns(b *testing.B, contenders []*contender, raw func() time.Duration) {
	b.Helper()
	for round := range *rounds {
		record(b, round, Sample{Work: l.work, By: limit, Events: l.n, Took: raw().Seconds()})
		if l.work == "postgres-backlog" {
			s := produce(b, l.n)
			s.Work = l.work
			record(b, round, s)
		}
		for _, c := range contenders {
			record(b, round, l.drain(b, c))
		}
	}
}

// committed reads the backlog.
func committed(b *testing.B, db harness.Database) []checker.Event {
	b.Helper()
	events := db.CommittedEvents(b, checker.Debezium)
	return slices.DeleteFunc(events, func(e checker.Event) bool { return strings.HasSuffix(e.Topic, first) })
}

// The aggregate types of the backlog, and of the event before it.
const (
	kind  = "order"
	first = "first"
)

// uuid is a new one in SQL.
func uuid(db harness.Database) string {
	if db.Dialect() == load.MySQL {
		return "uuid()"
	}
	return "gen_random_uuid()"
}

func insertFirst(b *testing.B, db harness.Database) {
	b.Helper()
	statement := fmt.Sprintf(`INSERT INTO outbox VALUES (%s, '%s', 'one', 'created', '{"seq": 1}')`, uuid(db), first)
	if _, err := db.SQL().ExecContext(b.Context(), statement); err != nil {
		b.Fatal(err)
	}
}

// shape is what events are committed.
type shape struct {
	n, each    int // each: in a transaction
	aggregates int // 0: as in every other backlog
}

// fillPostgres commits events.
func fillPostgres(b *testing.B, db *harness.Postgres, s shape) {
	b.Helper()
	s.aggregates = cmp.Or(s.aggregates, aggregates)
	db.Exec(b, fmt.Sprintf(`DO $$ BEGIN
		SET synchronous_commit = off;
		FOR i IN 0..%[1]d BY %[2]d LOOP
			INSERT INTO outbox SELECT gen_random_uuid(), '%[3]s', 'agg-' || n %% %[4]d, 'created', jsonb_build_object('seq', n, 'amount', n / 4.0, 'fill', repeat('x', 250))
				FROM generate_series(i, least(i + %[2]d, %[1]d + 1) - 1) n;
			COMMIT;
		END LOOP;
		RESET synchronous_commit; -- the session may serve a writer whose delays count
		END $$`, s.n-1, s.each, kind, s.aggregates))
}

// fillMySQL is the same on MySQL, ten a transaction.
func fillMySQL(b *testing.B, db *harness.MySQL, n int) {
	b.Helper()
	db.Exec(b, fmt.Sprintf(`CREATE PROCEDURE fill(n INT) BEGIN
		DECLARE i INT DEFAULT 0;
		START TRANSACTION;
		WHILE i < n DO
			INSERT INTO outbox VALUES (uuid(), '%s', CONCAT('agg-', i %% %d), 'created', JSON_OBJECT('seq', i, 'amount', i / 4, 'fill', REPEAT('x', 250)));
			SET i = i + 1;
			IF i %% 10 = 0 THEN COMMIT; START TRANSACTION; END IF;
		END WHILE; COMMIT; END`, kind, aggregates))
	db.Exec(b, "CALL fill(?)", n)
}

// drain starts a contender and watches its topic until all events of the backlog are in it.
func (l *backlog) drain(b *testing.B, c *contender) Sample {
	b.Helper()
	prefix := harness.Unique("bench-") + "."
	topic := prefix + kind
	harness.CreateTopics(b, l.partitions, topic, prefix+first)
	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(b)...))
	if err != nil {
		b.Fatal(err)
	}
	defer client.Close()
	admin := kadm.NewClient(client)

	s := c.sample(l.work)
	s.Events = l.n
	began := time.Now()
	p := c.again(b, prefix)
	var begin, last time.Time
	var seen int64
	var boot, cpu time.Duration
	for idle := time.Now(); seen < int64(s.Events) || time.Since(last) < 300*time.Millisecond; time.Sleep(10 * time.Millisecond) {
		ends, err := admin.ListEndOffsets(b.Context(), topic)
		if err != nil {
			b.Fatal(err)
		}
		now, used := time.Now(), harness.CPU(p.PID())
		var all int64
		ends.Each(func(o kadm.ListedOffset) { all += o.Offset })
		switch {
		case all > seen:
			if seen == 0 {
				begin, boot, s.Before = now, used, int(all)
			}
			seen, last, cpu, idle = all, now, used, now
		case !p.Running() || now.Sub(idle) > harness.Patience:
			b.Fatalf("%s stands at %d of %d events:\n%s", c.by, seen, s.Events, p.Log())
		}
	}
	s.Start, s.Took = begin.Sub(began).Seconds(), last.Sub(begin).Seconds()
	s.Boot, s.CPU = boot.Seconds(), (cpu - boot).Seconds()
	s.Peak = float64(p.PeakMemory(b)) / (1 << 20)
	s.Allocations, _ = p.Metric("go_memstats_mallocs_total")
	end(b, p)
	if l.events != nil {
		s.judge(b, l.events, harness.RecordsAt(b, c.level, topic))
	}
	return s
}

// judge compares what was committed with the records of a topic of any name.
func (s *Sample) judge(b *testing.B, events []checker.Event, records []checker.Record) {
	b.Helper()
	for i := range records {
		records[i].Topic = events[0].Topic
	}
	r := checker.Check(events, records)
	s.Missing, s.Repeated, s.Inverted = r.Missing.Count, r.Duplicates.Count, r.Inversions.Count
}
