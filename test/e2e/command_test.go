package e2e

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/faultproxy"
	"github.com/outboxd/outboxd/test/harness"
)

// run runs an outboxd command, requires the exit code want, and returns its standard output.
func (s *fixture) run(want int, args ...string) string {
	s.t.Helper()
	return s.ended(want, args...).Stdout()
}

// runProcess is like run but returns the exited process.
func (s *fixture) ended(want int, args ...string) *harness.Process {
	s.t.Helper()
	c := s.command()
	c.Args = args
	for late := time.Now().Add(10 * time.Second); ; {
		p := harness.Start(s.t, c)
		code := p.Wait(s.t)
		if code != want && strings.Contains(p.Log(), "lease_held") && time.Now().Before(late) {
			continue // the server releases the lease shortly after its holder exits
		}
		if code != want {
			s.t.Errorf("%s: exit code %d, want %d\n%s", strings.Join(args, " "), code, want, p.Stdout()+p.Log())
		}
		return p
	}
}

// callOnSlots calls a SQL function for each of the database's slots. It retries, because a slot may stay active briefly
// after the connector stops.
func (s *fixture) onSlot(call string) {
	s.t.Helper()
	harness.Eventually(s.t, call, func() bool {
		_, err := s.db.SQL().ExecContext(s.t.Context(), "SELECT "+call+" FROM pg_replication_slots WHERE database = current_database()")
		return err == nil
	})
}

// With OUTBOXD_AUTO_SETUP=false, the setup command creates everything that run needs.
func TestSetupThenRun(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres"))
	harness.DeleteTopicsLater(t, s.topics...)
	s.env["OUTBOXD_AUTO_SETUP"] = "false"
	if out := s.run(2, "check"); !strings.Contains(out, "FAIL") || !strings.Contains(out, "fix:") {
		t.Errorf("check prints no fix before setup:\n%s", out)
	}
	if out := s.run(0, "setup", "--dry-run", "--start", "now", "--topics", strings.Join(s.topics, ",")); !strings.Contains(out, "CREATE PUBLICATION") || !strings.Contains(out, "kafka-topics.sh") {
		t.Errorf("the dry run does not print both the SQL and the Kafka command:\n%s", out)
	}
	s.run(2, "check") // the dry run created nothing
	for range 2 {     // setup is idempotent
		s.run(0, "setup", "--yes", "--start", "now", "--topics", strings.Join(s.topics, ","))
	}
	s.run(0, "check")
	s.tail = harness.NewTail(t, s.topics...)
	s.commit(50) // setup saved a position, so these are published although run has not started
	p := s.startActive()
	s.commit(50)
	s.waitDelivered()
	s.run(0, "check") // safe while an instance is running
	s.finish(p, "after setup", 0)
}

// OUTBOXD_START=auto queries the table for rows. check reports the missing privileges before run needs them, and the
// printed fix is sufficient.
func TestCheckTriesToRead(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres"))
	s.exec("CREATE SCHEMA hidden")
	s.exec("ALTER TABLE outbox OWNER TO postgres")
	s.exec("ALTER TABLE outbox SET SCHEMA hidden")
	s.exec("CREATE PUBLICATION given FOR TABLE hidden.outbox")
	s.env["OUTBOXD_POSTGRES_PUBLICATION"] = "given"
	fix := s.fix(s.run(2, "check"), "pg.select")
	if !strings.Contains(fix, "GRANT USAGE ON SCHEMA") || !strings.Contains(fix, "GRANT SELECT ON") {
		t.Errorf("fix: %s", fix)
	}
	requireExit(t, s.start(), 2, "grant_missing", fix[:20])
	s.env["OUTBOXD_START"] = "now" // does not query the table
	s.run(0, "check")
	s.env["OUTBOXD_START"] = "auto"
	s.exec(fix)
	s.run(0, "check")
	s.startActive().Stop(t)
}

// When an address points at the wrong kind of server, check names the variable to correct.
func TestCheckOfMixedUpAddresses(t *testing.T) {
	t.Parallel()
	s := newFixture(t, variant{"postgres", inTopic, harness.Plain})
	broker := s.env["OUTBOXD_KAFKA_BROKERS"]
	s.env["OUTBOXD_KAFKA_BROKERS"] = s.db.Addr()
	out := s.run(2, "check")
	for _, id := range []string{"kafka.reachable", "kafka.checkpoint_topic"} {
		if fix := s.fix(out, id); !strings.Contains(fix, "OUTBOXD_KAFKA_BROKERS") {
			t.Errorf("%s, fix: %s", id, fix)
		}
	}
	for scheme, id := range map[string]string{"postgres": "pg.reachable", "mysql": "mysql.reachable"} {
		s.env["OUTBOXD_SOURCE_URL"] = scheme + "://cdc:cdc-pw@" + broker + "/shop"
		if fix := s.fix(s.run(2, "check"), id); !strings.Contains(fix, "OUTBOXD_SOURCE_URL") {
			t.Errorf("%s, fix: %s", id, fix)
		}
	}
}

