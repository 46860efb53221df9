package dev

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	devPublishing = "publishing new rows"
	devStartsOver = "starting over"
	devWaiting    = `"msg":"waiting"`
	devSlotsQuery = "SELECT count(*) FROM pg_replication_slots WHERE database = current_database()"
	devPage       = "start/development.md"
)

// bothSources is for scenarios in which dev treats MariaDB as it does MySQL.
var bothSources = []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}

// newDevFixture is NewFixture with no settings but the URL and the brokers.
func newDevFixture(t *testing.T, v e2e.Variant) *e2e.Fixture {
	t.Helper()
	f := e2e.NewFixture(t, v)
	delete(f.Env, "OUTBOXD_CHECKPOINT")
	if !v.IsPostgres() { // dev reads all checkpoints in the default topic, which other tests share
		f.Env["OUTBOXD_CHECKPOINT"] = "kafka:" + harness.NewCheckpointTopic(t)
	}
	harness.DeleteTopicsLater(t, f.Topics...)
	return f
}

func startDev(f *e2e.Fixture, settings ...string) *harness.Process {
	f.T.Helper()
	c := f.Command(settings...)
	c.Args = []string{"dev"}
	return harness.Start(f.T, c)
}

// startPublishingDev starts dev and waits until it has published the existing rows.
func startPublishingDev(f *e2e.Fixture, settings ...string) *harness.Process {
	f.T.Helper()
	p := startDev(f, settings...)
	p.WaitLog(f.T, devPublishing, 0)
	p.WaitActive(f.T)
	return p
}

func requireKeys(f *e2e.Fixture, want ...string) {
	f.T.Helper()
	if got := f.PublishedKeys(); !slices.Equal(got, want) {
		f.T.Errorf("published keys = %q, want %q", got, want)
	}
}

func requireNoWarnings(t *testing.T, p *harness.Process) {
	t.Helper()
	for _, line := range p.Lines() {
		if line.Level != "info" {
			t.Errorf("dev logged %s", line.Text)
		}
	}
}

func waitNoSlots(f *e2e.Fixture) {
	f.T.Helper()
	harness.Eventually(f.T, "the database has no slot", func() bool { return f.QueryString(devSlotsQuery) == "0" })
}

// stopAndReadKeys waits until dev has printed n events, stops it, and returns their keys.
func stopAndReadKeys(t *testing.T, p *harness.Process, n int) (keys []string) {
	t.Helper()
	harness.Eventually(t, fmt.Sprintf("%d events are printed", n), func() bool {
		printed, _ := p.Metric("outboxd_events_delivered_total")
		return int(printed) >= n
	})
	p.Stop(t)
	for line := range strings.Lines(p.Stdout()) {
		var event struct{ Key string }
		if err := json.Unmarshal([]byte(line), &event); err != nil {
			t.Fatalf("stdout has %q: %v", line, err)
		}
		keys = append(keys, event.Key)
	}
	return keys
}

// commitRenamed inserts an event with the key "inserted", and changes that to "committed" in the same transaction.
func commitRenamed(f *e2e.Fixture) {
	f.T.Helper()
	f.Paste("BEGIN", f.PurgeInsert("outbox", "inserted", 1, e2e.PurgeOld, 1),
		"UPDATE outbox SET aggregate_id = 'committed' WHERE aggregate_id = 'inserted'", "COMMIT")
}

