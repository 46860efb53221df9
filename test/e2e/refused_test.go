package e2e

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
)

// requireExit waits for p to exit with the given code. Its last log line must have the error code texts[0] and a fix,
// and must contain the remaining texts.
func requireExit(t *testing.T, p *harness.Process, exit int, texts ...string) {
	t.Helper()
	if code := p.Wait(t); code != exit {
		t.Errorf("exit code %d, want %d", code, exit)
	}
	lines := p.Lines()
	if len(lines) == 0 {
		t.Fatal("nothing was logged")
	}
	last := lines[len(lines)-1]
	if last.Fields == nil {
		t.Errorf("the last line is not JSON: %s", last.Text)
	}
	if code, _ := last.Fields["code"].(string); code != texts[0] {
		t.Errorf("the last line has code %q, want %q", code, texts[0])
	}
	if fix, _ := last.Fields["fix"].(string); fix == "" {
		t.Error("the last line has no fix")
	}
	for _, text := range texts[1:] {
		if !strings.Contains(last.Text, text) {
			t.Errorf("the last line does not contain %q: %s", text, last.Text)
		}
	}
}

// startupFailure is a test case in which the first start fails.
type startupFailure struct {
	name     string
	prepare  func(f *fixture)
	settings []string
	exit     int      // defaults to 2
	texts    []string // the error code, then substrings of the last log line
}

func (c startupFailure) run(t *testing.T, v variant) {
	t.Run(c.name+"/"+v.service, func(t *testing.T) {
		t.Parallel()
		f := newFixture(t, v)
		if c.prepare != nil {
			c.prepare(f)
		}
		requireExit(t, f.start(c.settings...), cmp.Or(c.exit, 2), c.texts...)
	})
}

// useMissingDatabase points the source URL at a database that does not exist, and returns its name.
func (f *fixture) useMissingDatabase() string {
	url := f.env["OUTBOXD_SOURCE_URL"]
	slash := strings.LastIndexByte(url, '/')
	absent := strings.Replace(url[slash+1:], "test_", "absent_", 1)
	f.env["OUTBOXD_SOURCE_URL"] = url[:slash+1] + absent
	return absent
}

// These configuration errors stop the first start on every database.
func TestStartupErrorsOnEveryDatabase(t *testing.T) {
	t.Parallel()
	for _, c := range []startupFailure{
		{name: "wrong password", settings: []string{"OUTBOXD_SOURCE_PASSWORD=wrong"}, texts: []string{"access_denied"}},
		{name: "no such user", settings: []string{"OUTBOXD_SOURCE_USER=nobody-here"}, texts: []string{"access_denied"}},
		{name: "no such table", settings: []string{"OUTBOXD_TABLES=orders_outbox"}, texts: []string{"table_missing", "orders_outbox"}},
		{name: "unusable columns", prepare: func(f *fixture) {
			f.exec("CREATE TABLE letters (id INT PRIMARY KEY, body TEXT)")
			if f.isPostgres() {
				f.exec("ALTER TABLE letters OWNER TO cdc")
			}
		}, settings: []string{"OUTBOXD_TABLES=letters"}, texts: []string{"table_unusable", "letters"}},
		{name: "a view", prepare: func(f *fixture) {
			f.exec("CREATE VIEW seen AS SELECT * FROM outbox")
		}, settings: []string{"OUTBOXD_TABLES=seen"}, texts: []string{"table_unusable", "seen"}},
		{name: "resume without a checkpoint", settings: []string{"OUTBOXD_START=resume"}, exit: 3, texts: []string{"position_lost"}},
	} {
		for _, v := range allDatabases(2) {
			c.run(t, v)
		}
	}
}