// requireFix returns the fix that check's output gives for a failed check.
func (s *fixture) fix(result, id string) string {
	s.t.Helper()
	_, after, failed := strings.Cut(result, "FAIL "+id)
	lines := strings.Split(after, "\n")
	if !failed || len(lines) < 2 || !strings.Contains(lines[1], "fix: ") {
		s.t.Fatalf("check prints no fix for %s:\n%s", id, result)
	}
	return strings.TrimPrefix(strings.TrimSpace(lines[1]), "fix: ")
}

func TestCheckpointCommand(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		if out := s.run(0, "checkpoint", "show"); !strings.Contains(out, "nothing was ever saved") {
			t.Errorf("before the first start: %s", out)
		}
		s.once(10)
		var shown map[string]any
		if err := json.Unmarshal([]byte(s.run(0, "checkpoint", "show", "--json")), &shown); err != nil {
			t.Fatal(err)
		}
		if shown["position"] == "" || shown["intent"] != false {
			t.Errorf("checkpoint show: %v", shown)
		}
		s.run(2, "checkpoint", "delete") // needs confirmation, and there is no terminal
		var deleted struct {
			Name    string
			Deleted bool
		}
		if err := json.Unmarshal([]byte(s.run(0, "checkpoint", "delete", "--yes", "--json")), &deleted); err != nil || deleted.Name != shown["name"] || !deleted.Deleted {
			t.Errorf("checkpoint delete: %+v, %v", deleted, err)
		}
		if out := s.run(0, "checkpoint", "show"); !strings.Contains(out, "nothing was ever saved") {
			t.Errorf("after delete: %s", out)
		}
	})
}

// checkpoint show retries while the broker is unreachable, as it is just after a restart.
func TestCheckpointShowWaitsForTheBroker(t *testing.T) {
	t.Parallel()
	s := newFixture(t, variant{"mysql", inTopic, harness.Plain}).withTopics()
	s.once(10)
	proxy, err := faultproxy.Listen(harness.FreeAddr(t), harness.Brokers(t)[0])
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(proxy.Close)
	proxy.Refuse()
	c := s.command("OUTBOXD_KAFKA_BROKERS=" + proxy.Addr())
	c.Args = []string{"checkpoint", "show"}
	p := harness.Start(t, c)
	harness.Eventually(t, "the command retries", func() bool { return proxy.Connects() > 1 })
	proxy.Heal()
	if code := p.Wait(t); code != 0 || !strings.Contains(p.Stdout(), "position") {
		t.Errorf("exit code %d: %s", code, p.Stdout()+p.Log())
	}
}

// Commands report an unreachable server and name the variable that holds its address.
func TestCommandsWithoutAServer(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, at variant) {
		s := newFixture(t, at)
		copied := "file:copied.checkpoint"
		for _, c := range []struct {
			away string // the variable to point at an unused port
			args []string
		}{
			{"OUTBOXD_SOURCE_URL", []string{"setup", "--yes"}},
			{"OUTBOXD_SOURCE_URL", []string{"checkpoint", "delete", "--yes"}},
			{"OUTBOXD_SOURCE_URL", []string{"checkpoint", "copy", "--to", copied}},
			{"OUTBOXD_KAFKA_BROKERS", []string{"setup", "--yes", "--topics", s.topics[0]}},
		} {
			value := harness.FreeAddr(t)
			if c.away == "OUTBOXD_SOURCE_URL" {
				value = strings.Replace(s.env[c.away], s.db.Addr(), value, 1)
			}
			command := s.command(c.away + "=" + value)
			command.Args = c.args
			requireExit(t, harness.Start(t, command), 1, "not_reached", c.away)
		}
	})
}

func TestVersionAndUnknownCommand(t *testing.T) {
	t.Parallel()
	version := harness.Start(t, harness.Command{Args: []string{"version"}})
	if code := version.Wait(t); code != 0 || !strings.HasPrefix(version.Stdout(), "outboxd ") {
		t.Errorf("version: %d, %q", code, version.Stdout())
	}
	for _, c := range []struct {
		args  []string
		found string
	}{{[]string{"replay"}, "replay is not there yet"}, {[]string{"frobnicate"}, "no command"}, {[]string{"run", "now"}, "one argument too many"}} {
		requireExit(t, harness.Start(t, harness.Command{Args: c.args}), 2, "config_invalid", c.found)
	}
}

