package accounting

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

func waitMarkingMetric(t *testing.T, p *harness.Process, name string, want int) {
	t.Helper()
	harness.Eventually(t, fmt.Sprintf("%s is %d", name, want), func() bool {
		n, ok := p.Metric(name)
		return ok && int(n) == want
	})
}

// A row is marked only when a checkpoint covers its event, and never if it was left out or is parked.
//
//test:tier core=mysql
func TestMarksOnlyDeliveredRows(t *testing.T) {
	e2e.EachAlternatingMode(t, 0, postgresAndMySQL, func(t *testing.T, f *e2e.Fixture) {
		f.WithMarking().WithDeadLetter()
		f.WithLimitedTopics()
		f.CommitEvent("old", 10)
		old := f.CommittedEvents()
		const leftOut = "aggregate_id = 'old'"

		p := f.StartActive("OUTBOXD_START="+harness.DatedNow, "OUTBOXD_CHECKPOINT_INTERVAL=1h", "OUTBOXD_TRANSACTION_INTERVAL=4m", "OUTBOXD_TRANSACTION_TIMEOUT=14m")
		delivered := 0
		harness.Eventually(t, "events are acknowledged but not saved", func() bool { // a session's first save is immediate
			f.CommitInOneTx(20)
			delivered += 20
			waitMarkingMetric(t, p, "outboxd_events_read_total", delivered)
			waitMarkingMetric(t, p, "outboxd_in_flight_events", 0)
			unsaved, _ := p.Metric("outboxd_unsaved_events")
			return unsaved > 20
		})
		harness.Never(t, "a row is marked before its checkpoint", func() bool {
			marked := f.MarkingCount("published_at IS NOT NULL")
			unsaved, _ := p.Metric("outboxd_unsaved_events")
			return marked > delivered-int(unsaved)
		})
		p.Stop(t)
		if n := f.MarkingCount("(published_at IS NULL) <> (" + leftOut + ")"); n != 0 || e2e.CountWarnings(p, "mark") > 0 {
			t.Fatalf("%d rows are wrong after a clean stop\n%s", n, p.Log())
		}

		p = f.StartActive()
		f.CommitEvent("poison", 30000)
		f.CommitEvent("poison", 10)
		f.CommitInOneTx(20)
		f.WaitUnmarked(p, "all but the parked rows are marked", leftOut+" OR aggregate_id = 'poison'")
		p.Stop(t)
		p = f.StartActive()
		line, _ := p.WaitLog(t, "checked the unmarked rows", 0)
		if !strings.Contains(line.Text, `"delivered":0,"not_delivered":{"left_out":1,"parked":2}`) {
			t.Errorf("the sweep logged %s", line.Text)
		}
		f.SetSizeLimit("1000000")
		f.Run(0, "parked", "release", f.Topics[0]+"/poison", "--yes")
		f.WaitUnmarked(p, "the released rows are marked", leftOut)
		p.Stop(t)
		f.RequireDelivered("marked", e2e.Without(f.CommittedEvents(), old), 21) // those in flight at the rejection
	})
}

// On an idle database the sweep reads the checkpoint itself. Under the lease, that load would fence the engine's saves.
func TestSweepDoesNotFenceTheEngine(t *testing.T) {
	t.Parallel()
	v := e2e.On("postgres")
	v.Store = e2e.InTopic
	f := e2e.NewFixture(t, v).WithTopics()
	p := f.StartActive()
	f.CommitInOneTx(20)
	f.WaitDelivered()
	p.Stop(t)

	p = f.WithMarking().StartActive()
	f.WaitUnmarked(p, "the sweep has marked every row", "1 = 0")
	f.CommitInOneTx(1)
	f.WaitUnmarked(p, "a later checkpoint is saved", "1 = 0")
	p.Stop(t)
	if strings.Contains(p.Log(), "the lease is lost") {
		t.Errorf("a save was fenced\n%s", p.Log())
	}
}