func TestStartupErrorsOnPostgres(t *testing.T) {
	t.Parallel()
	postgres := func(f *fixture) *harness.Postgres { return f.db.(*harness.Postgres) }
	for _, c := range []startupFailure{
		{name: "no such database", prepare: func(f *fixture) { f.useMissingDatabase() }, texts: []string{"config_invalid", "absent_"}},
		{name: "no replication privilege", prepare: func(f *fixture) {
			f.exec("GRANT ALL ON DATABASE " + postgres(f).Name + " TO norights")
			f.exec("GRANT SELECT ON outbox TO norights")
			f.env["OUTBOXD_SOURCE_URL"] = f.db.URL("norights")
		}, texts: []string{"grant_missing", "REPLICATION"}},
		{name: "table owned by another role", prepare: func(f *fixture) {
			f.exec("ALTER TABLE outbox OWNER TO postgres")
			f.exec("GRANT SELECT ON outbox TO cdc")
		}, texts: []string{"grant_missing", "PUBLICATION"}},
		{name: "no SELECT privilege", prepare: func(f *fixture) {
			f.exec("ALTER TABLE outbox OWNER TO postgres")
		}, texts: []string{"grant_missing", "GRANT SELECT", "outbox"}},
		{name: "slot of another database", prepare: func(f *fixture) {
			other := harness.NewPostgres(f.t, f.db.Service())
			other.Exec(f.t, "SELECT pg_create_logical_replication_slot($1, 'pgoutput')", other.Name)
			f.env["OUTBOXD_POSTGRES_SLOT"] = other.Name
		}, texts: []string{"name_taken", "test_"}},
		{name: "slot of another plugin", prepare: func(f *fixture) {
			postgres(f).Exec(f.t, "SELECT pg_create_logical_replication_slot($1, 'test_decoding')", postgres(f).Name)
			f.env["OUTBOXD_POSTGRES_SLOT"] = postgres(f).Name
		}, texts: []string{"name_taken", "test_decoding"}},
		{name: "publication of another table", prepare: func(f *fixture) {
			f.exec("CREATE TABLE other (id INT)")
			f.exec("CREATE PUBLICATION taken FOR TABLE other")
			f.env["OUTBOXD_POSTGRES_PUBLICATION"] = "taken"
		}, texts: []string{"name_taken", "taken"}},
		{name: "auto-setup off", settings: []string{"OUTBOXD_AUTO_SETUP=false"}, texts: []string{"setup_needed", "CREATE PUBLICATION"}},
	} {
		c.run(t, on("postgres"))
	}
}

func TestStartupErrorsOnMySQL(t *testing.T) {
	t.Parallel()
	account := func(f *fixture) string { return f.db.(*harness.MySQL).Name }
	for _, c := range []startupFailure{
		{name: "no such database", prepare: func(f *fixture) {
			f.exec("GRANT SELECT ON " + f.useMissingDatabase() + ".* TO " + account(f))
		}, texts: []string{"table_missing", "absent_"}},
		{name: "no privileges", prepare: func(f *fixture) {
			f.env["OUTBOXD_SOURCE_URL"] = f.db.URL("norights")
		}, texts: []string{"grant_missing", "GRANT SELECT", "outbox", "norights"}},
		{name: "no SELECT privilege", prepare: func(f *fixture) {
			f.exec("REVOKE SELECT ON " + account(f) + ".* FROM " + account(f))
			f.exec("CREATE TABLE other (id INT)")
			f.exec("GRANT SELECT ON other TO " + account(f))
		}, texts: []string{"grant_missing", "GRANT SELECT", "outbox"}},
		{name: "no replication privilege", prepare: func(f *fixture) {
			f.exec("REVOKE REPLICATION SLAVE ON *.* FROM " + account(f))
		}, texts: []string{"grant_missing", "GRANT REPLICATION SLAVE ON *.* TO", "test_"}},
		{name: "no privilege to read the binlog position", prepare: func(f *fixture) {
			privilege := "REPLICATION CLIENT"
			if strings.HasPrefix(f.service, "mariadb") {
				privilege = "BINLOG MONITOR"
			}
			f.exec("REVOKE " + privilege + " ON *.* FROM " + account(f))
		}, texts: []string{"grant_missing", "GRANT ", " ON *.* TO"}},
		{name: "GTIDs required but off", prepare: func(f *fixture) {
			f.env["OUTBOXD_MYSQL_POSITION"] = "gtid"
		}, texts: []string{"server_setting", "gtid_mode"}},
		{name: "missing CA file", prepare: func(f *fixture) {
			f.env["OUTBOXD_SOURCE_URL"] += "?ssl-mode=VERIFY_CA&ssl-ca=absent.pem"
		}, texts: []string{"config_invalid", "absent.pem"}},
	} {
		for _, service := range []string{"mysql-nogtid", "mariadb"} {
			if c.name != "GTIDs required but off" || service == "mysql-nogtid" {
				c.run(t, on(service))
			}
		}
	}
}

