package production

import (
	"fmt"
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// Connectors with each kind of load run side by side, and each stays within its budget.
//
//test:tier nightly
func TestCostsStayWithinBudget(t *testing.T) {
	t.Parallel()
	for _, service := range []string{"postgres", "mysql", "mariadb"} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			harness.Disposable(t, service, "kafka")
			if service != "postgres" {
				harness.Setenv(t, "OUTBOXD_TEST_MYSQL_OPTIONS", "--performance_schema=ON")
				harness.Ctl(t, "stop", service)
				harness.Ctl(t, "start", service)
			}

			var guests []*guest // the last one's warm-up covers the idle ones
			if service == "postgres" {
				guests = append(guests, newPartitionedGuest(t), newGuestAmongManyTables(t))
				execute(t, guests[0].DB, "ALTER SYSTEM SET autovacuum = off") // its visits would count as blocks
				execute(t, guests[0].DB, "SELECT pg_reload_conf()")
			}
			deliveries := []string{"at-least-once", "exactly-once"}
			for _, delivery := range deliveries {
				guests = append(guests,
					newGuest(t, service, delivery, "idle instance", idleInstance),
					newGuest(t, service, delivery, "idle pair", idlePair),
					newGuest(t, service, delivery, "busy instance", busyInstance))
			}
			for _, delivery := range deliveries { // they start first, because most work follows their start
				guests = slices.Insert(guests, 0, newGuest(t, service, delivery, "production pair", productionPair))
			}
			for _, g := range guests {
				g.start()
			}
			for _, g := range guests {
				g.awaitSteadyState()
			}

			var ends []func() costs
			for _, g := range guests {
				ends = append(ends, g.meter.start())
			}
			var r report
			for i, g := range guests {
				c := ends[i]()
				r.add(g.name, c)
				g.meter.expectWithin(g.name, c, g.budget)
				expect.Equal(t, g.name+": new warnings", g.countWarnings()-g.warnings, 0)
			}
			r.print(t, service)
		})
	}
}

// guest is a connector with a database of its own. Its budget decides what it does: one that may read rows gets events,
// and one that may read some for each event also purges and marks.
type guest struct {
	*harness.Outbox
	t         *testing.T
	name      string
	budget    budget
	meter     meter
	instances []*harness.Process
	warnings  int        // at the start, about the set-up
	writer    *load.Load // nil if it is idle
	// straggler is the id of an old row far behind young ones. It is gone when purging has made its first sweep, which no
	// metric shows.
	straggler int64
}

func newGuest(t *testing.T, service, delivery, name string, b budget) *guest {
	t.Helper()
	newOutbox := harness.NewOutbox
	if delivery == "exactly-once" {
		newOutbox = harness.NewExactlyOnce
	}
	g := &guest{Outbox: newOutbox(t, service, 6), t: t, name: name + ", " + delivery, budget: b}
	source, err := url.Parse(g.Env["OUTBOXD_SOURCE_URL"])
	require.NoError(t, "parse the URL", err)
	g.meter = meter{t: t, db: g.DB, user: source.User.Username(), proxy: startProxy(t, "127.0.0.1:0", g.DB.Addr())}
	g.meter.countStatements()
	source.Host = g.meter.proxy.Addr()
	g.Env["OUTBOXD_SOURCE_URL"] = source.String()
	g.Env["OUTBOXD_LOG_LEVEL"] = "info"

	switch {
	case b.rowsPerEvent > 0:
		g.prepareProduction()
	case b.rows > 0 && isPostgres(g.DB):
		execute(t, g.DB, "ALTER SEQUENCE outbox_id_seq INCREMENT BY 50") // as Hibernate's
	}
	return g
}

func newPartitionedGuest(t *testing.T) *guest {
	t.Helper()
	g := newGuest(t, "postgres", "at-least-once", "idle, 300 partitions", idleWithPartitions)
	execute(t, g.DB, `ALTER TABLE outbox RENAME TO model;
		CREATE TABLE outbox (LIKE model INCLUDING ALL) PARTITION BY RANGE (id);
		ALTER TABLE outbox OWNER TO cdc;
		DO $$ BEGIN FOR i IN 1..300 LOOP
			EXECUTE format('CREATE TABLE outbox_%s PARTITION OF outbox FOR VALUES FROM (%1$s) TO (%s)', i, i + 1);
		END LOOP; END $$`)
	execute(t, g.DB, "VACUUM ANALYZE")
	return g
}

