package main

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// BenchmarkVisibility measures a backlog, and latency at 1,000 events per second, without and with
// OUTBOXD_WAIT_FOR_VISIBILITY. Each sample has the rate of the one and the latency of the other.
func BenchmarkVisibility(b *testing.B) {
	for _, service := range []string{"postgres", "mysql", "mariadb"} {
		b.Run(service, func(b *testing.B) { visibilityRounds(b, service) })
	}
}

func visibilityRounds(b *testing.B, service string) {
	b.Helper()
	db := newDatabase(b, service)
	plain := newContender(b, db, byOutboxd, outboxd{})
	waiting := plain.with(byVisibility, outboxd{"OUTBOXD_WAIT_FOR_VISIBILITY": "true"})
	fill(b, db, backlogShape{n: *events, perTx: 10})
	l := newBacklog(b, "visibility-"+service, db)
	l.warmUp(b, plain)
	contenders := []*contender{plain, waiting}
	for round := range *rounds {
		for i := range contenders {
			c := contenders[(round+i)%2] // the order alternates, so that neither is always first
			s, steady := l.drain(b, c), c.latencyOnNewDatabase(b, l.workload)
			s.P50, s.P99 = steady.P50, steady.P99
			record(b, round, s)
		}
	}
}

// latencyOnNewDatabase measures c's relay without adding to its backlog.
func (c *contender) latencyOnNewDatabase(b *testing.B, workloadName string) Sample {
	b.Helper()
	fresh := &contender{relay: c.relay, db: harness.NewDatabase(b, c.db.Service()), name: harness.Unique("bench_")}
	fresh.db.CreateOutbox(b, harness.Plain)
	prefix := harness.Unique("visibility-") + "."
	harness.CreateTopics(b, partitions, prefix+workloadName)
	p := fresh.start(b, b.TempDir(), prefix)
	defer stop(b, p)
	fresh.ready(b, p)
	return fresh.measureLatency(b, p, prefix, workloadName, steadyLoad{1000, 1, measured, insertPlain})
}