// For a server without the required settings, the error and check say what to set.
func TestMissingServerSettingsAreReported(t *testing.T) {
	t.Parallel()
	t.Run("wal_level", func(t *testing.T) {
		const service = "postgres-replica"
		t.Parallel()
		f := newFixture(t, on(service))
		requireExit(t, f.start(), 2, "server_setting", "wal_level", "logical")
		f.db.SQL().SetMaxIdleConns(0) // a restart would break idle connections
		f.exec("ALTER SYSTEM SET max_replication_slots = 0")
		for _, id := range []string{"pg.wal_level", "pg.slot"} {
			statement, _, _ := strings.Cut(f.requireFix(f.run(2, "check"), id), ", then restart")
			f.exec(statement)
			harness.Ctl(t, "stop", service)
			harness.Ctl(t, "start", service)
		}
		f.run(0, "check")
		t.Cleanup(func() { // runs before DROP DATABASE, which would wait for a synchronous standby
			_, _ = f.db.SQL().Exec("ALTER SYSTEM RESET ALL")
			_, _ = f.db.SQL().Exec("SELECT pg_reload_conf()")
		})
		f.exec("ALTER SYSTEM SET synchronous_standby_names = '*'")
		f.exec("SELECT pg_reload_conf()")
		var printed string
		harness.Eventually(t, "check warns about synchronous standbys", func() bool {
			_, printed, _ = strings.Cut(f.run(0, "check"), "WARN pg.synchronous_standbys")
			return printed != ""
		})
		_, statement, _ := strings.Cut(printed, "alone: ")
		statement, _, _ = strings.Cut(statement, ", with their names")
		f.exec(statement)
		f.exec("SELECT pg_reload_conf()")
		harness.Eventually(t, "the warning is gone", func() bool { return !strings.Contains(f.run(0, "check"), "WARN pg.synchronous_standbys") })
	})
	t.Run("log_bin", func(t *testing.T) {
		t.Parallel()
		harness.Exclusive(t, "mysql-nobinlog")
		f := newFixture(t, on("mysql-nobinlog"))
		requireExit(t, f.start(), 2, "server_setting", "log_bin")
	})
}

// If the table has rows at the first start, OUTBOXD_START must be set explicitly.
func TestExistingRowsNeedStartChoice(t *testing.T) {
	eachParallel(t, allDatabases(1), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.commit(50)
		requireExit(t, f.start(), 2, "start_choice_needed", "OUTBOXD_START=snapshot", "OUTBOXD_START=now")
		before := f.committedEvents()
		p := f.startActive("OUTBOXD_START=now")
		f.commit(50)
		f.tail.WaitEvents(t, 50)
		p.Stop(t)
		checker.Require(t, f.compare("started at now", without(f.committedEvents(), before)), 0)
	})
}

// without returns the events that are not in old.
func without(events, old []checker.Event) []checker.Event {
	known := make(map[string]bool)
	for _, e := range old {
		known[string(e.ID)] = true
	}
	var rest []checker.Event
	for _, e := range events {
		if !known[string(e.ID)] {
			rest = append(rest, e)
		}
	}
	return rest
}

// If the slot is dropped, the events committed since the checkpoint can no longer be read.
func TestDroppedSlotLosesPosition(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.deliverAndStop(50)
	f.callOnSlots("pg_drop_replication_slot(slot_name)")
	f.commit(50)
	f.requirePositionLost("slot")
}

// The position is also lost if the binlogs after the checkpoint are purged.
func TestPurgedBinlogLosesPosition(t *testing.T) {
	eachExclusive(t, allServers(1)[1:4], func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.deliverAndStop(50)
		f.commit(50)
		f.db.(*harness.MySQL).PurgeLogs(t)
		f.requirePositionLost("purged")
	})
}

// deliverAndStop starts the connector, commits n events, waits for them, and stops it.
func (f *fixture) deliverAndStop(n int) {
	f.t.Helper()
	p := f.startActive()
	f.commit(n)
	f.waitDelivered()
	p.Stop(f.t)
}

// requirePositionLost requires that every start mode fails with position_lost and publishes nothing. The connector must
// have delivered exactly 50 events before.
func (f *fixture) requirePositionLost(texts ...string) {
	f.t.Helper()
	for _, start := range []string{"auto", "now", "resume"} {
		requireExit(f.t, f.start("OUTBOXD_START="+start), 3, append([]string{"position_lost"}, texts...)...)
	}
	if records, _ := f.tail.Counts(); records != 50 {
		f.t.Errorf("%d records, want only the 50 delivered before the loss", records)
	}
}