//test:tier core=postgres databases
func TestDevPrintsEventsWithOnlyTheURL(t *testing.T) {
	e2e.EachParallel(t, bothSources, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v)
		f.Env = map[string]string{"OUTBOXD_SOURCE_URL": f.DB.URL("cdc"), "OUTBOXD_LOG_LEVEL": "info"}
		f.CommitEvent("existing", 1)
		p := startPublishingDev(f)
		f.Exec("TRUNCATE outbox")
		f.CommitEvent("new", 1)
		commitRenamed(f)

		if got, want := stopAndReadKeys(t, p, 3), []string{"existing", "new", "committed"}; !slices.Equal(got, want) {
			t.Errorf("printed keys = %q, want %q", got, want)
		}
		if first := p.Lines()[0].Msg; !strings.Contains(first, "publishes the existing rows again") {
			t.Errorf("the first line is %q, want a notice of repeated events", first)
		}
		if told := strings.Contains(p.Log(), "refuses to drop"); told != v.IsPostgres() {
			t.Errorf("the log mentions a refusal to drop the database: %t, want that only on Postgres", told)
		}
		e2e.RequireText(t, p.Log(), "Django", false)
		requireNoWarnings(t, p)
		if files, err := os.ReadDir(f.Dir); err != nil || len(files) > 0 {
			t.Errorf("the working directory has %v (%v), want nothing", files, err)
		}
		if left := f.SlotsAndPublications(); left != "" {
			t.Errorf("left on the server: %s", left)
		}
	})
}

//test:tier nightly
func TestDevIgnoresUpdatesIfRunWould(t *testing.T) {
	e2e.EachParallel(t, bothSources, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v)
		f.Env = map[string]string{"OUTBOXD_SOURCE_URL": f.DB.URL("cdc"), "OUTBOXD_LOG_LEVEL": "info", "OUTBOXD_ON_UPDATE": "ignore"}
		p := startPublishingDev(f)
		commitRenamed(f)
		if got, want := stopAndReadKeys(t, p, 1), []string{"inserted"}; !slices.Equal(got, want) {
			t.Errorf("printed keys = %q, want %q", got, want)
		}
		e2e.RequireText(t, p.Log(), "ignoring settings", false)
	})
}

func TestDevWarnsOfATopicThatKafkaCannotHave(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres"))
	f.Env = map[string]string{"OUTBOXD_SOURCE_URL": f.DB.URL("cdc"), "OUTBOXD_LOG_LEVEL": "info"}
	f.Types[0] = "Billing::Invoice"
	f.CommitEvent("a", 1)
	f.CommitEvent("b", 1)
	p := startPublishingDev(f)
	stopAndReadKeys(t, p, 2)
	if n := e2e.CountWarnings(p, "Kafka cannot have this topic"); n != 1 {
		t.Errorf("%d warnings of the topic, want 1", n)
	}

	f.Set(configtest.Pasted(t, p.Log())...)
	p = startPublishingDev(f)
	stopAndReadKeys(t, p, 2)
	requireNoWarnings(t, p)
	e2e.RequireText(t, p.Stdout(), `"topic":"outbox.event.Invoice"`, true)
}

// The connector starts after dev, which then ends without disturbing it.
//
//test:tier nightly=postgres
func TestDevSendsTheRecordsOfRun(t *testing.T) {
	e2e.EachParallel(t, bothSources, func(t *testing.T, v e2e.Variant) {
		f := newDevFixture(t, v).WithName()
		f.Env["OUTBOXD_HEADERS"] = "id,eventType,source"
		f.Env["OUTBOXD_PAYLOAD_FORMAT"] = "cloudevents-json"
		f.Env["OUTBOXD_COLUMN_TIMESTAMP"] = "created_at"
		f.Env["OUTBOXD_COLUMN_TIMESTAMP_ZONE"] = "UTC"
		if !v.IsPostgres() {
			f.Env["OUTBOXD_MYSQL_SERVER_ID"] = "424242"
		}
		f.CommitEvent("existing", 1)
		dev := startPublishingDev(f)
		requireKeys(f, "existing") // dev has created the topic
		f.CommitEvent("new", 1)
		f.WaitKey("new")
		run := f.StartActive("OUTBOXD_START=snapshot", "OUTBOXD_CHECKPOINT=file:"+e2e.CheckpointFile)
		e2e.RequireExit(t, dev, 2, "name_taken", "already publishes this outbox")
		f.CommitEvent("only-run", 1)
		f.WaitKey("only-run")
		run.Stop(t)

		requireKeys(f, "existing", "existing", "new", "new", "only-run")
		first := map[string]checker.Record{}
		for _, r := range harness.Records(t, f.Topics[0]) {
			r.Offset = 0
			if other, seen := first[string(r.Key)]; seen && !reflect.DeepEqual(r, other) {
				t.Errorf("the records differ:\n%+v\n%+v", r, other)
			}
			first[string(r.Key)] = r
		}
		if left := f.SlotsAndPublications(); strings.Contains(left, "outboxd-dev-") {
			t.Errorf("left on the server: %s", left)
		}
		if strings.Contains(run.Log(), "interrupted") {
			t.Errorf("run was interrupted:\n%s", run.Log())
		}
	})
}

