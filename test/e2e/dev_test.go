package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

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

// devServers has MySQL and MariaDB with their default row metadata, which names no columns.
var devServers = []variant{on("postgres"), on("mysql-nogtid"), on("mariadb-defaults")}

// newDevFixture is newFixture with no settings but the URL and the brokers.
func newDevFixture(t *testing.T, v variant) *fixture {
	t.Helper()
	f := newFixture(t, v)
	delete(f.env, "OUTBOXD_CHECKPOINT")
	if !v.isPostgres() { // dev reads all checkpoints in the default topic, which other tests share
		f.env["OUTBOXD_CHECKPOINT"] = "kafka:" + harness.NewCheckpointTopic(t)
	}
	harness.DeleteTopicsLater(t, f.topics...)
	return f
}

func (f *fixture) startDev(settings ...string) *harness.Process {
	f.t.Helper()
	c := f.command(settings...)
	c.Args = []string{"dev"}
	return harness.Start(f.t, c)
}

// startPublishingDev starts dev and waits until it has published the existing rows.
func (f *fixture) startPublishingDev(settings ...string) *harness.Process {
	f.t.Helper()
	p := f.startDev(settings...)
	p.WaitLog(f.t, devPublishing, 0)
	p.WaitActive(f.t)
	return p
}

// publishedKeys returns the keys in the first topic, sorted and with any repetitions.
func (f *fixture) publishedKeys() (keys []string) {
	f.t.Helper()
	if !harness.TopicExists(f.t, f.topics[0]) {
		return nil
	}
	for _, r := range harness.Records(f.t, f.topics[0]) {
		keys = append(keys, string(r.Key))
	}
	slices.Sort(keys)
	return keys
}

func (f *fixture) waitKey(key string) {
	f.t.Helper()
	harness.Eventually(f.t, key+" is published", func() bool { return slices.Contains(f.publishedKeys(), key) })
}

func (f *fixture) requireKeys(want ...string) {
	f.t.Helper()
	if got := f.publishedKeys(); !slices.Equal(got, want) {
		f.t.Errorf("published keys = %q, want %q", got, want)
	}
}

