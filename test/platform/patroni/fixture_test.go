// Package patroni runs the binary against a Patroni cluster that is set up as docs/connect/patroni.md says. Each test has
// a cluster of its own.
package patroni

import (
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

func TestMain(m *testing.M) { harness.Main(m) }

// recipe is the setup from docs/connect/patroni.md.
type recipe struct {
	cluster, grant, environment, slots string
	walCap, recovery                   string // instead of slots
}

// readRecipe returns the page's code blocks, for a database of the test.
func readRecipe(t *testing.T, database string) recipe {
	t.Helper()
	page, err := os.ReadFile("../../../docs/connect/patroni.md")
	if err != nil {
		t.Fatal(err)
	}
	names := strings.NewReplacer("\n   ", "\n", "shop", database, "TO outboxd", "TO cdc")
	var blocks []string
	for _, m := range regexp.MustCompile("(?s)\n   ```\\w+(\n.*?)\n   ```").FindAllStringSubmatch(string(page), -1) {
		blocks = append(blocks, names.Replace(m[1]))
	}
	if len(blocks) != 6 {
		t.Fatalf("the steps have %d code blocks, want 6", len(blocks))
	}
	return recipe{blocks[0], blocks[1], blocks[2], blocks[3], blocks[4], blocks[5]}
}

// fixture is an outbox on the cluster, and its connector's configuration.
type fixture struct {
	cluster
	*harness.Outbox
	db     *harness.Postgres // connects to the current primary
	slot   string
	recipe recipe
}

func newFixture(t *testing.T, newOutbox func(testing.TB, string, int32) *harness.Outbox) *fixture {
	t.Helper()
	f := &fixture{cluster: cluster{t, harness.Patroni(t)}}
	// The primary is listed first, because a standby that does not have the new database yet would end the attempt.
	harness.Setenv(t, "OUTBOXD_TEST_POSTGRES_PATRONI", "postgres://postgres@"+f.hosts(f.awaitAll())+"/postgres?target_session_attrs=primary")
	f.Outbox = newOutbox(t, "postgres-patroni", 3)
	t.Cleanup(f.release)
	f.db = f.DB.(*harness.Postgres)
	f.slot, f.recipe = f.db.Name+"_outbox", readRecipe(t, f.db.Name)
	f.Env["OUTBOXD_NAME"] = strings.ReplaceAll(f.slot, "_", "-")
	f.Env["OUTBOXD_SOURCE_URL"], _, _ = strings.Cut(f.db.URL("cdc"), "?") // only the hosts, as in the recipe
	for _, member := range f.members {
		f.awaitQuery(member, "the database exists", "SELECT count(*) = 1 FROM pg_database WHERE datname = $1", f.db.Name)
	}
	return f
}

// prepare follows the steps of the recipe before the first start.
func (f *fixture) prepare() {
	f.t.Helper()
	f.configure(f.recipe.cluster)
	f.db.Exec(f.t, f.recipe.grant)
	f.export(f.recipe.environment)
	f.await("sync_standby")
}

// export sets the variables of a shell block, except for the URL.
func (f *fixture) export(block string) {
	for _, m := range regexp.MustCompile(`export (\w+)=(.*)`).FindAllStringSubmatch(block, -1) {
		if m[1] != "OUTBOXD_SOURCE_URL" {
			f.Env[m[1]] = m[2]
		}
	}
}

// copySlot follows the steps of the recipe after the first start. Patroni needs traffic to find a copy safe.
func (f *fixture) copySlot() {
	f.t.Helper()
	f.configure(f.recipe.slots)
	primary := f.await("leader")
	for _, member := range f.members {
		if member != primary {
			f.awaitCopy(member)
		}
	}
	f.awaitAll()
}

func (f *fixture) awaitCopy(member string) {
	f.t.Helper()
	harness.Eventually(f.t, "the copy of the slot is safe on "+member, func() bool {
		time.Sleep(500 * time.Millisecond) // reading the log is expensive
		return slices.ContainsFunc(harness.ServerLog(f.t, member), func(line string) bool {
			return strings.Contains(line, "Logical slot "+f.slot+" is safe to be used after a failover")
		})
	})
}

func (f *fixture) start(args ...string) *harness.Process {
	f.t.Helper()
	return harness.Start(f.t, harness.Command{Args: args, Env: f.Env})
}

func (f *fixture) startActive() *harness.Process {
	f.t.Helper()
	p := f.start()
	p.WaitActive(f.t)
	return p
}

// startLoad starts writers that retry until there is a primary again. The returned function stops them.
func (f *fixture) startLoad() (stop func()) {
	f.t.Helper()
	cfg := f.Load()
	cfg.PerSecond, cfg.RetryOnError = 200, true
	f.awaitWritable()
	l, err := load.Start(f.t.Context(), f.db.SQL(), cfg)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { _, _ = l.Stop() })
	return func() {
		f.t.Helper()
		if _, err := l.Stop(); err != nil {
			f.t.Fatal(err)
		}
	}
}

