package main

import (
	"fmt"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// BenchmarkStart measures the time from process start until one waiting event is in Kafka.
func BenchmarkStart(b *testing.B) {
	db := newPostgres(b)
	contenders := newContenders(b, db)
	fill(b, db, backlogShape{n: 1, perTx: 1})
	l := newBacklog(b, "start", db)
	for round := range *rounds {
		for _, c := range contenders {
			record(b, round, l.drain(b, c))
		}
	}
}

// BenchmarkIdle measures all relays concurrently with an idle outbox: first on an idle server,
// then with about 5,000 transactions per second on another table.
func BenchmarkIdle(b *testing.B) {
	db := newPostgres(b)
	db.Exec(b, "CREATE TABLE busy (id bigint, filler text)")
	all := newContenders(b, db)
	processes := make([]*harness.Process, len(all))
	for i, c := range all {
		prefix := harness.Unique("watch-") + "."
		harness.CreateTopics(b, 1, prefix+markerType) // for the markers of later contenders
		processes[i] = c.restart(b, prefix)
		c.ready(b, processes[i])
		defer stop(b, processes[i])
	}
	time.Sleep(10 * time.Second) // let startup work finish
	watch := func(workloadName string, events int, during func()) {
		for round := range *rounds {
			used, began := make([]time.Duration, len(all)), time.Now()
			for i, p := range processes {
				used[i] = harness.CPU(p.PID())
			}
			during()
			took := time.Since(began).Seconds()
			for i, p := range processes {
				s := all[i].sample(workloadName)
				s.Events, s.Elapsed, s.CPU = events, took, (harness.CPU(p.PID()) - used[i]).Seconds()
				s.RSS = float64(p.Memory(b)) / (1 << 20)
				record(b, round, s)
			}
		}
	}
	watch("idle", 0, func() { time.Sleep(20 * time.Second) })
	const transactions = 40_000
	watch("foreign-postgres", transactions, func() {
		db.Exec(b, fmt.Sprintf(`DO $$ DECLARE late float; began timestamptz := clock_timestamp(); BEGIN
			SET synchronous_commit = off;
			FOR i IN 1..%d LOOP
				INSERT INTO busy VALUES (i, 'x'); COMMIT;
				late := i / 5000.0 - extract(epoch FROM clock_timestamp() - began);
				IF late > 0.01 THEN PERFORM pg_sleep(late); END IF;
			END LOOP;
			RESET synchronous_commit; END $$`, transactions))
	})
}

// BenchmarkGrowth publishes the batched Postgres backlog, and one with ten times the events and aggregates.
func BenchmarkGrowth(b *testing.B) {
	for i, factor := range []int{1, 10} {
		db := newPostgres(b)
		l := &backlog{workload: "growth", n: factor * *events, partitions: partitions}
		relay := newContender(b, db, []string{byUsualBacklog, byLargeBacklog}[i], outboxd{})
		fill(b, db, backlogShape{n: l.n, perTx: 10, aggregates: factor * aggregates})
		record(b, 0, l.drain(b, relay))
	}
}