//test:tier databases
func TestDevRetainsNoWALAndItsPublicationIsHarmless(t *testing.T) {
	t.Parallel()
	f := newDevFixture(t, e2e.On("postgres"))
	f.Exec("ALTER TABLE outbox DROP CONSTRAINT outbox_pkey") // so the publication must have no updates
	f.CommitEvent("existing", 1)
	p := startPublishingDev(f)

	written := f.QueryString("SELECT pg_current_wal_lsn()::text")
	harness.Eventually(t, "every slot releases the WAL that dev has read", func() bool {
		f.Exec("CHECKPOINT") // a slot's start moves only to such a record
		f.CommitEvent("streamed", 1)
		return f.QueryString(devSlotsQuery+" AND restart_lsn <= '"+written+"'") == "0"
	})
	if strings.Contains(p.Log(), devStartsOver) {
		t.Fatal("dev released the WAL by starting over")
	}
	p.Kill()
	waitNoSlots(f)

	if left := f.SlotsAndPublications(); !strings.HasPrefix(left, "publication outboxd-dev-") {
		t.Fatalf("left on the server: %q, want only dev's publication", left)
	}
	f.Exec("UPDATE outbox SET retry_count = 1")
	f.Exec("DELETE FROM outbox")
	f.Exec("DROP TABLE outbox")
	f.DB.CreateOutbox(t, harness.Plain)
	f.CommitEvent("recreated", 1)
	p = startPublishingDev(f)
	f.WaitKey("recreated")
	p.Kill()

	f.Env["OUTBOXD_CHECKPOINT"] = "file:" + e2e.CheckpointFile
	f.Exec("SELECT pg_create_logical_replication_slot('orphan', 'pgoutput')")
	refused := f.Start("OUTBOXD_POSTGRES_SLOT=orphan")
	e2e.RequireExit(t, refused, 3, "publication_lost")
	if strings.Contains(refused.Log(), "outboxd-dev-") {
		t.Errorf("run suggests dev's publication for a slot that has none:\n%s", refused.Log())
	}
	f.Exec("SELECT pg_drop_replication_slot('orphan')")

	f.Exec("TRUNCATE outbox")
	run := f.StartActive()
	f.CommitEvent("by-run", 1)
	f.WaitKey("by-run")
	run.Stop(t)
}

