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
type refusal struct {
	name     string
	prepare  func(s *fixture)
	settings []string
	exit     int      // defaults to 2
	texts    []string // the error code, then substrings of the last log line
}

func (c refusal) check(t *testing.T, at variant) {
	t.Run(c.name+"/"+at.service, func(t *testing.T) {
		t.Parallel()
		s := newFixture(t, at)
		if c.prepare != nil {
			c.prepare(s)
		}
		requireExit(t, s.start(c.settings...), cmp.Or(c.exit, 2), c.texts...)
	})
}

// useMissingDatabase points the source URL at a database that does not exist, and returns its name.
func (s *fixture) redirect() string {
	url := s.env["OUTBOXD_SOURCE_URL"]
	slash := strings.LastIndexByte(url, '/')
	absent := strings.Replace(url[slash+1:], "test_", "absent_", 1)
	s.env["OUTBOXD_SOURCE_URL"] = url[:slash+1] + absent
	return absent
}

// These configuration errors stop the first start on every database.
func TestRefusedByTheDatabase(t *testing.T) {
	t.Parallel()
	for _, c := range []refusal{
		{name: "wrong password", settings: []string{"OUTBOXD_SOURCE_PASSWORD=wrong"}, texts: []string{"access_denied"}},
		{name: "no such user", settings: []string{"OUTBOXD_SOURCE_USER=nobody-here"}, texts: []string{"access_denied"}},
		{name: "no such table", settings: []string{"OUTBOXD_TABLES=orders_outbox"}, texts: []string{"table_missing", "orders_outbox"}},
		{name: "unusable columns", prepare: func(s *fixture) {
			s.exec("CREATE TABLE letters (id INT PRIMARY KEY, body TEXT)")
			if s.isPostgres() {
				s.exec("ALTER TABLE letters OWNER TO cdc")
			}
		}, settings: []string{"OUTBOXD_TABLES=letters"}, texts: []string{"table_unusable", "letters"}},
		{name: "a view", prepare: func(s *fixture) {
			s.exec("CREATE VIEW seen AS SELECT * FROM outbox")
		}, settings: []string{"OUTBOXD_TABLES=seen"}, texts: []string{"table_unusable", "seen"}},
		{name: "resume without a checkpoint", settings: []string{"OUTBOXD_START=resume"}, exit: 3, texts: []string{"position_lost"}},
	} {
		for _, at := range allDatabases(2) {
			c.check(t, at)
		}
	}
}

func TestRefusedByPostgres(t *testing.T) {
	t.Parallel()
	postgres := func(s *fixture) *harness.Postgres { return s.db.(*harness.Postgres) }
	for _, c := range []refusal{
		{name: "no such database", prepare: func(s *fixture) { s.redirect() }, texts: []string{"config_invalid", "absent_"}},
		{name: "no replication privilege", prepare: func(s *fixture) {
			s.exec("GRANT ALL ON DATABASE " + postgres(s).Name + " TO norights")
			s.exec("GRANT SELECT ON outbox TO norights")
			s.env["OUTBOXD_SOURCE_URL"] = s.db.URL("norights")
		}, texts: []string{"grant_missing", "REPLICATION"}},
		{name: "table owned by another role", prepare: func(s *fixture) {
			s.exec("ALTER TABLE outbox OWNER TO postgres")
			s.exec("GRANT SELECT ON outbox TO cdc")
		}, texts: []string{"grant_missing", "PUBLICATION"}},
		{name: "no SELECT privilege", prepare: func(s *fixture) {
			s.exec("ALTER TABLE outbox OWNER TO postgres")
		}, texts: []string{"grant_missing", "GRANT SELECT", "outbox"}},
		{name: "slot of another database", prepare: func(s *fixture) {
			other := harness.NewPostgres(s.t, s.db.Service())
			other.Exec(s.t, "SELECT pg_create_logical_replication_slot($1, 'pgoutput')", other.Name)
			s.env["OUTBOXD_POSTGRES_SLOT"] = other.Name
		}, texts: []string{"name_taken", "test_"}},
		{name: "slot of another plugin", prepare: func(s *fixture) {
			postgres(s).Exec(s.t, "SELECT pg_create_logical_replication_slot($1, 'test_decoding')", postgres(s).Name)
			s.env["OUTBOXD_POSTGRES_SLOT"] = postgres(s).Name
		}, texts: []string{"name_taken", "test_decoding"}},
		{name: "publication of another table", prepare: func(s *fixture) {
			s.exec("CREATE TABLE other (id INT)")
			s.exec("CREATE PUBLICATION taken FOR TABLE other")
			s.env["OUTBOXD_POSTGRES_PUBLICATION"] = "taken"
		}, texts: []string{"name_taken", "taken"}},
		{name: "auto-setup off", settings: []string{"OUTBOXD_AUTO_SETUP=false"}, texts: []string{"setup_needed", "CREATE PUBLICATION"}},
	} {
		c.check(t, on("postgres"))
	}
}