func newGuestAmongManyTables(t *testing.T) *guest {
	t.Helper()
	g := newGuest(t, "postgres", "at-least-once", "idle, 5,000 tables published", idleAmongManyTables)
	execute(t, g.DB, `DO $$ BEGIN FOR i IN 1..5000 LOOP
		EXECUTE format('CREATE TABLE other_%s ()', i);
		IF i % 500 = 0 THEN COMMIT; END IF;
	END LOOP; END $$`)
	execute(t, g.DB, "CREATE PUBLICATION everything FOR ALL TABLES")
	execute(t, g.DB, "VACUUM ANALYZE")
	g.Env["OUTBOXD_POSTGRES_PUBLICATION"] = "everything"
	return g
}

// prepareProduction gives the table rows that reach purgeAge as fast as new ones arrive, for twice the length of the
// test. They are published and marked before purging begins. Otherwise purging would overtake marking, which looks for a
// missing row again for minutes.
func (g *guest) prepareProduction() {
	g.t.Helper()
	history := g.Load()
	history.Events, history.SingleTransaction = 2*eventsPerSecond*int((window()+time.Minute).Seconds()), true
	_, err := load.Run(g.t.Context(), g.DB.SQL(), history)
	require.NoError(g.t, "commit the history", err)
	execute(g.t, g.DB, "UPDATE outbox SET published_at = now()")
	g.straggler = number(g.t, g.DB, "SELECT min(id) FROM outbox WHERE id >= 10000")
	setAges(g.t, g.DB, fmt.Sprintf("%d - CASE id WHEN %d THEN 0 ELSE id / %d.0 END", purgeAge, g.straggler, eventsPerSecond))

	g.Env["OUTBOXD_START"] = "snapshot"
	g.Env["OUTBOXD_COLUMN_TIMESTAMP"] = "created_at"
	g.Env["OUTBOXD_COLUMN_TIMESTAMP_ZONE"] = "UTC"
	first := harness.Start(g.t, harness.Command{Env: g.Env})
	first.WaitLog(g.t, "snapshot complete", 0)
	g.Tail.WaitEvents(g.t, history.Events)
	first.Stop(g.t)

	g.Env["OUTBOXD_START"] = "resume"
	g.Env["OUTBOXD_ON_LOST_POSITION"] = "recover"
	g.Env["OUTBOXD_PURGE_AFTER"] = "5d"
	g.Env["OUTBOXD_MARK_DELIVERED"] = "published_at = now()"
	if !isPostgres(g.DB) {
		execute(g.t, g.DB, fmt.Sprintf("GRANT UPDATE, DELETE ON outbox TO %s", g.meter.user))
	}
}

func (g *guest) start() {
	g.t.Helper()
	for range g.budget.instances {
		p := harness.Start(g.t, harness.Command{Env: g.Env})
		p.WaitReady(g.t)
		g.instances = append(g.instances, p)
	}
	if g.budget.rows == 0 && g.budget.rowsPerEvent == 0 {
		return
	}
	cfg := g.Load()
	cfg.PerSecond, cfg.Writers = eventsPerSecond, writers
	var err error
	g.writer, err = load.Start(g.t.Context(), g.DB.SQL(), cfg)
	require.NoError(g.t, "start the writers", err)
	g.t.Cleanup(func() { _, _ = g.writer.Stop() })
}

// awaitSteadyState waits until the work that follows a start is done.
func (g *guest) awaitSteadyState() {
	g.t.Helper()
	if g.budget.rowsPerEvent > 0 {
		awaitMaintenance(g.t, g.instances[0])
		remaining := fmt.Sprintf("SELECT count(*) FROM outbox WHERE id = %d", g.straggler)
		harness.Eventually(g.t, "purging has swept the table", func() bool { return number(g.t, g.DB, remaining) == 0 })
	}
	if g.writer != nil {
		harness.Eventually(g.t, "the application has written for a while", func() bool { return g.writer.Committed() >= warmUpEvents })
	}
	g.warnings = g.countWarnings()
}

// countWarnings omits those about a slow response. They are true on a busy machine, where the broker can take seconds.
func (g *guest) countWarnings() (n int) {
	for _, p := range g.instances {
		n += len(slices.DeleteFunc(p.Warnings(), func(l harness.Line) bool { return l.Fields["error"] == "no response yet" }))
	}
	return n
}

// warmUpEvents outlast the jobs that follow a start, and the delay with which Postgres reports their reads.
const warmUpEvents = 30 * eventsPerSecond

// awaitMaintenance waits until an active instance has purged rows, and has marked those that it found at its start.
func awaitMaintenance(t *testing.T, p *harness.Process) {
	t.Helper()
	harness.Eventually(t, "the active instance has purged and marked rows", func() bool {
		purged, _ := p.Metric("outboxd_rows_purged_total")
		catchingUp, _ := p.Metric("outboxd_mark_catching_up")
		backlog, _ := p.Metric("outboxd_mark_backlog_rows")
		return purged > 0 && catchingUp == 0 && backlog < 4*eventsPerSecond
	})
}