//test:tier nightly=mariadb-defaults
func TestDevGuessesAnUnknownOrder(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mariadb-defaults")}, func(t *testing.T, v e2e.Variant) {
		f := newDevFixture(t, v).WithLimitedTopics()
		const columns = "aggregatetype VARCHAR(20), aggregateid VARCHAR(20), type VARCHAR(20), payload TEXT"
		tables := []struct{ name, definition string }{
			{"debezium", "id VARCHAR(36) PRIMARY KEY, " + columns},
			{"tied", "id VARCHAR(36) PRIMARY KEY, created_at TIMESTAMP DEFAULT '2020-01-01 00:00:00', " + columns},
			{"keyless", "id VARCHAR(36), " + columns},
		}
		insert := func(table, id, payload string) {
			f.Exec(fmt.Sprintf("INSERT INTO %s (id, aggregatetype, aggregateid, type, payload) VALUES ('%s', '%s', 'same', 'made', '%s')", table, id, f.Types[0], payload))
		}
		var want []string
		for _, table := range tables {
			f.Exec("CREATE TABLE " + table.name + " (" + table.definition + ")")
			if v.IsPostgres() {
				f.Exec("ALTER TABLE " + table.name + " OWNER TO cdc")
			}
			insert(table.name, "c", table.name+" 1")
			insert(table.name, "b", strings.Repeat("x", 30000)) // the snapshot must be resumed after Kafka has rejected it
			insert(table.name, "a", table.name+" 2")
			want = append(want, table.name+" 1", table.name+" 2")
		}
		p := startPublishingDev(f, "OUTBOXD_TABLES=debezium,tied,keyless")
		insert("keyless", "d", "new")
		want = append(want, "new")

		var got []string // without repetitions
		harness.Eventually(t, "the new row is published", func() bool {
			for _, r := range harness.Records(t, f.Topics[0]) {
				if !slices.Contains(got, string(r.Value)) {
					got = append(got, string(r.Value))
				}
			}
			return slices.Contains(got, "new")
		})
		p.Stop(t)
		if !v.IsPostgres() { // only Postgres knows which transaction wrote a row
			slices.Sort(got)
			slices.Sort(want)
		}
		if !slices.Equal(got, want) {
			t.Errorf("published %q, want %q", got, want)
		}
		if !strings.Contains(p.Log(), "the commit order of the existing rows is unknown") {
			t.Error("no warning of the guessed order")
		}
	})
}

// Each of these makes `outboxd run` stop with the settings given here.
//
//test:tier nightly=mysql-nogtid
func TestDevNeverStopsForADecision(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql-nogtid")}, func(t *testing.T, v e2e.Variant) {
		f := newDevFixture(t, v).WithLimitedTopics()
		f.CommitEvent("1-before", 1)
		f.CommitOversized()
		f.CommitEvent("2-after-existing", 1)
		p := startPublishingDev(f, "OUTBOXD_ON_REJECT=stop", "OUTBOXD_ON_STOP=hold", "OUTBOXD_ON_UPDATE=stop", "OUTBOXD_START=resume")
		// If the broker rejects the oversized row, the snapshot is read again, so its rows must outlast that.
		f.WaitKey("2-after-existing")

		// The sink knows no limit of this topic yet, so the broker rejects the event. That reopens the stream.
		f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + f.Types[1] + "', 'large', 'made', '\"" + strings.Repeat("x", 30000) + "\"')")
		f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('no such topic!', 'unroutable', 'made', '{}')")
		f.Exec("UPDATE outbox SET retry_count = 1")
		f.Exec("TRUNCATE outbox")
		f.Exec("ALTER TABLE outbox ADD note VARCHAR(10)")
		f.CommitEvent("3-after-changes", 1)
		f.WaitKey("3-after-changes")
		if got, want := slices.Compact(f.PublishedKeys()), []string{"1-before", "2-after-existing", "3-after-changes"}; !slices.Equal(got, want) {
			t.Errorf("published keys = %q, want %q", got, want)
		}
		f.Exec("ALTER TABLE outbox RENAME COLUMN aggregate_id TO order_id") // this would stop `outboxd run`
		f.Exec("INSERT INTO outbox (id, aggregate_type, order_id, event_type, payload) VALUES (4711, '" + f.Types[0] + "', 'a', 'made', '{}')")
		f.WaitKey("4711")
		f.Exec("ALTER TABLE outbox RENAME COLUMN order_id TO aggregate_id")
		if strings.Contains(p.Log(), devStartsOver) {
			t.Error("dev started over, although it could continue")
		}

		f.Exec("ALTER TABLE outbox RENAME COLUMN payload TO unmapped")
		f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, unmapped) VALUES ('" + f.Types[0] + "', '4-without-column', 'made', '{}')")
		_, line := p.WaitLog(t, devStartsOver, 0)
		p.WaitLog(t, devWaiting, line)
		f.Exec("ALTER TABLE outbox RENAME COLUMN unmapped TO payload")
		f.WaitKey("4-without-column")
		p.Stop(t)
	})
}