func TestRefusedByMySQL(t *testing.T) {
	t.Parallel()
	account := func(s *fixture) string { return s.db.(*harness.MySQL).Name }
	for _, c := range []refusal{
		{name: "no such database", prepare: func(s *fixture) {
			s.exec("GRANT SELECT ON " + s.redirect() + ".* TO " + account(s))
		}, texts: []string{"table_missing", "absent_"}},
		{name: "no privileges", prepare: func(s *fixture) {
			s.env["OUTBOXD_SOURCE_URL"] = s.db.URL("norights")
		}, texts: []string{"grant_missing", "GRANT SELECT", "outbox", "norights"}},
		{name: "no SELECT privilege", prepare: func(s *fixture) {
			s.exec("REVOKE SELECT ON " + account(s) + ".* FROM " + account(s))
			s.exec("CREATE TABLE other (id INT)")
			s.exec("GRANT SELECT ON other TO " + account(s))
		}, texts: []string{"grant_missing", "GRANT SELECT", "outbox"}},
		{name: "no replication privilege", prepare: func(s *fixture) {
			s.exec("REVOKE REPLICATION SLAVE ON *.* FROM " + account(s))
		}, texts: []string{"grant_missing", "GRANT REPLICATION SLAVE ON *.* TO", "test_"}},
		{name: "no privilege to read the binlog position", prepare: func(s *fixture) {
			right := "REPLICATION CLIENT"
			if strings.HasPrefix(s.service, "mariadb") {
				right = "BINLOG MONITOR"
			}
			s.exec("REVOKE " + right + " ON *.* FROM " + account(s))
		}, texts: []string{"grant_missing", "GRANT ", " ON *.* TO"}},
		{name: "GTIDs required but off", prepare: func(s *fixture) {
			s.env["OUTBOXD_MYSQL_POSITION"] = "gtid"
		}, texts: []string{"server_setting", "gtid_mode"}},
		{name: "missing CA file", prepare: func(s *fixture) {
			s.env["OUTBOXD_SOURCE_URL"] += "?ssl-mode=VERIFY_CA&ssl-ca=absent.pem"
		}, texts: []string{"config_invalid", "absent.pem"}},
	} {
		for _, service := range []string{"mysql-nogtid", "mariadb"} {
			if c.name != "GTIDs required but off" || service == "mysql-nogtid" {
				c.check(t, on(service))
			}
		}
	}
}

// For a server without the required settings, the error and check say what to set.
func TestServerSettings(t *testing.T) {
	t.Parallel()
	t.Run("wal_level", func(t *testing.T) {
		const service = "postgres-replica"
		t.Parallel()
		s := newFixture(t, on(service))
		requireExit(t, s.start(), 2, "server_setting", "wal_level", "logical")
		s.db.SQL().SetMaxIdleConns(0) // a restart would break idle connections
		s.exec("ALTER SYSTEM SET max_replication_slots = 0")
		for _, id := range []string{"pg.wal_level", "pg.slot"} {
			statement, _, _ := strings.Cut(s.fix(s.run(2, "check"), id), ", then restart")
			s.exec(statement)
			harness.Ctl(t, "stop", service)
			harness.Ctl(t, "start", service)
		}
		s.run(0, "check")
		t.Cleanup(func() { // runs before DROP DATABASE, which would wait for a synchronous standby
			_, _ = s.db.SQL().Exec("ALTER SYSTEM RESET ALL")
			_, _ = s.db.SQL().Exec("SELECT pg_reload_conf()")
		})
		s.exec("ALTER SYSTEM SET synchronous_standby_names = '*'")
		s.exec("SELECT pg_reload_conf()")
		var printed string
		harness.Eventually(t, "check warns about synchronous standbys", func() bool {
			_, printed, _ = strings.Cut(s.run(0, "check"), "WARN pg.synchronous_standbys")
			return printed != ""
		})
		_, statement, _ := strings.Cut(printed, "alone: ")
		statement, _, _ = strings.Cut(statement, ", with their names")
		s.exec(statement)
		s.exec("SELECT pg_reload_conf()")
		harness.Eventually(t, "the warning is gone", func() bool { return !strings.Contains(s.run(0, "check"), "WARN pg.synchronous_standbys") })
	})
	t.Run("log_bin", func(t *testing.T) {
		t.Parallel()
		harness.Exclusive(t, "mysql-nobinlog")
		s := newFixture(t, on("mysql-nobinlog"))
		requireExit(t, s.start(), 2, "server_setting", "log_bin")
	})
}