// Publishing continues through each failure, and marking catches up when it ends.
//
//test:tier nightly=postgres,mysql
func TestMarkingFailuresDoNotStopPublishing(t *testing.T) {
	e2e.EachParallel(t, e2e.PlainDatabases, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithMarking()
		if v.Service == "mysql" {
			f.ExactlyOnce()
		}
		f.WithTopics().EnableCommands()
		proxy, err := faultproxy.Listen(harness.FreeAddr(t), f.DB.Addr())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(proxy.Close)
		f.Env["OUTBOXD_MAINTENANCE_URL"] = strings.Replace(f.DB.URL("cdc"), f.DB.Addr(), proxy.Addr(), 1)
		publish := func() {
			f.CommitInOneTx(20)
			f.WaitDelivered()
		}

		proxy.Refuse()
		f.Exec("REVOKE UPDATE ON outbox FROM " + f.MarkingUser())
		p := f.StartActive()
		publish()
		_, unreachable := p.WaitLog(t, "cannot mark delivered rows", 0)
		proxy.Heal()
		// The sweep reports the missing grant too, in other words and possibly sooner.
		if line, _ := p.WaitLog(t, "cannot mark delivered rows", unreachable); !strings.Contains(line.Text, "GRANT ") {
			t.Errorf("the missing grant is logged without its fix: %s", line.Text)
		}
		publish()
		open := f.InsertUncommitted() // the application's transactions must not get in the way
		f.Exec("GRANT UPDATE ON outbox TO " + f.MarkingUser())
		f.WaitUnmarked(p, "marking has caught up", "1 = 0")
		_ = open.Rollback()
		if n, _ := p.Metric("outboxd_mark_errors_total"); n < 2 || e2e.CountWarnings(p, "cannot mark delivered rows") != 2 {
			t.Errorf("%v errors, want each cause logged once\n%s", n, p.Log())
		}

		f.Exec("ALTER TABLE outbox ADD CONSTRAINT stuck CHECK (aggregate_id <> 'stuck' OR published_at IS NULL)")
		f.Run(0, "pause", "--yes")
		f.CommitEvent("stuck", 10)
		f.CommitEvent("locked", 10)
		f.CommitInOneTx(20)
		lock, err := f.DB.SQL().BeginTx(t.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = lock.Rollback() }()
		if _, err := lock.ExecContext(t.Context(), "UPDATE outbox SET retry_count = 1 WHERE id = "+f.QueryString("SELECT id FROM outbox WHERE aggregate_id = 'locked'")); err != nil {
			t.Fatal(err)
		}
		f.Run(0, "resume", "--yes")
		f.WaitUnmarked(p, "the other rows are marked", "aggregate_id IN ('stuck', 'locked')")
		_ = lock.Rollback()
		f.Exec("ALTER TABLE outbox DROP CONSTRAINT stuck")
		f.WaitUnmarked(p, "every row is marked", "1 = 0")

		waitMarkingMetric(t, p, "outboxd_mark_backlog_rows", 0)
		waitMarkingMetric(t, p, "outboxd_rows_marked_total", len(f.CommittedEvents()))
		traffic := func() int64 { return proxy.Forwarded(faultproxy.ToServer) }
		before := traffic()
		harness.Never(t, "an idle connector sends a maintenance statement", func() bool { return traffic() != before })
		f.Finish(p, "marking failures", 0)
	})
}

// A standby takes over after the first kills. The last one is followed by no further writes,
// so the sweep must complete on an idle database.
//
//test:tier race nightly=postgres
func TestMarksEveryRowWhenKilled(t *testing.T) {
	e2e.EachAlternatingMode(t, 1, []e2e.Variant{e2e.On("postgres"), {Service: "mysql", Store: e2e.InTopic, Shape: harness.Binary}}, func(t *testing.T, f *e2e.Fixture) {
		f.WithMarking().SmallWindow().WithTopics()
		const kills = 2
		marked := f.Table
		marked.Name = "(SELECT * FROM outbox WHERE published_at IS NOT NULL) marked"
		p := f.StartActive()
		writers := f.StartLoad(300)
		for range kills {
			standby := f.Start()
			f.WaitState(standby, "standby")
			f.WaitRecords(150)
			f.WaitSaves(1)
			p.Kill()
			if r := checker.Check(f.DB.CommittedEvents(t, marked), harness.Records(t, f.Topics...)); r.Missing.Count > 0 {
				t.Errorf("marked rows are not in Kafka: %v", r.Missing)
			}
			p = standby
			p.WaitActive(t)
		}
		f.WaitRecords(150)
		f.StopLoad(writers)
		f.WaitDelivered()
		waitMarkingMetric(t, p, "outboxd_unsaved_events", 0)
		p.Kill()
		f.Exec("UPDATE outbox SET published_at = NULL WHERE " + f.Table.AggregateType + " = '" + f.Types[0] + "'") // as if marking had lagged
		p = f.StartActive()
		f.WaitUnmarked(p, "every row is marked", "1 = 0")
		f.Finish(p, "marking and kills", (kills+1)*e2e.MaxDuplicates)
	})
}