//test:tier nightly=mysql,mariadb
func TestDevRefusesAConnectorsTable(t *testing.T) {
	e2e.EachParallel(t, e2e.VariantsOn(0, "postgres", "mysql", "mariadb"), func(t *testing.T, v e2e.Variant) {
		v.Shape = harness.Plain
		f := e2e.NewFixture(t, v).WithName().WithTopics()
		run := f.StartActive()
		f.CommitEvent("once", 1)
		f.WaitKey("once")
		refuse := func(settings ...string) *harness.Process {
			t.Helper()
			p := startDev(f, settings...)
			e2e.RequireExit(t, p, 2, "name_taken", "already publishes this outbox")
			return p
		}
		refuse("OUTBOXD_KAFKA_BROKERS=", "OUTBOXD_CHECKPOINT=file:elsewhere")
		run.Stop(t)
		before := f.ConnectorState() + f.SlotsAndPublications()
		refused := refuse()
		if v.IsPostgres() || v.Store == e2e.InTopic { // a checkpoint file can be read only under its connector's name
			refuse("OUTBOXD_NAME=")
		}

		f.CreateLikeOutbox("other")
		startPublishingDev(f, "OUTBOXD_NAME=", "OUTBOXD_TABLES=other").Stop(t)
		if v.IsPostgres() {
			harness.Eventually(t, "only the connector's slot is left", func() bool { return f.QueryString(devSlotsQuery) == "1" })
		}
		if after := f.ConnectorState() + f.SlotsAndPublications(); after != before {
			t.Errorf("the connector's state changed from\n%s\nto\n%s", before, after)
		}

		command := strings.Fields(strings.Trim(e2e.PrintedFix(t, refused, "`outboxd [^`]+`"), "`"))
		f.Run(0, append(command[1:], "--yes")...)
		startPublishingDev(f).Stop(t)
		requireKeys(f, "once", "once")
	})
}

func TestDevRefusesDebeziumsTable(t *testing.T) {
	t.Parallel()
	f := newDevFixture(t, e2e.On("postgres"))
	f.Exec("CREATE PUBLICATION dbz_publication FOR ALL TABLES")
	f.Exec("SELECT pg_create_logical_replication_slot('debezium', 'pgoutput')")
	e2e.RequireExit(t, startDev(f), 2, "name_taken", "debezium")

	f.Exec("CREATE TABLE parted (LIKE outbox) PARTITION BY RANGE (id)")
	f.Exec("CREATE TABLE parted_all PARTITION OF parted DEFAULT")
	f.Exec("ALTER TABLE parted OWNER TO cdc")
	e2e.RequireExit(t, startDev(f, "OUTBOXD_TABLES=parted"), 2, "name_taken", "debezium")
}

// The role of the quickstart can only read.
func TestDevAsksForARoleThatMayPublish(t *testing.T) {
	t.Parallel()
	f := newDevFixture(t, e2e.On("postgres"))
	f.Exec("ALTER TABLE outbox OWNER TO postgres")
	f.Exec("GRANT SELECT ON outbox TO cdc")
	f.CommitEvent("existing", 1)
	p := startDev(f)
	p.WaitLog(t, "Set OUTBOXD_SOURCE_URL to a superuser, or to the table's owner", 0)
	p.Stop(t)

	startPublishingDev(f, "OUTBOXD_SOURCE_URL="+f.DB.URL("postgres"))
	requireKeys(f, "existing")
}

