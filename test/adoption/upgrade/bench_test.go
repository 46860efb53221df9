package upgrade

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/release"
	"github.com/outboxd/outboxd/test/support/harness"
)

var (
	benchRows   = flag.Int("rows", 1_000_000, "number of rows in the benchmark's table, of which 1% are the gap")
	benchRounds = flag.Int("rounds", 3, "number of runs per binary and command")
)

// memoryBudget is the peak RSS in MiB that each command must stay within.
const memoryBudget = 160

// usage is what one command took.
type usage struct {
	wall, cpu float64 // seconds
	peakRSS   float64 // MiB
}

// BenchmarkAgainstRelease compares recover, verify and purge with those of the latest release. Every recovery starts from
// the same state, and each binary continues from the checkpoint that its own recovery saved. It purges the server's binlog.
func BenchmarkAgainstRelease(b *testing.B) {
	for _, service := range []string{"postgres", "mysql"} {
		b.Run(service, func(b *testing.B) {
			released, current := binaries(b)
			gap := newLostGap(b, service)
			recovers, verifies, purges := map[string][]usage{}, map[string][]usage{}, map[string][]usage{}
			order := []string{current, released}
			for range *benchRounds {
				for _, binary := range order {
					gap.restore(b)
					recovers[binary] = append(recovers[binary], gap.measureRecover(b, binary))
					verified, _ := gap.measure(b, binary, "verify")
					verifies[binary] = append(verifies[binary], verified)
					purges[binary] = append(purges[binary], gap.measurePurge(b, binary))
				}
				slices.Reverse(order)
			}
			report(b, service+" recover", recovers[current], recovers[released])
			report(b, service+" verify", verifies[current], verifies[released])
			report(b, service+" purge", purges[current], purges[released])
		})
	}
}

// lostGap is a stopped connector that has not read its table's last rows. They have a topic of their own, so that a
// recovery can be undone.
type lostGap struct {
	db         harness.Database
	command    harness.Command
	rows       int
	topic      string // of the gap
	checkpoint []byte // as the current binary saved it before the gap
}

const benchPartitions = 6

func newLostGap(b *testing.B, service string) *lostGap {
	b.Helper()
	g := &lostGap{db: harness.NewDatabase(b, service), rows: *benchRows / 100}
	g.db.CreateOutbox(b, harness.Plain)
	g.command = harness.Command{Dir: b.TempDir(), Env: map[string]string{
		"OUTBOXD_SOURCE_URL": g.db.URL("cdc"), "OUTBOXD_KAFKA_BROKERS": strings.Join(harness.Brokers(b), ","),
		"OUTBOXD_CHECKPOINT": "file:checkpoint", "OUTBOXD_START": "snapshot", "OUTBOXD_LOG_LEVEL": "info",
	}}
	deliveredType, delivered := harness.Unique("delivered-"), *benchRows-g.rows
	harness.CreateTopics(b, benchPartitions, "outbox.event."+deliveredType)
	g.insert(b, deliveredType, delivered-1)
	p := harness.Start(b, g.command)
	waitDelivered := func(n int) {
		harness.Eventually(b, "the rows are delivered", func() bool {
			got, _ := p.Metric("outboxd_events_delivered_total")
			return int(got) >= n
		})
	}
	waitDelivered(delivered - 1)
	g.insert(b, deliveredType, 1) // comes from the log, so the snapshot has ended once it is delivered
	waitDelivered(delivered)
	p.Stop(b)

	var err error
	if g.checkpoint, err = os.ReadFile(g.checkpointPath()); err != nil {
		b.Fatal(err)
	}
	gapType := harness.Unique("gap-")
	g.topic = "outbox.event." + gapType
	harness.CreateTopics(b, benchPartitions, g.topic)
	g.insert(b, gapType, g.rows)
	g.exec(b, "CREATE TABLE spare AS SELECT * FROM outbox")
	if db, ok := g.db.(*harness.MySQL); ok {
		g.exec(b, fmt.Sprintf("GRANT DELETE ON %s.* TO %[1]s", db.Name))
	}
	return g
}

func (g *lostGap) checkpointPath() string { return filepath.Join(g.command.Dir, "checkpoint") }

// insert commits n rows with payloads of about 100 bytes, over 10,000 aggregates. Each statement leaves a gap in the
// ids, which MySQL does by itself.
func (g *lostGap) insert(b *testing.B, aggregateType string, n int) {
	b.Helper()
	const batch = 10_000
	statement := `INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT '%s', 'agg-' || n, 'created', jsonb_build_object('seq', n, 'fill', repeat('x', 70)) FROM generate_series(0, %d - 1) n;
		SELECT nextval('outbox_id_seq')`
	if _, ok := g.db.(*harness.MySQL); ok {
		statement = `INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
			WITH RECURSIVE s(k) AS (SELECT 0 UNION ALL SELECT k + 1 FROM s WHERE k < 99)
			SELECT '%s', CONCAT('agg-', n), 'created', JSON_OBJECT('seq', n, 'fill', REPEAT('x', 70))
			FROM (SELECT a.k * 100 + b.k AS n FROM s a, s b) numbers WHERE n < %d`
	}
	for ; n > 0; n -= batch {
		if _, err := g.db.SQL().ExecContext(b.Context(), fmt.Sprintf(statement, aggregateType, min(n, batch))); err != nil {
			b.Fatal(err)
		}
	}
}