// awaitWritable also makes the pool drop its connections to a former primary.
func (f *fixture) awaitWritable() {
	f.t.Helper()
	f.db.SQL().SetMaxIdleConns(0)
	f.db.SQL().SetMaxIdleConns(20)
	harness.Eventually(f.t, "there is a primary", func() bool { return f.db.SQL().PingContext(f.t.Context()) == nil })
}

// awaitPublishing waits for events that the load has yet to commit.
func (f *fixture) awaitPublishing(p *harness.Process, after string) {
	f.t.Helper()
	f.awaitWritable()
	want := int(f.db.Int(f.t, "SELECT count(*) FROM outbox")) + 100
	harness.Eventually(f.t, "outboxd publishes after "+after, func() bool {
		if !p.Running() {
			f.t.Fatalf("outboxd exited after %s", after)
		}
		_, events := f.Tail.Counts()
		return events >= want
	})
}

// commitLocally commits n events without waiting for a standby, each for an aggregate of its own.
func (f *fixture) commitLocally(n int) {
	f.t.Helper()
	f.db.Exec(f.t, `INSERT INTO outbox (id, aggregate_type, aggregate_id, event_type, payload)
		SELECT -i, $1, 'unreplicated-' || i, 'created', '{"seq": 1}' FROM generate_series(1, $2::int) i, set_config('synchronous_commit', 'local', true)`, f.Type(), n)
}

// requireStop requires outboxd to exit because of its position, with the texts in its last log line.
func (f *fixture) requireStop(p *harness.Process, texts ...string) {
	f.t.Helper()
	exit, lines := p.Wait(f.t), p.Lines()
	last := lines[len(lines)-1].Text
	f.t.Log(last)
	for _, text := range append(texts, "`outboxd recover`") {
		if exit != 3 || !strings.Contains(last, text) {
			f.t.Fatalf("exit code %d, want 3 and %q", exit, text)
		}
	}
}

func (f *fixture) recover(flags ...string) {
	f.t.Helper()
	if p := f.start(append([]string{"recover", "--yes"}, flags...)...); p.Wait(f.t) != 0 {
		f.t.Fatalf("recover failed:\n%s", p.Stdout())
	}
}

// advice returns the fixes that `outboxd check` prints about Patroni and failover.
func (f *fixture) advice() (fixes []string) {
	f.t.Helper()
	var results []preflight.JSON
	if err := json.Unmarshal([]byte(f.start("check", "--json").Stdout()), &results); err != nil {
		f.t.Fatal(err)
	}
	for _, r := range results {
		if r.ID == "pg.patroni" || r.ID == "pg.failover" {
			fixes = append(fixes, r.Fix...)
		}
	}
	return fixes
}

// failoverWithUnreplicatedRows kills the primary after it has sent p commits that no standby has. It returns the new
// primary once p publishes again.
func (f *fixture) failoverWithUnreplicatedRows(p *harness.Process, old string) string {
	f.t.Helper()
	f.await("sync_standby")
	f.stallReplication(old)
	f.commitLocally(5)
	f.awaitQuery(old, "outboxd has been sent all WAL", "SELECT sent_lsn = pg_current_wal_flush_lsn() FROM pg_stat_replication WHERE application_name LIKE 'outboxd/%'")
	p.WaitLog(f.t, "publishing waits for the synchronous standbys", len(p.Lines()))
	primary := f.failover(old)
	f.awaitPublishing(p, "a failover")
	if n := f.db.Int(f.t, "SELECT count(*) FROM outbox WHERE id < 0"); n != 0 {
		f.t.Fatalf("%d unreplicated rows survived, so the failover proves nothing", n)
	}
	return primary
}

// undone is the number of rows that publishWithoutStandbys commits.
const undone = 5

// publishWithoutStandbys commits rows that a failover will undo, and waits for their events.
func (f *fixture) publishWithoutStandbys(primary string) {
	f.t.Helper()
	f.awaitQuery(primary, "the standbys have caught up", "SELECT bool_and(flush_lsn = pg_current_wal_flush_lsn()) FROM pg_stat_replication WHERE application_name = ANY($1)", f.members)
	f.stallReplication(primary)
	f.commitLocally(undone)
	f.Tail.WaitEvents(f.t, int(f.db.Int(f.t, "SELECT count(*) FROM outbox")))
}

// finishWithUndoneEvents commits more rows, and requires the topics to hold every row, and the undone events too.
func (f *fixture) finishWithUndoneEvents(p *harness.Process) {
	f.t.Helper()
	f.Commit(f.t, 50)
	events := f.db.CommittedEvents(f.t, harness.Plain.Checker())
	f.Tail.WaitEvents(f.t, len(events)+undone)
	p.Stop(f.t)
	report := checker.Check(events, harness.RecordsAt(f.t, checker.Committed, f.Topics...))
	f.t.Log(report.Summary())
	if report.Phantom.Count != undone {
		f.t.Errorf("%d events without a row, want %d", report.Phantom.Count, undone)
	}
	report.Phantom = checker.Finding{}
	checker.Require(f.t, report, 0)
}