//test:tier nightly=postgres
func TestDevIgnoresProductionSettings(t *testing.T) {
	e2e.EachParallel(t, bothSources, func(t *testing.T, v e2e.Variant) {
		f := newDevFixture(t, v).WithName()
		f.Exec("GRANT UPDATE, DELETE ON outbox TO " + f.MarkingUser())
		checkpoints := harness.Unique("checkpoints-")
		deadLetters := harness.Unique("dead-letter-")
		production := []string{
			"OUTBOXD_PURGE_AFTER=0s", "OUTBOXD_MARK_DELIVERED=published_at = now()", "OUTBOXD_MAINTENANCE_URL_FILE=/run/secrets/absent",
			"OUTBOXD_DELIVERY=exactly-once", "OUTBOXD_CHECKPOINT=kafka:" + checkpoints, "OUTBOXD_ON_LOST_POSITION=recover",
			"OUTBOXD_ON_REJECT=dead-letter", "OUTBOXD_DEAD_LETTER_TOPIC=" + deadLetters, "OUTBOXD_AUTO_SETUP=false",
		}
		if v.IsPostgres() {
			production = append(production, "OUTBOXD_POSTGRES_SLOT=prod", "OUTBOXD_POSTGRES_PUBLICATION=prod", "OUTBOXD_POSTGRES_FAILOVER_SLOT=true")
			f.Exec("CREATE PUBLICATION prod FOR TABLE outbox") // as `outboxd setup` leaves it
		}
		file := filepath.Join(f.Dir, "production.env")
		if err := os.WriteFile(file, []byte(strings.Join(production, "\n")), 0o600); err != nil {
			t.Fatal(err)
		}
		delete(f.Env, "OUTBOXD_CHECKPOINT")
		objects := f.SlotsAndPublications()
		f.CommitEvent("existing", 1)
		p := harness.Start(t, f.CommandWithArgs("dev", "--env-file", file))
		p.WaitLog(t, "OUTBOXD_PURGE_AFTER", 0)
		p.WaitActive(t)
		f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('no such topic!', 'unroutable', 'made', '{}')")
		f.CommitEvent("new", 1)
		f.WaitKey("new")
		harness.Never(t, "a row is purged or marked", func() bool {
			return f.QueryString("SELECT count(*) FROM outbox WHERE published_at IS NULL") != "3"
		})
		p.Stop(t)

		for _, topic := range []string{checkpoints, deadLetters} {
			if harness.TopicExists(t, topic) {
				t.Errorf("topic %s was created", topic)
			}
		}
		if after := f.SlotsAndPublications(); after != objects {
			t.Errorf("the server has %q, want %q", after, objects)
		}
	})
}

//test:tier nightly=postgres
func TestDevPublishesNewTenants(t *testing.T) {
	e2e.EachParallel(t, bothSources, func(t *testing.T, v e2e.Variant) {
		f := newDevFixture(t, v)
		f.CommitEvent("existing", 1)
		p := startPublishingDev(f, "OUTBOXD_TABLES=outbox*")
		f.Exec("CREATE TABLE outbox_b (LIKE outbox)") // on Postgres it has no key, for which run would wait
		if f.IsPostgres() {
			f.Exec("ALTER TABLE outbox_b OWNER TO cdc")
		}
		f.Exec("INSERT INTO outbox_b (id, aggregate_type, aggregate_id, event_type, payload) VALUES (1, '" + f.Types[0] + "', 'tenant', 'made', '{}')")
		f.WaitKey("tenant")
		p.Stop(t)
	})
}

func TestDevGivesUpAfterTheStartTimeout(t *testing.T) {
	t.Parallel()
	env := map[string]string{"OUTBOXD_SOURCE_URL": "postgres://dev@127.0.0.1:1/shop", "OUTBOXD_START_TIMEOUT": "1s"}
	p := harness.Start(t, harness.Command{Args: []string{"dev"}, Env: env})
	e2e.RequireExit(t, p, 1, "start_timeout")
}
