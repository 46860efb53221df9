package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	purgeAfter = 3 * time.Second
	// maxLag is the most that purging and marking may trail the load and still count as keeping up. A row waits for
	// up to two passes, each of which takes up to ten seconds.
	maxLag = 20 * time.Second
)

// BenchmarkMaintenance measures latency without and with continuous purging and marking: under the steady load, and
// under one that saturates two cores. Each round of each takes over a minute.
func BenchmarkMaintenance(b *testing.B) {
	// Each lasts for about six passes of the purge, which tells a constant lag from a growing one.
	loads := []steadyLoad{{1000, 1, time.Minute, insertPlain}, {5000, 10, 30 * time.Second, insertPlain}}
	for _, l := range loads {
		for _, service := range []string{"postgres", "mysql"} {
			b.Run(fmt.Sprint(service, "-", l.perSecond), func(b *testing.B) { maintenanceRounds(b, service, l) })
		}
	}
}

func maintenanceRounds(b *testing.B, service string, l steadyLoad) {
	b.Helper()
	warmBroker(b)
	for round := range *rounds {
		for i := range 2 {
			maintain := (round+i)%2 == 1 // the order alternates, so that neither is always first
			s := measureMaintenance(b, service, l, maintain)
			record(b, round, s)
			if lag := max(s.MarkLag, s.PurgeLag); lag > maxLag.Seconds() {
				fmt.Fprintf(os.Stderr, "%s: purging or marking does not keep up: it trails by %.1f s\n", s.Workload, lag)
			}
		}
	}
}

// measureMaintenance makes one run on a new database.
func measureMaintenance(b *testing.B, service string, l steadyLoad, maintain bool) Sample {
	b.Helper()
	db := newMaintainedOutbox(b, service)
	c := &contender{relay: outboxd{}, program: byOutboxd, db: db, name: harness.Unique("bench_"), server: serverVersion(b, db)}
	if maintain {
		c.relay, c.program = outboxd{"OUTBOXD_PURGE_AFTER": purgeAfter.String(), "OUTBOXD_MARK_DELIVERED": "published_at = now()"}, byMaintaining
	}
	prefix, workloadName := harness.Unique("maintenance-")+".", fmt.Sprintf("maintenance-%s-%d", service, l.perSecond)
	harness.CreateTopics(b, partitions, prefix+workloadName)
	p := c.start(b, b.TempDir(), prefix)
	defer stop(b, p)
	c.ready(b, p)
	s := c.measureLatency(b, p, prefix, workloadName, l)
	if maintain {
		var rows, unmarked float64
		if err := db.SQL().QueryRowContext(b.Context(), "SELECT count(*), count(*) - count(published_at) FROM outbox").Scan(&rows, &unmarked); err != nil {
			b.Fatal(err)
		}
		s.MarkLag = unmarked / float64(l.perSecond)
		s.PurgeLag = max(0, rows/float64(l.perSecond)-purgeAfter.Seconds())
		if failures, _ := p.Metric("outboxd_purge_errors_total"); failures > 0 {
			b.Errorf("purging failed %v times:\n%s", failures, p.Log())
		}
	}
	return s
}

// newMaintainedOutbox creates a table with a serial id, which outboxd may purge and mark.
func newMaintainedOutbox(b *testing.B, service string) harness.Database {
	b.Helper()
	db := harness.NewDatabase(b, service)
	db.CreateOutbox(b, harness.Plain)
	if m, ok := db.(*harness.MySQL); ok {
		m.Exec(b, fmt.Sprintf("GRANT UPDATE, DELETE ON %s.outbox TO %s", m.Name, m.Name))
	}
	return db
}

// insertPlain is insert for a table with a serial id and a creation time.
func insertPlain(ctx context.Context, db harness.Database, kind string, writer, from, perTx int) error {
	rows := make([]string, perTx)
	for i := range rows {
		n := from + i
		rows[i] = fmt.Sprintf(`('%s', 'agg-%d-%d', 'created', '{"seq": %d, "fill": "%s"}')`, kind, writer, n%1000, n, strings.Repeat("x", 270))
	}
	_, err := db.SQL().ExecContext(ctx, "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES "+strings.Join(rows, ", "))
	return err
}