// The checkpoint moves from a file to Kafka and back without duplicates.
func TestCheckpointCopy(t *testing.T) {
	eachParallel(t, bothSources(0), func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		topic := harness.Unique("copied-")
		harness.DeleteTopicsLater(t, topic)
		first := s.env["OUTBOXD_CHECKPOINT"]
		stores := []string{first, "kafka:" + topic, "file:copied.checkpoint", first}
		for i, store := range stores {
			s.env["OUTBOXD_CHECKPOINT"] = store
			p := s.startActive()
			s.commit(100)
			s.waitDelivered()
			if i == len(stores)-1 {
				s.finish(p, "checkpoint copied", 0)
				return
			}
			next := stores[i+1]
			if out := s.run(2, "checkpoint", "copy", "--to", next); strings.Contains(out, "copied") {
				t.Errorf("copy succeeded while an instance was running: %s", out)
			}
			p.Stop(t)
			s.commit(50)
			args := []string{"checkpoint", "copy", "--to", next}
			if next == first { // the target holds an older position
				s.run(2, args...)
				args = append(args, "--yes")
			}
			if out := s.run(0, args...); !strings.Contains(out, next) {
				t.Errorf("copy to %s: %s", next, out)
			}
			if out := s.run(0, args...); !strings.Contains(out, "already") {
				t.Errorf("second copy to %s: %s", next, out)
			}
		}
	})
}

// Moving to another Kafka cluster goes through a checkpoint file, because a command connects to only one cluster.
// Events committed during the move reach the new cluster, and none is duplicated.
func TestMoveToAnotherKafka(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inTopic, harness.Plain}, {"mysql", inTopic, harness.Plain}}, func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		s.once(100)
		s.commit(50)
		s.run(0, "checkpoint", "copy", "--to", "file:moving.checkpoint")
		other, err := kfake.NewCluster(kfake.NumBrokers(1))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(other.Close)
		store := s.env["OUTBOXD_CHECKPOINT"]
		s.env["OUTBOXD_KAFKA_BROKERS"], s.env["OUTBOXD_CHECKPOINT"] = strings.Join(other.ListenAddrs(), ","), "file:moving.checkpoint"
		s.run(0, "setup", "--yes", "--topics", strings.Join(s.topics, ","))
		s.run(0, "checkpoint", "copy", "--to", store)
		s.env["OUTBOXD_CHECKPOINT"], s.env["OUTBOXD_START"] = store, "resume"
		p := s.startActive()
		s.commit(50)
		harness.Eventually(t, "100 events are delivered to the new cluster", func() bool { n, _ := p.Metric("outboxd_events_delivered_total"); return n == 100 })
		p.Stop(t)
		moved, err := checker.ReadTopics(t.Context(), other.ListenAddrs(), s.level, s.topics...)
		if err != nil {
			t.Fatal(err)
		}
		if before := harness.Records(t, s.topics...); len(before) != 100 || len(moved) != 100 {
			t.Errorf("%d records in the old cluster and %d in the new one, want 100 each", len(before), len(moved))
		}
		seen := map[string]bool{}
		for _, r := range append(moved, harness.Records(t, s.topics...)...) {
			for _, h := range r.Headers {
				if h.Name == "id" {
					seen[string(h.Value)] = true
				}
			}
		}
		if len(seen) != 200 {
			t.Errorf("%d distinct events, want 200", len(seen))
		}
	})
}

// Setting an earlier position republishes the events after it. A position that the server no longer has is rejected.
func TestCheckpointSet(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inTopic, harness.Plain}, on("mysql")}, func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		s.once(20)
		show := func() (shown struct{ Position string }) {
			if err := json.Unmarshal([]byte(s.run(0, "checkpoint", "show", "--json")), &shown); err != nil {
				t.Fatal(err)
			}
			return shown
		}
		place := show().Position
		s.run(2, "checkpoint", "set", "--to", place) // needs confirmation, and there is no terminal
		s.run(2, "checkpoint", "set", "--to", "yesterday", "--yes")
		s.commit(20)
		p := s.startActive()
		if out := s.run(2, "checkpoint", "set", "--to", place, "--yes"); out != "" {
			t.Errorf("checkpoint set ran while an instance was running: %s", out)
		}
		s.waitDelivered()
		p.Stop(t)
		if at.isPostgres() { // advance the slot past the position
			harness.Eventually(t, "the slot is advanced", func() bool {
				_, err := s.db.SQL().ExecContext(t.Context(), "SELECT pg_replication_slot_advance(slot_name, pg_current_wal_lsn()) FROM pg_replication_slots WHERE database = current_database()")
				return err == nil
			})
			s.run(3, "checkpoint", "set", "--to", place, "--yes")
			s.run(0, "checkpoint", "delete", "--yes")
			place = s.queryString("SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE database = current_database()")
		}
		if out := s.run(0, "checkpoint", "set", "--to", place, "--reason", "as a test", "--yes"); !strings.Contains(out, show().Position) {
			t.Errorf("set: %s", out)
		}
		p = s.startActive()
		s.commit(20)
		s.finish(p, "checkpoint set", 20)
	})
}

// queryString runs a query that returns one value, as the administrator.
func (s *fixture) queryString(query string) (text string) {
	s.t.Helper()
	if err := s.db.SQL().QueryRowContext(s.t.Context(), query).Scan(&text); err != nil {
		s.t.Fatalf("%.80s: %v", query, err)
	}
	return text
}