// The first process can mark nothing, so the rows that it publishes are left to the sweep after the snapshot.
//
//test:tier race nightly=mariadb
func TestMarksAFilteredSnapshotAfterACrash(t *testing.T) {
	e2e.EachParallel(t, postgresAndMariaDB, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithMarking().SmallWindow()
		if v.Service == "mariadb" {
			f.ExactlyOnce()
		}
		f.WithTopics()
		f.CommitEvent("failed", 10)
		failed := f.CommittedEvents()
		f.CommitBacklog(5000)
		f.Env["OUTBOXD_START"], f.Env["OUTBOXD_SNAPSHOT_WHERE"] = "snapshot", "published_at IS NULL AND aggregate_id <> 'failed'"
		nowhere := strings.Replace(f.DB.URL("cdc"), f.DB.Addr(), harness.FreeAddr(t), 1)
		p := f.StartActive("OUTBOXD_KAFKA_LINGER=1s", "OUTBOXD_MAINTENANCE_URL="+nowhere)
		f.Tail.WaitEvents(t, 1500)
		p.Kill()
		if _, events := f.Tail.Counts(); events == 5000 {
			t.Fatal("the snapshot finished before the kill")
		}

		p = f.StartActive()
		f.WaitUnmarked(p, "the snapshot's rows are marked", "aggregate_id = 'failed'")
		p.Stop(t)
		f.RequireDelivered("filtered snapshot", e2e.Without(f.CommittedEvents(), failed), 2000)
	})
}

//test:tier nightly=mysql
func TestRefusesInvalidAssignments(t *testing.T) {
	e2e.EachParallel(t, postgresAndMySQL, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v)
		f.Exec("DROP TABLE outbox")
		create := `CREATE TABLE outbox (id BIGINT, shard INT, aggregate_id VARCHAR(50), event_type VARCHAR(50), payload JSON,
			published_at TIMESTAMP NULL, PRIMARY KEY (id, shard)) PARTITION BY HASH (shard)`
		f.Exec(create)
		if f.IsPostgres() {
			f.ExecScript("CREATE TABLE outbox_0 PARTITION OF outbox FOR VALUES WITH (MODULUS 1, REMAINDER 0);\nALTER TABLE outbox OWNER TO cdc")
		}
		f.WithMarking()
		for assignment, want := range map[string]string{
			"published_at = now(), event_type = 'sent'": "event_type",
			"shard = 1":            "shard",
			"sent_at = now()":      "sent_at",
			"published_at = now(":  "OUTBOXD_MARK_DELIVERED",
			"published_at = nwo()": "OUTBOXD_MARK_DELIVERED",
		} {
			e2e.RequireExit(t, f.Start("OUTBOXD_MARK_DELIVERED="+assignment), 2, "config_invalid", want)
		}
		e2e.RequireExit(t, f.Start("OUTBOXD_ON_UPDATE=stop"), 2, "config_invalid", "OUTBOXD_ON_UPDATE")
		if _, err := os.Stat(filepath.Join(f.Dir, e2e.CheckpointFile)); !os.IsNotExist(err) {
			t.Errorf("a refused start left a checkpoint: %v", err)
		}

		proxy := f.WithProxy() // the database is down when the process starts
		proxy.Refuse()
		p := f.Start("OUTBOXD_MARK_DELIVERED=sent_at = now()")
		p.WaitLog(t, "will try again", 0)
		proxy.Heal()
		e2e.RequireExit(t, p, 2, "config_invalid", "sent_at")
	})
}