// The connector waits for an unreachable database, until OUTBOXD_START_TIMEOUT if that is set.
func TestWaitsForDatabaseAtStartup(t *testing.T) {
	t.Parallel()
	for _, scheme := range []string{"postgres", "mysql"} {
		env := map[string]string{
			"OUTBOXD_SOURCE_URL":    scheme + "://cdc:cdc-pw@" + harness.FreeAddr(t) + "/shop",
			"OUTBOXD_KAFKA_BROKERS": harness.FreeAddr(t),
		}
		t.Run(scheme+"/stopped while waiting", func(t *testing.T) {
			t.Parallel()
			p := harness.Start(t, harness.Command{Env: env})
			p.WaitCode(t, "/readyz", 503)
			p.WaitCode(t, "/livez", 200)
			p.Stop(t)
		})
		t.Run(scheme+"/timeout", func(t *testing.T) {
			t.Parallel()
			limited := maps.Clone(env)
			limited["OUTBOXD_START_TIMEOUT"] = "1s"
			requireExit(t, harness.Start(t, harness.Command{Env: limited}), 1, "start_timeout")
		})
	}
}

// Kafka rejects one event of a large transaction. Repeated starts duplicate no other event more than once, and skipping
// the event by ID lets the rest continue.
func TestRejectedEventCanBeSkipped(t *testing.T) {
	eachParallel(t, bothSources(0), func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newFixture(t, v).withTopics()
		if !v.isPostgres() { // Postgres covers the default, lz4
			f.env["OUTBOXD_KAFKA_COMPRESSION"] = "none"
		}
		p := f.startActive()
		f.commit(100)
		f.waitDelivered()
		harness.SetTopicConfig(t, f.topics[0], "max.message.bytes", "20000") // the sink has cached the old limit, so it batches the large event with others
		large, row := f.commitOversizedAmong(999)
		f.commit(100)
		requireExit(t, p, 4, "event_refused", "too_large", string(large.ID), "outbox", fmt.Sprintf("row %d of transaction", row))
		for range harness.Repetitions(2, 20) {
			requireExit(t, f.start(), 4, "event_refused", "too_large", string(large.ID))
		}
		f.run(2, "skip", "--yes", "--id", "another")
		f.requireSkipAudit(f.runProcess(0, "skip", "--yes", "--id", string(large.ID), "--reason", "known"), large)
		p = f.startActive()
		rest := without(f.committedEvents(), []checker.Event{large})
		f.tail.WaitEvents(t, len(rest))
		p.Stop(t)
		f.requireDelivered("rejected by Kafka and skipped", rest, 999+100)
		if n := f.maxCopies(); n > 2 {
			t.Errorf("an event has %d copies, want at most 2", n)
		}
	})
}

// An event above the connector's limit is rejected, never dropped, even if its topic would accept it. The error gives
// both sizes, and raising the limit publishes the event.
func TestEventAboveConnectorLimitIsRejected(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres"))
	for _, topic := range f.topics {
		harness.CreateTopic(t, topic, partitions, map[string]string{"max.message.bytes": "10000000"})
	}
	f.tail = harness.NewTail(t, f.topics...)
	p := f.startActive()
	f.commit(50)
	f.commitEvent("large", 1_500_000)
	f.commit(50)
	requireExit(t, p, 4, "event_refused", "too_large", "are 1500", "the limit is 1048576", "OUTBOXD_KAFKA_MAX_MESSAGE_BYTES")
	p = f.startActive("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=2MiB")
	f.finish(p, "rejected by the connector's size limit", 0)
}