// If the table has rows at the first start, OUTBOXD_START must be set explicitly.
func TestStartNeedsChoice(t *testing.T) {
	eachParallel(t, allDatabases(1), func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		s.commit(50)
		requireExit(t, s.start(), 2, "start_choice_needed", "OUTBOXD_START=snapshot", "OUTBOXD_START=now")
		before := s.committedEvents()
		p := s.startActive("OUTBOXD_START=now")
		s.commit(50)
		s.tail.WaitEvents(t, 50)
		p.Stop(t)
		checker.Require(t, s.compare("started at now", without(s.committedEvents(), before)), 0)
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
func TestSlotDropped(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres")).withTopics()
	s.once(50)
	s.onSlot("pg_drop_replication_slot(slot_name)")
	s.commit(50)
	s.lost("slot")
}

// The position is also lost if the binlogs after the checkpoint are purged.
func TestLogPurged(t *testing.T) {
	eachExclusive(t, allServers(1)[1:4], func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		s.once(50)
		s.commit(50)
		s.db.(*harness.MySQL).PurgeLogs(t)
		s.lost("purged")
	})
}

// deliverAndStop starts the connector, commits n events, waits for them, and stops it.
func (s *fixture) once(n int) {
	s.t.Helper()
	p := s.startActive()
	s.commit(n)
	s.waitDelivered()
	p.Stop(s.t)
}

// requirePositionLost requires that every start mode fails with position_lost and publishes nothing. The connector must
// have delivered exactly 50 events before.
func (s *fixture) lost(texts ...string) {
	s.t.Helper()
	for _, start := range []string{"auto", "now", "resume"} {
		requireExit(s.t, s.start("OUTBOXD_START="+start), 3, append([]string{"position_lost"}, texts...)...)
	}
	if records, _ := s.tail.Counts(); records != 50 {
		s.t.Errorf("%d records, want only the 50 delivered before the loss", records)
	}
}

// The connector waits for an unreachable database, until OUTBOXD_START_TIMEOUT if that is set.
func TestDatabaseAbsentAtStart(t *testing.T) {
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
func TestRefusedByKafka(t *testing.T) {
	eachParallel(t, bothSources(0), func(t *testing.T, at variant) {
		at.shape = harness.Plain
		s := newFixture(t, at).withTopics()
		if !at.isPostgres() { // Postgres covers the default, lz4
			s.env["OUTBOXD_KAFKA_COMPRESSION"] = "none"
		}
		p := s.startActive()
		s.commit(100)
		s.waitDelivered()
		harness.SetTopicConfig(t, s.topics[0], "max.message.bytes", "20000") // the sink has cached the old limit, so it batches the large event with others
		large, row := s.largeAmong(999)
		s.commit(100)
		requireExit(t, p, 4, "event_refused", "too_large", string(large.ID), "outbox", fmt.Sprintf("row %d of transaction", row))
		for range harness.Repetitions(2, 20) {
			requireExit(t, s.start(), 4, "event_refused", "too_large", string(large.ID))
		}
		s.run(2, "skip", "--yes", "--id", "another")
		s.leftOut(s.ended(0, "skip", "--yes", "--id", string(large.ID), "--reason", "known"), large)
		p = s.startActive()
		rest := without(s.committedEvents(), []checker.Event{large})
		s.tail.WaitEvents(t, len(rest))
		p.Stop(t)
		s.requireDelivered("rejected by Kafka and skipped", rest, 999+100)
		if n := s.most(); n > 2 {
			t.Errorf("an event has %d copies, want at most 2", n)
		}
	})
}

// An event above the connector's limit is rejected, never dropped, even if its topic would accept it. The error gives
// both sizes, and raising the limit publishes the event.
func TestRefusedForOurOwnLimit(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres"))
	for _, topic := range s.topics {
		harness.CreateTopic(t, topic, partitions, map[string]string{"max.message.bytes": "10000000"})
	}
	s.tail = harness.NewTail(t, s.topics...)
	p := s.startActive()
	s.commit(50)
	s.event("large", 1_500_000)
	s.commit(50)
	requireExit(t, p, 4, "event_refused", "too_large", "are 1500", "the limit is 1048576", "OUTBOXD_KAFKA_MAX_MESSAGE_BYTES")
	p = s.startActive("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=2MiB")
	s.finish(p, "rejected by the connector's size limit", 0)
}

// For each rejection reason, the connector stops and reports the event, its position and the fix. Once parked, the
// event delays no other, even in the middle of a transaction. There are no duplicates: the case that only the broker
// detects uses exactly-once delivery, which aborts the records that were already accepted.
func TestRefusedForEachReason(t *testing.T) {
	t.Parallel()
	for i, c := range []struct{ reason, column, value, settings string }{
		{"null_key", "aggregate_id", "NULL", ""},
		{"unroutable", "aggregate_type", "NULL", ""},
		{"bad_topic", "aggregate_type", "'no topic'", ""},
		{"invalid_record", "aggregate_id", "NULL", "OUTBOXD_ON_NULL_KEY=null"}, // a compacted topic rejects null keys
	} {
		t.Run(c.reason, func(t *testing.T) {
			t.Parallel()
			s := newFixture(t, variant{"postgres", inTopic, harness.Plain})
			if i%2 == 1 {
				s.exactlyOnce()
			}
			for _, topic := range s.topics {
				harness.CreateTopic(t, topic, partitions, map[string]string{"cleanup.policy": "compact"})
			}
			s.tail = harness.NewTailAt(t, s.level, s.topics...)
			s.exec("ALTER TABLE outbox ALTER " + c.column + " DROP NOT NULL")
			if name, value, set := strings.Cut(c.settings, "="); set {
				s.env[name] = value
			}
			s.env["OUTBOXD_REJECT_AFTER"] = "1s"
			// commitBad commits n events in one transaction and returns the middle one, which will be rejected.
			odd := func(n int) checker.Event {
				rows := make([]string, n)
				for i := range rows {
					s.nextSeq++
					values := map[string]string{"aggregate_type": "'" + s.types[0] + "'", "aggregate_id": fmt.Sprintf("'a-%d'", i)}
					if i == n/2 {
						values[c.column] = c.value
					}
					rows[i] = fmt.Sprintf(`(%s, %s, 'made', '{"seq": %d}')`, values["aggregate_type"], values["aggregate_id"], s.nextSeq)
				}
				s.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES " + strings.Join(rows, ", "))
				id := s.queryString(fmt.Sprintf("SELECT max(id) - %d FROM outbox", n-1-n/2))
				truth := s.committedEvents()
				return truth[slices.IndexFunc(truth, func(e checker.Event) bool { return string(e.ID) == id })]
			}
			p := s.startActive()
			s.commit(50)
			first := odd(1)
			s.commit(50)
			stopped := []string{"event_refused", c.reason, string(first.ID), "outbox", "row 0 of transaction"}
			requireExit(t, p, 4, stopped...)
			requireExit(t, s.start(), 4, stopped...)
			s.parking()
			p = s.startActive()
			s.tail.WaitEvents(t, 100)
			second := odd(100)
			s.tail.WaitEvents(t, 199)
			harness.Eventually(t, "both events are parked", func() bool { return len(s.parkedList()) == 2 })
			if n, _ := p.Metric("outboxd_events_rejected_total", `reason="`+c.reason+`"`); n != 2 {
				t.Errorf("%v events rejected, want 2", n)
			}
			p.Stop(t)
			s.requireDelivered("rejected: "+c.reason, without(s.committedEvents(), []checker.Event{first, second}), 0)
		})
	}
}

// OUTBOXD_ON_REJECT=skip skips exactly the rejected events, even if the very first event is one of them.
func TestSkipsWhatIsRefused(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inTopic, harness.Plain}, on("mysql")}, func(t *testing.T, at variant) {
		for _, once := range []bool{false, true} {
			s := newFixture(t, at)
			if once {
				s.exactlyOnce()
			}
			for _, topic := range s.topics {
				harness.CreateTopic(t, topic, partitions, map[string]string{"max.message.bytes": "20000"})
			}
			s.tail = harness.NewTailAt(t, s.level, s.topics...)
			s.env["OUTBOXD_KAFKA_COMPRESSION"], s.env["OUTBOXD_ON_REJECT"] = "none", "skip"
			p := s.startActive()
			var bad []checker.Event
			poison := func(size int) {
				before := s.committedEvents()
				s.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + s.types[0] +
					`', 'large', 'large', '{"seq": 1, "fill": "` + strings.Repeat("x", size) + `"}')`)
				bad = append(bad, without(s.committedEvents(), before)...)
			}
			poison(30_000)
			s.commit(200)
			poison(2 << 20) // above OUTBOXD_KAFKA_MAX_MESSAGE_BYTES too
			s.commit(200)
			poison(30_000)
			if !once {
				p.Kill()
				p = s.startActive()
			}
			s.commit(200)
			rest := without(s.committedEvents(), bad)
			s.tail.WaitEvents(t, len(rest))
			p.Stop(t)
			// Duplicates: in flight at the first rejection, unsaved at the kill, and in flight before the restarted
			// process knows the topic's limit.
			s.requireDelivered("rejected events skipped", rest, 200+400+400)
			if v := s.verify(0, "--allow-repeats"); v.Report.Counts["skipped"] != len(bad) || v.Report.Counts["missing"] > 0 {
				t.Errorf("verify does not report %d skipped events: %+v", len(bad), v)
			}
		}
	})
}