func (g *lostGap) exec(b *testing.B, statement string) {
	b.Helper()
	if _, err := g.db.SQL().ExecContext(b.Context(), statement); err != nil {
		b.Fatal(err)
	}
}

// restore undoes the last recovery and purge, if any, and loses the log.
func (g *lostGap) restore(b *testing.B) {
	b.Helper()
	g.exec(b, "TRUNCATE outbox")
	g.exec(b, "INSERT INTO outbox SELECT * FROM spare")
	if _, ok := g.db.(*harness.Postgres); ok {
		g.exec(b, "VACUUM ANALYZE") // otherwise autovacuum runs during some of the rounds
	}
	if err := os.WriteFile(g.checkpointPath(), g.checkpoint, 0o600); err != nil {
		b.Fatal(err)
	}
	harness.DeleteTopic(b, g.topic)
	harness.CreateTopics(b, benchPartitions, g.topic)
	g.db.LosePosition(b)
}

// measureRecover requires recover to publish exactly the gap.
func (g *lostGap) measureRecover(b *testing.B, binary string) usage {
	b.Helper()
	u, out := g.measure(b, binary, "recover", "--yes", "--json")
	var result struct{ Published int }
	if err := json.Unmarshal([]byte(out), &result); err != nil || result.Published != g.rows {
		b.Fatalf("%s recover: want %d published events, got %v\n%s", binary, g.rows, err, out)
	}
	return u
}

// measurePurge requires purge to delete every row.
func (g *lostGap) measurePurge(b *testing.B, binary string) usage {
	b.Helper()
	u, out := g.measure(b, binary, "purge", "--older-than", "0s", "--yes", "--json")
	var result struct{ Tables []struct{ Deleted int } }
	if err := json.Unmarshal([]byte(out), &result); err != nil || result.Tables[0].Deleted != *benchRows {
		b.Fatalf("%s purge: want %d deleted rows, got %v\n%s", binary, *benchRows, err, out)
	}
	return u
}

// measure runs a command that must succeed. It samples CPU time and peak memory while the process runs.
func (g *lostGap) measure(b *testing.B, binary string, args ...string) (u usage, stdout string) {
	b.Helper()
	c := g.command
	c.Binary, c.Args = binary, args
	began, p := time.Now(), harness.Start(b, c)
	for ; p.Running(); time.Sleep(10 * time.Millisecond) {
		u.cpu = max(u.cpu, harness.CPU(p.PID()).Seconds())
		u.peakRSS = max(u.peakRSS, float64(harness.PeakMemory(p.PID()))/(1<<20))
	}
	u.wall = time.Since(began).Seconds()
	if code := p.Wait(b); code != 0 {
		b.Fatalf("%s %v: exit code %d\n%s", binary, args, code, p.Stdout())
	}
	fmt.Fprintf(os.Stderr, "%s %s %s: %.2f s, CPU %.2f s, %.0f MiB\n", g.db.Service(), filepath.Base(binary), args[0], u.wall, u.cpu, u.peakRSS)
	return u, p.Stdout()
}

// report prints the median times of both binaries with the range of their ratio within a round, and the highest peak
// memory. Only memory can fail the benchmark, because times vary from run to run.
func report(b *testing.B, what string, current, released []usage) {
	b.Helper()
	compare := func(value func(usage) float64) string {
		var ours, theirs, ratios []float64
		for i := range current {
			ours, theirs = append(ours, value(current[i])), append(theirs, value(released[i]))
			ratios = append(ratios, ours[i]/theirs[i])
		}
		return fmt.Sprintf("%.2f / %.2f s, ratio %.2f (%.2f to %.2f)", median(ours), median(theirs), median(ratios), slices.Min(ratios), slices.Max(ratios))
	}
	peak := func(runs []usage) (highest float64) {
		for _, u := range runs {
			highest = max(highest, u.peakRSS)
		}
		return highest
	}
	fmt.Fprintf(os.Stderr, "%s, %d rows, current / %s: wall %s; CPU %s; peak RSS %.0f / %.0f MiB\n", what, *benchRows, release.Latest().Version,
		compare(func(u usage) float64 { return u.wall }), compare(func(u usage) float64 { return u.cpu }), peak(current), peak(released))
	if peak(current) > memoryBudget {
		b.Errorf("%s used %.0f MiB, more than %d", what, peak(current), memoryBudget)
	}
}

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}