// For each rejection reason, the connector stops and reports the event, its position and the fix. Once parked, the
// event delays no other, even in the middle of a transaction. There are no duplicates: the case that only the broker
// detects uses exactly-once delivery, which aborts the records that were already accepted.
func TestEveryRejectionReasonStopsOrParks(t *testing.T) {
	t.Parallel()
	for i, c := range []struct{ reason, column, value, settings string }{
		{"null_key", "aggregate_id", "NULL", ""},
		{"unroutable", "aggregate_type", "NULL", ""},
		{"bad_topic", "aggregate_type", "'no topic'", ""},
		{"invalid_record", "aggregate_id", "NULL", "OUTBOXD_ON_NULL_KEY=null"}, // a compacted topic rejects null keys
	} {
		t.Run(c.reason, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, variant{"postgres", inTopic, harness.Plain})
			if i%2 == 1 {
				f.exactlyOnce()
			}
			for _, topic := range f.topics {
				harness.CreateTopic(t, topic, partitions, map[string]string{"cleanup.policy": "compact"})
			}
			f.tail = harness.NewTailAt(t, f.level, f.topics...)
			f.exec("ALTER TABLE outbox ALTER " + c.column + " DROP NOT NULL")
			if name, value, set := strings.Cut(c.settings, "="); set {
				f.env[name] = value
			}
			f.env["OUTBOXD_REJECT_AFTER"] = "1s"
			// commitBad commits n events in one transaction and returns the middle one, which will be rejected.
			commitBad := func(n int) checker.Event {
				rows := make([]string, n)
				for i := range rows {
					f.nextSeq++
					values := map[string]string{"aggregate_type": "'" + f.types[0] + "'", "aggregate_id": fmt.Sprintf("'a-%d'", i)}
					if i == n/2 {
						values[c.column] = c.value
					}
					rows[i] = fmt.Sprintf(`(%s, %s, 'made', '{"seq": %d}')`, values["aggregate_type"], values["aggregate_id"], f.nextSeq)
				}
				f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES " + strings.Join(rows, ", "))
				id := f.queryString(fmt.Sprintf("SELECT max(id) - %d FROM outbox", n-1-n/2))
				expected := f.committedEvents()
				return expected[slices.IndexFunc(expected, func(e checker.Event) bool { return string(e.ID) == id })]
			}
			p := f.startActive()
			f.commit(50)
			first := commitBad(1)
			f.commit(50)
			stopped := []string{"event_refused", c.reason, string(first.ID), "outbox", "row 0 of transaction"}
			requireExit(t, p, 4, stopped...)
			requireExit(t, f.start(), 4, stopped...)
			f.withDeadLetter()
			p = f.startActive()
			f.tail.WaitEvents(t, 100)
			second := commitBad(100)
			f.tail.WaitEvents(t, 199)
			harness.Eventually(t, "both events are parked", func() bool { return len(f.parkedList()) == 2 })
			if n, _ := p.Metric("outboxd_events_rejected_total", `reason="`+c.reason+`"`); n != 2 {
				t.Errorf("%v events rejected, want 2", n)
			}
			p.Stop(t)
			f.requireDelivered("rejected: "+c.reason, without(f.committedEvents(), []checker.Event{first, second}), 0)
		})
	}
}

// OUTBOXD_ON_REJECT=skip skips exactly the rejected events, even if the very first event is one of them.
func TestOnRejectSkipSkipsOnlyRejectedEvents(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inTopic, harness.Plain}, on("mysql")}, func(t *testing.T, v variant) {
		for _, exactlyOnce := range []bool{false, true} {
			f := newFixture(t, v)
			if exactlyOnce {
				f.exactlyOnce()
			}
			for _, topic := range f.topics {
				harness.CreateTopic(t, topic, partitions, map[string]string{"max.message.bytes": "20000"})
			}
			f.tail = harness.NewTailAt(t, f.level, f.topics...)
			f.env["OUTBOXD_KAFKA_COMPRESSION"], f.env["OUTBOXD_ON_REJECT"] = "none", "skip"
			p := f.startActive()
			var bad []checker.Event
			poison := func(size int) {
				before := f.committedEvents()
				f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + f.types[0] +
					`', 'large', 'large', '{"seq": 1, "fill": "` + strings.Repeat("x", size) + `"}')`)
				bad = append(bad, without(f.committedEvents(), before)...)
			}
			poison(30_000)
			f.commit(200)
			poison(2 << 20) // above OUTBOXD_KAFKA_MAX_MESSAGE_BYTES too
			f.commit(200)
			poison(30_000)
			if !exactlyOnce {
				p.Kill()
				p = f.startActive()
			}
			f.commit(200)
			rest := without(f.committedEvents(), bad)
			f.tail.WaitEvents(t, len(rest))
			p.Stop(t)
			// Duplicates: in flight at the first rejection, unsaved at the kill, and in flight before the restarted
			// process knows the topic's limit.
			f.requireDelivered("rejected events skipped", rest, 200+400+400)
			if result := f.verify(0, "--allow-repeats"); result.Report.Counts["skipped"] != len(bad) || result.Report.Counts["missing"] > 0 {
				t.Errorf("verify does not report %d skipped events: %+v", len(bad), result)
			}
		}
	})
}
