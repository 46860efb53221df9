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
	maintenanceRate = 5000 // events per second
	purgeAfter      = 3 * time.Second
	// maxLag is the most that purging and marking may trail the load and still count as keeping up. A row waits for
	// up to two passes, each of which takes about five seconds.
	maxLag          = 10 * time.Second
	maintenanceTime = 3 * measured // long enough to tell a constant lag from a growing one
)

// BenchmarkMaintenance measures latency at 5,000 events per second without and with continuous purging and marking.
// Each round takes over two minutes.
func BenchmarkMaintenance(b *testing.B) {
	warmBroker(b)
	for _, service := range []string{"postgres", "mysql"} {
		var samples []Sample
		for round := range *rounds {
			for i := range 2 {
				s := measureMaintenance(b, service, (round+i)%2 == 1) // the order alternates, so that neither is always first
				record(b, round, s)
				s.Round = round + 1
				samples = append(samples, s)
			}
		}
		plain, maintained := filterSamples(samples, samples[0].Workload, byOutboxd), filterSamples(samples, samples[0].Workload, byMaintaining)
		markLag := spreadOf(maintained, func(s Sample) float64 { return s.MarkLag }).high
		purgeLag := spreadOf(maintained, func(s Sample) float64 { return s.PurgeLag }).high
		fmt.Fprintf(os.Stderr, "%s, with / without purging and marking: p99 %s, events/s %s; largest lag of marking %.1f s, of purging %.1f s; keeps up: %t\n",
			service, ratio(maintained, plain, p99).text(formatRatio), ratio(maintained, plain, rate).text(formatRatio),
			markLag, purgeLag, max(markLag, purgeLag) <= maxLag.Seconds())
	}
}

// measureMaintenance makes one run on a new database.
func measureMaintenance(b *testing.B, service string, maintain bool) Sample {
	b.Helper()
	db := harness.NewDatabase(b, service)
	db.CreateOutbox(b, harness.Plain)
	if m, ok := db.(*harness.MySQL); ok {
		m.Exec(b, fmt.Sprintf("GRANT UPDATE, DELETE ON %s.outbox TO %s", m.Name, m.Name))
	}
	c := &contender{relay: outboxd{}, program: byOutboxd, db: db, name: harness.Unique("bench_"), server: serverVersion(b, db)}
	if maintain {
		c.relay, c.program = outboxd{"OUTBOXD_PURGE_AFTER": purgeAfter.String(), "OUTBOXD_MARK_DELIVERED": "published_at = now()"}, byMaintaining
	}
	prefix, workloadName := harness.Unique("maintenance-")+".", "maintenance-"+service
	harness.CreateTopics(b, partitions, prefix+workloadName)
	p := c.start(b, b.TempDir(), prefix)
	defer stop(b, p)
	c.ready(b, p)
	s := c.measureLatency(b, p, prefix, workloadName, steadyLoad{maintenanceRate, 10, maintenanceTime, insertPlain})
	if maintain {
		var rows, unmarked float64
		if err := db.SQL().QueryRowContext(b.Context(), "SELECT count(*), count(*) - count(published_at) FROM outbox").Scan(&rows, &unmarked); err != nil {
			b.Fatal(err)
		}
		s.MarkLag, s.PurgeLag = unmarked/maintenanceRate, max(0, rows/maintenanceRate-purgeAfter.Seconds())
		if failures, _ := p.Metric("outboxd_purge_errors_total"); failures > 0 {
			b.Errorf("purging failed %v times:\n%s", failures, p.Log())
		}
	}
	return s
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