func (f *fixture) waitNoSlots() {
	f.t.Helper()
	harness.Eventually(f.t, "the database has no slot", func() bool { return f.queryString(devSlotsQuery) == "0" })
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

//test:tier core=postgres databases
func TestDevPrintsEventsWithOnlyTheURL(t *testing.T) {
	eachParallel(t, plainDatabases, func(t *testing.T, v variant) {
		f := newFixture(t, v)
		f.env = map[string]string{"OUTBOXD_SOURCE_URL": f.db.URL("cdc")}
		f.commitEvent("existing", 1)
		p := f.startPublishingDev()
		f.commitEvent("new", 1)

		if got, want := stopAndReadKeys(t, p, 2), []string{"existing", "new"}; !slices.Equal(got, want) {
			t.Errorf("printed keys = %q, want %q", got, want)
		}
		if first := p.Lines()[0].Msg; !strings.Contains(first, "events may be repeated") {
			t.Errorf("the first line is %q, want a warning of repeated events", first)
		}
		if files, err := os.ReadDir(f.dir); err != nil || len(files) > 0 {
			t.Errorf("the working directory has %v (%v), want nothing", files, err)
		}
		if left := f.slotsAndPublications(); left != "" {
			t.Errorf("left on the server: %s", left)
		}
	})
}

// The connector starts after dev, which then ends without disturbing it.
func TestDevSendsTheRecordsOfRun(t *testing.T) {
	eachParallel(t, plainDatabases, func(t *testing.T, v variant) {
		f := newDevFixture(t, v).withName()
		f.env["OUTBOXD_HEADERS"] = "id,eventType,source"
		f.env["OUTBOXD_PAYLOAD_FORMAT"] = "cloudevents-json"
		f.env["OUTBOXD_COLUMN_TIMESTAMP"] = "created_at"
		f.env["OUTBOXD_COLUMN_TIMESTAMP_ZONE"] = "UTC"
		if !v.isPostgres() {
			f.env["OUTBOXD_MYSQL_SERVER_ID"] = "424242"
		}
		f.commitEvent("existing", 1)
		dev := f.startPublishingDev()
		f.requireKeys("existing") // dev has created the topic
		f.commitEvent("new", 1)
		f.waitKey("new")
		run := f.startActive("OUTBOXD_START=snapshot", "OUTBOXD_CHECKPOINT=file:"+checkpointFile)
		requireExit(t, dev, 2, "name_taken", "already publishes this outbox")
		f.commitEvent("only-run", 1)
		f.waitKey("only-run")
		run.Stop(t)

		f.requireKeys("existing", "existing", "new", "new", "only-run")
		first := map[string]checker.Record{}
		for _, r := range harness.Records(t, f.topics[0]) {
			r.Offset = 0
			if other, seen := first[string(r.Key)]; seen && !reflect.DeepEqual(r, other) {
				t.Errorf("the records differ:\n%+v\n%+v", r, other)
			}
			first[string(r.Key)] = r
		}
		if left := f.slotsAndPublications(); strings.Contains(left, "outboxd-dev-") {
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
	f := newDevFixture(t, on("postgres"))
	f.exec("ALTER TABLE outbox DROP CONSTRAINT outbox_pkey") // a publication of updates would now make them fail
	f.commitEvent("existing", 1)
	p := f.startPublishingDev()

	written := f.queryString("SELECT pg_current_wal_lsn()::text")
	harness.Eventually(t, "every slot releases the WAL that dev has read", func() bool {
		f.exec("CHECKPOINT") // a slot's start moves only to such a record
		f.commitEvent("streamed", 1)
		return f.queryString(devSlotsQuery+" AND restart_lsn <= '"+written+"'") == "0"
	})
	if strings.Contains(p.Log(), devStartsOver) {
		t.Fatal("dev released the WAL by starting over")
	}
	p.Kill()
	f.waitNoSlots()

	if left := f.slotsAndPublications(); !strings.HasPrefix(left, "publication outboxd-dev-") {
		t.Fatalf("left on the server: %q, want only dev's publication", left)
	}
	f.exec("UPDATE outbox SET retry_count = 1")
	f.exec("DELETE FROM outbox")
	f.exec("DROP TABLE outbox")
	f.db.CreateOutbox(t, harness.Plain)
	f.commitEvent("recreated", 1)
	p = f.startPublishingDev()
	f.waitKey("recreated")
	p.Kill()

	f.env["OUTBOXD_CHECKPOINT"] = "file:" + checkpointFile
	f.exec("SELECT pg_create_logical_replication_slot('orphan', 'pgoutput')")
	refused := f.start("OUTBOXD_POSTGRES_SLOT=orphan")
	requireExit(t, refused, 3, "publication_lost")
	if strings.Contains(refused.Log(), "outboxd-dev-") {
		t.Errorf("run suggests dev's publication for a slot that has none:\n%s", refused.Log())
	}
	f.exec("SELECT pg_drop_replication_slot('orphan')")

	f.exec("TRUNCATE outbox")
	run := f.startActive()
	f.commitEvent("by-run", 1)
	f.waitKey("by-run")
	run.Stop(t)
}

func TestDevGuessesAnUnknownOrder(t *testing.T) {
	eachParallel(t, devServers, func(t *testing.T, v variant) {
		f := newDevFixture(t, v).withLimitedTopics()
		const columns = "aggregatetype VARCHAR(20), aggregateid VARCHAR(20), type VARCHAR(20), payload TEXT"
		tables := []struct{ name, definition string }{
			{"debezium", "id VARCHAR(36) PRIMARY KEY, " + columns},
			{"tied", "id VARCHAR(36) PRIMARY KEY, created_at TIMESTAMP DEFAULT '2020-01-01 00:00:00', " + columns},
			{"keyless", "id VARCHAR(36), " + columns},
		}
		insert := func(table, id, payload string) {
			f.exec(fmt.Sprintf("INSERT INTO %s (id, aggregatetype, aggregateid, type, payload) VALUES ('%s', '%s', 'same', 'made', '%s')", table, id, f.types[0], payload))
		}
		var want []string
		for _, table := range tables {
			f.exec("CREATE TABLE " + table.name + " (" + table.definition + ")")
			if v.isPostgres() {
				f.exec("ALTER TABLE " + table.name + " OWNER TO cdc")
			}
			insert(table.name, "c", table.name+" 1")
			insert(table.name, "b", strings.Repeat("x", 30000)) // the snapshot must be resumed after Kafka has rejected it
			insert(table.name, "a", table.name+" 2")
			want = append(want, table.name+" 1", table.name+" 2")
		}
		p := f.startPublishingDev("OUTBOXD_TABLES=debezium,tied,keyless")
		insert("keyless", "d", "new")
		want = append(want, "new")

		var got []string // without repetitions
		harness.Eventually(t, "the new row is published", func() bool {
			for _, r := range harness.Records(t, f.topics[0]) {
				if !slices.Contains(got, string(r.Value)) {
					got = append(got, string(r.Value))
				}
			}
			return slices.Contains(got, "new")
		})
		p.Stop(t)
		if !v.isPostgres() { // only Postgres knows which transaction wrote a row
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
func TestDevNeverStopsForADecision(t *testing.T) {
	eachParallel(t, devServers, func(t *testing.T, v variant) {
		f := newDevFixture(t, v).withLimitedTopics()
		f.commitEvent("1-before", 1)
		f.commitOversized()
		f.commitEvent("2-after-existing", 1)
		p := f.startPublishingDev("OUTBOXD_ON_REJECT=stop", "OUTBOXD_ON_STOP=hold", "OUTBOXD_ON_UPDATE=stop", "OUTBOXD_START=resume")

		// The sink knows no limit of this topic yet, so the broker rejects the event. That reopens the stream.
		f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + f.types[1] + "', 'large', 'made', '\"" + strings.Repeat("x", 30000) + "\"')")
		f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('no such topic!', 'unroutable', 'made', '{}')")
		f.exec("UPDATE outbox SET retry_count = 1")
		f.exec("TRUNCATE outbox")
		f.exec("ALTER TABLE outbox ADD note VARCHAR(10)")
		f.commitEvent("3-after-changes", 1)
		f.waitKey("3-after-changes")
		if got, want := slices.Compact(f.publishedKeys()), []string{"1-before", "2-after-existing", "3-after-changes"}; !slices.Equal(got, want) {
			t.Errorf("published keys = %q, want %q", got, want)
		}
		if strings.Contains(p.Log(), devStartsOver) {
			t.Error("dev started over, although it could continue")
		}

		f.exec("ALTER TABLE outbox RENAME COLUMN payload TO unmapped")
		f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, unmapped) VALUES ('" + f.types[0] + "', '4-without-column', 'made', '{}')")
		_, line := p.WaitLog(t, devStartsOver, 0)
		p.WaitLog(t, devWaiting, line)
		f.exec("ALTER TABLE outbox RENAME COLUMN unmapped TO payload")
		f.waitKey("4-without-column")
		p.Stop(t)
	})
}

func TestDevRefusesAConnectorsTable(t *testing.T) {
	eachParallel(t, variantsOn(0, "postgres", "mysql", "mariadb"), func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newFixture(t, v).withName().withTopics()
		run := f.startActive()
		f.commitEvent("once", 1)
		f.waitKey("once")
		refuse := func(settings ...string) *harness.Process {
			t.Helper()
			p := f.startDev(settings...)
			requireExit(t, p, 2, "name_taken", "already publishes this outbox")
			return p
		}
		refuse("OUTBOXD_KAFKA_BROKERS=", "OUTBOXD_CHECKPOINT=file:elsewhere")
		run.Stop(t)
		before := f.connectorState() + f.slotsAndPublications()
		refused := refuse()
		if v.isPostgres() || v.store == inTopic { // a checkpoint file can be read only under its connector's name
			refuse("OUTBOXD_NAME=")
		}

		f.createLikeOutbox("other")
		f.startPublishingDev("OUTBOXD_NAME=", "OUTBOXD_TABLES=other").Stop(t)
		if v.isPostgres() {
			harness.Eventually(t, "only the connector's slot is left", func() bool { return f.queryString(devSlotsQuery) == "1" })
		}
		if after := f.connectorState() + f.slotsAndPublications(); after != before {
			t.Errorf("the connector's state changed from\n%s\nto\n%s", before, after)
		}

		command := strings.Fields(strings.Trim(printedFix(t, refused, "`outboxd [^`]+`"), "`"))
		f.run(0, append(command[1:], "--yes")...)
		f.startPublishingDev().Stop(t)
		f.requireKeys("once", "once")
	})
}

func TestDevRefusesDebeziumsTable(t *testing.T) {
	t.Parallel()
	f := newDevFixture(t, on("postgres"))
	f.exec("CREATE PUBLICATION dbz_publication FOR ALL TABLES")
	f.exec("SELECT pg_create_logical_replication_slot('debezium', 'pgoutput')")
	requireExit(t, f.startDev(), 2, "name_taken", "debezium")

	f.exec("CREATE TABLE parted (LIKE outbox) PARTITION BY RANGE (id)")
	f.exec("CREATE TABLE parted_all PARTITION OF parted DEFAULT")
	f.exec("ALTER TABLE parted OWNER TO cdc")
	requireExit(t, f.startDev("OUTBOXD_TABLES=parted"), 2, "name_taken", "debezium")
}

// The role of the quickstart can only read.
func TestDevAsksForARoleThatMayPublish(t *testing.T) {
	t.Parallel()
	f := newDevFixture(t, on("postgres"))
	f.exec("ALTER TABLE outbox OWNER TO postgres")
	f.exec("GRANT SELECT ON outbox TO cdc")
	f.commitEvent("existing", 1)
	p := f.startDev()
	p.WaitLog(t, "Set OUTBOXD_SOURCE_URL to a superuser, or to the table's owner", 0)
	p.Stop(t)

	f.startPublishingDev("OUTBOXD_SOURCE_URL=" + f.db.URL("postgres"))
	f.requireKeys("existing")
}

func TestDevIgnoresProductionSettings(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), on("mysql")}, func(t *testing.T, v variant) {
		f := newDevFixture(t, v).withName()
		f.exec("GRANT UPDATE, DELETE ON outbox TO " + f.markingUser())
		checkpoints := harness.Unique("checkpoints-")
		deadLetters := harness.Unique("dead-letter-")
		production := []string{
			"OUTBOXD_PURGE_AFTER=0s", "OUTBOXD_MARK_DELIVERED=published_at = now()", "OUTBOXD_MAINTENANCE_URL_FILE=/run/secrets/absent",
			"OUTBOXD_DELIVERY=exactly-once", "OUTBOXD_CHECKPOINT=kafka:" + checkpoints, "OUTBOXD_ON_LOST_POSITION=recover",
			"OUTBOXD_ON_REJECT=dead-letter", "OUTBOXD_DEAD_LETTER_TOPIC=" + deadLetters, "OUTBOXD_AUTO_SETUP=false",
		}
		if v.isPostgres() {
			production = append(production, "OUTBOXD_POSTGRES_SLOT=prod", "OUTBOXD_POSTGRES_PUBLICATION=prod", "OUTBOXD_POSTGRES_FAILOVER_SLOT=true")
			f.exec("CREATE PUBLICATION prod FOR TABLE outbox") // as `outboxd setup` leaves it
		}
		file := filepath.Join(f.dir, "production.env")
		if err := os.WriteFile(file, []byte(strings.Join(production, "\n")), 0o600); err != nil {
			t.Fatal(err)
		}
		delete(f.env, "OUTBOXD_CHECKPOINT")
		objects := f.slotsAndPublications()
		f.commitEvent("existing", 1)
		p := harness.Start(t, f.commandWithArgs("dev", "--env-file", file))
		p.WaitLog(t, "OUTBOXD_PURGE_AFTER", 0)
		p.WaitActive(t)
		f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('no such topic!', 'unroutable', 'made', '{}')")
		f.commitEvent("new", 1)
		f.waitKey("new")
		harness.Never(t, "a row is purged or marked", func() bool {
			return f.queryString("SELECT count(*) FROM outbox WHERE published_at IS NULL") != "3"
		})
		p.Stop(t)

		for _, topic := range []string{checkpoints, deadLetters} {
			if harness.TopicExists(t, topic) {
				t.Errorf("topic %s was created", topic)
			}
		}
		if after := f.slotsAndPublications(); after != objects {
			t.Errorf("the server has %q, want %q", after, objects)
		}
	})
}

func TestDevPublishesNewTenants(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), on("mysql")}, func(t *testing.T, v variant) {
		f := newDevFixture(t, v)
		f.commitEvent("existing", 1)
		p := f.startPublishingDev("OUTBOXD_TABLES=outbox*")
		f.createLikeOutbox("outbox_b") // on Postgres it has no key, for which run would wait
		f.exec("INSERT INTO outbox_b (id, aggregate_type, aggregate_id, event_type, payload) VALUES (1, '" + f.types[0] + "', 'tenant', 'made', '{}')")
		f.waitKey("tenant")
		p.Stop(t)
	})
}

func TestDevGivesUpAfterTheStartTimeout(t *testing.T) {
	t.Parallel()
	env := map[string]string{"OUTBOXD_SOURCE_URL": "postgres://dev@127.0.0.1:1/shop", "OUTBOXD_START_TIMEOUT": "1s"}
	p := harness.Start(t, harness.Command{Args: []string{"dev"}, Env: env})
	requireExit(t, p, 1, "start_timeout")
}
