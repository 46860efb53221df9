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
func (f *fixture) run(want int, args ...string) string {
	f.t.Helper()
	return f.runProcess(want, args...).Stdout()
}

// runProcess is like run but returns the exited process.
func (f *fixture) runProcess(want int, args ...string) *harness.Process {
	f.t.Helper()
	c := f.command()
	c.Args = args
	for deadline := time.Now().Add(10 * time.Second); ; {
		p := harness.Start(f.t, c)
		code := p.Wait(f.t)
		if code != want && strings.Contains(p.Log(), "lease_held") && time.Now().Before(deadline) {
			continue // the server releases the lease shortly after its holder exits
		}
		if code != want {
			f.t.Errorf("%s: exit code %d, want %d\n%s", strings.Join(args, " "), code, want, p.Stdout()+p.Log())
		}
		return p
	}
}

// callOnSlots calls a SQL function for each of the database's slots. It retries, because a slot may stay active briefly
// after the connector stops.
func (f *fixture) callOnSlots(call string) {
	f.t.Helper()
	harness.Eventually(f.t, call, func() bool {
		_, err := f.db.SQL().ExecContext(f.t.Context(), "SELECT "+call+" FROM pg_replication_slots WHERE database = current_database()")
		return err == nil
	})
}

// With OUTBOXD_AUTO_SETUP=false, the setup command creates everything that run needs.
func TestSetupPreparesRunWithoutAutoSetup(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres"))
	harness.DeleteTopicsLater(t, f.topics...)
	f.env["OUTBOXD_AUTO_SETUP"] = "false"
	if out := f.run(2, "check"); !strings.Contains(out, "FAIL") || !strings.Contains(out, "fix:") {
		t.Errorf("check prints no fix before setup:\n%s", out)
	}
	if out := f.run(0, "setup", "--dry-run", "--start", "now", "--topics", strings.Join(f.topics, ",")); !strings.Contains(out, "CREATE PUBLICATION") || !strings.Contains(out, "kafka-topics.sh") {
		t.Errorf("the dry run does not print both the SQL and the Kafka command:\n%s", out)
	}
	f.run(2, "check") // the dry run created nothing
	for range 2 {     // setup is idempotent
		f.run(0, "setup", "--yes", "--start", "now", "--topics", strings.Join(f.topics, ","))
	}
	f.run(0, "check")
	f.tail = harness.NewTail(t, f.topics...)
	f.commit(50) // setup saved a position, so these are published although run has not started
	p := f.startActive()
	f.commit(50)
	f.waitDelivered()
	f.run(0, "check") // safe while an instance is running
	f.finish(p, "after setup", 0)
}

// OUTBOXD_START=auto queries the table for rows. check reports the missing privileges before run needs them, and the
// printed fix is sufficient.
func TestCheckReportsMissingSelectPrivilege(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres"))
	f.exec("CREATE SCHEMA hidden")
	f.exec("ALTER TABLE outbox OWNER TO postgres")
	f.exec("ALTER TABLE outbox SET SCHEMA hidden")
	f.exec("CREATE PUBLICATION given FOR TABLE hidden.outbox")
	f.env["OUTBOXD_POSTGRES_PUBLICATION"] = "given"
	fix := f.requireFix(f.run(2, "check"), "pg.select")
	if !strings.Contains(fix, "GRANT USAGE ON SCHEMA") || !strings.Contains(fix, "GRANT SELECT ON") {
		t.Errorf("fix: %s", fix)
	}
	requireExit(t, f.start(), 2, "grant_missing", fix[:20])
	f.env["OUTBOXD_START"] = "now" // does not query the table
	f.run(0, "check")
	f.env["OUTBOXD_START"] = "auto"
	f.exec(fix)
	f.run(0, "check")
	f.startActive().Stop(t)
}

// When an address points at the wrong kind of server, check names the variable to correct.
func TestCheckReportsSwappedAddresses(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Plain})
	broker := f.env["OUTBOXD_KAFKA_BROKERS"]
	f.env["OUTBOXD_KAFKA_BROKERS"] = f.db.Addr()
	out := f.run(2, "check")
	for _, id := range []string{"kafka.reachable", "kafka.checkpoint_topic"} {
		if fix := f.requireFix(out, id); !strings.Contains(fix, "OUTBOXD_KAFKA_BROKERS") {
			t.Errorf("%s, fix: %s", id, fix)
		}
	}
	for scheme, id := range map[string]string{"postgres": "pg.reachable", "mysql": "mysql.reachable"} {
		f.env["OUTBOXD_SOURCE_URL"] = scheme + "://cdc:cdc-pw@" + broker + "/shop"
		if fix := f.requireFix(f.run(2, "check"), id); !strings.Contains(fix, "OUTBOXD_SOURCE_URL") {
			t.Errorf("%s, fix: %s", id, fix)
		}
	}
}

// requireFix returns the fix that check's output gives for a failed check.
func (f *fixture) requireFix(result, id string) string {
	f.t.Helper()
	_, after, failed := strings.Cut(result, "FAIL "+id)
	lines := strings.Split(after, "\n")
	if !failed || len(lines) < 2 || !strings.Contains(lines[1], "fix: ") {
		f.t.Fatalf("check prints no fix for %s:\n%s", id, result)
	}
	return strings.TrimPrefix(strings.TrimSpace(lines[1]), "fix: ")
}

func TestCheckpointShowAndDelete(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		if out := f.run(0, "checkpoint", "show"); !strings.Contains(out, "nothing was ever saved") {
			t.Errorf("before the first start: %s", out)
		}
		f.deliverAndStop(10)
		var shown map[string]any
		if err := json.Unmarshal([]byte(f.run(0, "checkpoint", "show", "--json")), &shown); err != nil {
			t.Fatal(err)
		}
		if shown["position"] == "" || shown["intent"] != false {
			t.Errorf("checkpoint show: %v", shown)
		}
		f.run(2, "checkpoint", "delete") // needs confirmation, and there is no terminal
		var deleted struct {
			Name    string
			Deleted bool
		}
		if err := json.Unmarshal([]byte(f.run(0, "checkpoint", "delete", "--yes", "--json")), &deleted); err != nil || deleted.Name != shown["name"] || !deleted.Deleted {
			t.Errorf("checkpoint delete: %+v, %v", deleted, err)
		}
		if out := f.run(0, "checkpoint", "show"); !strings.Contains(out, "nothing was ever saved") {
			t.Errorf("after delete: %s", out)
		}
	})
}

// checkpoint show retries while the broker is unreachable, as it is just after a restart.
func TestCheckpointShowWaitsForBroker(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"mysql", inTopic, harness.Plain}).withTopics()
	f.deliverAndStop(10)
	proxy, err := faultproxy.Listen(harness.FreeAddr(t), harness.Brokers(t)[0])
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(proxy.Close)
	proxy.Refuse()
	c := f.command("OUTBOXD_KAFKA_BROKERS=" + proxy.Addr())
	c.Args = []string{"checkpoint", "show"}
	p := harness.Start(t, c)
	harness.Eventually(t, "the command retries", func() bool { return proxy.Connects() > 1 })
	proxy.Heal()
	if code := p.Wait(t); code != 0 || !strings.Contains(p.Stdout(), "position") {
		t.Errorf("exit code %d: %s", code, p.Stdout()+p.Log())
	}
}

// Commands report an unreachable server and name the variable that holds its address.
func TestCommandsReportUnreachableServer(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, v variant) {
		f := newFixture(t, v)
		copied := "file:copied.checkpoint"
		for _, c := range []struct {
			variable string // the variable to point at an unused port
			args     []string
		}{
			{"OUTBOXD_SOURCE_URL", []string{"setup", "--yes"}},
			{"OUTBOXD_SOURCE_URL", []string{"checkpoint", "delete", "--yes"}},
			{"OUTBOXD_SOURCE_URL", []string{"checkpoint", "copy", "--to", copied}},
			{"OUTBOXD_KAFKA_BROKERS", []string{"setup", "--yes", "--topics", f.topics[0]}},
		} {
			value := harness.FreeAddr(t)
			if c.variable == "OUTBOXD_SOURCE_URL" {
				value = strings.Replace(f.env[c.variable], f.db.Addr(), value, 1)
			}
			command := f.command(c.variable + "=" + value)
			command.Args = c.args
			requireExit(t, harness.Start(t, command), 1, "not_reached", c.variable)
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
func TestCheckpointCopyMovesBetweenStores(t *testing.T) {
	eachParallel(t, bothSources(0), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		topic := harness.Unique("copied-")
		harness.DeleteTopicsLater(t, topic)
		first := f.env["OUTBOXD_CHECKPOINT"]
		stores := []string{first, "kafka:" + topic, "file:copied.checkpoint", first}
		for i, store := range stores {
			f.env["OUTBOXD_CHECKPOINT"] = store
			p := f.startActive()
			f.commit(100)
			f.waitDelivered()
			if i == len(stores)-1 {
				f.finish(p, "checkpoint copied", 0)
				return
			}
			next := stores[i+1]
			if out := f.run(2, "checkpoint", "copy", "--to", next); strings.Contains(out, "copied") {
				t.Errorf("copy succeeded while an instance was running: %s", out)
			}
			p.Stop(t)
			f.commit(50)
			args := []string{"checkpoint", "copy", "--to", next}
			if next == first { // the target holds an older position
				f.run(2, args...)
				args = append(args, "--yes")
			}
			if out := f.run(0, args...); !strings.Contains(out, next) {
				t.Errorf("copy to %s: %s", next, out)
			}
			if out := f.run(0, args...); !strings.Contains(out, "already") {
				t.Errorf("second copy to %s: %s", next, out)
			}
		}
	})
}

// Moving to another Kafka cluster goes through a checkpoint file, because a command connects to only one cluster.
// Events committed during the move reach the new cluster, and none is duplicated.
func TestCheckpointCopyMovesToAnotherCluster(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inTopic, harness.Plain}, {"mysql", inTopic, harness.Plain}}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.deliverAndStop(100)
		f.commit(50)
		f.run(0, "checkpoint", "copy", "--to", "file:moving.checkpoint")
		other, err := kfake.NewCluster(kfake.NumBrokers(1))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(other.Close)
		store := f.env["OUTBOXD_CHECKPOINT"]
		f.env["OUTBOXD_KAFKA_BROKERS"], f.env["OUTBOXD_CHECKPOINT"] = strings.Join(other.ListenAddrs(), ","), "file:moving.checkpoint"
		f.run(0, "setup", "--yes", "--topics", strings.Join(f.topics, ","))
		f.run(0, "checkpoint", "copy", "--to", store)
		f.env["OUTBOXD_CHECKPOINT"], f.env["OUTBOXD_START"] = store, "resume"
		p := f.startActive()
		f.commit(50)
		harness.Eventually(t, "100 events are delivered to the new cluster", func() bool { n, _ := p.Metric("outboxd_events_delivered_total"); return n == 100 })
		p.Stop(t)
		moved, err := checker.ReadTopics(t.Context(), other.ListenAddrs(), f.level, f.topics...)
		if err != nil {
			t.Fatal(err)
		}
		if before := harness.Records(t, f.topics...); len(before) != 100 || len(moved) != 100 {
			t.Errorf("%d records in the old cluster and %d in the new one, want 100 each", len(before), len(moved))
		}
		seen := map[string]bool{}
		for _, r := range append(moved, harness.Records(t, f.topics...)...) {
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
func TestCheckpointSetRewindsPosition(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inTopic, harness.Plain}, on("mysql")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.deliverAndStop(20)
		show := func() (shown struct{ Position string }) {
			if err := json.Unmarshal([]byte(f.run(0, "checkpoint", "show", "--json")), &shown); err != nil {
				t.Fatal(err)
			}
			return shown
		}
		position := show().Position
		f.run(2, "checkpoint", "set", "--to", position) // needs confirmation, and there is no terminal
		f.run(2, "checkpoint", "set", "--to", "yesterday", "--yes")
		f.commit(20)
		p := f.startActive()
		if out := f.run(2, "checkpoint", "set", "--to", position, "--yes"); out != "" {
			t.Errorf("checkpoint set ran while an instance was running: %s", out)
		}
		f.waitDelivered()
		p.Stop(t)
		if v.isPostgres() { // advance the slot past the position
			harness.Eventually(t, "the slot is advanced", func() bool {
				_, err := f.db.SQL().ExecContext(t.Context(), "SELECT pg_replication_slot_advance(slot_name, pg_current_wal_lsn()) FROM pg_replication_slots WHERE database = current_database()")
				return err == nil
			})
			f.run(3, "checkpoint", "set", "--to", position, "--yes")
			f.run(0, "checkpoint", "delete", "--yes")
			position = f.queryString("SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE database = current_database()")
		}
		if out := f.run(0, "checkpoint", "set", "--to", position, "--reason", "as a test", "--yes"); !strings.Contains(out, show().Position) {
			t.Errorf("set: %s", out)
		}
		p = f.startActive()
		f.commit(20)
		f.finish(p, "checkpoint set", 20)
	})
}

// queryString runs a query that returns one value, as the administrator.
func (f *fixture) queryString(query string) (text string) {
	f.t.Helper()
	if err := f.db.SQL().QueryRowContext(f.t.Context(), query).Scan(&text); err != nil {
		f.t.Fatalf("%.80s: %v", query, err)
	}
	return text
}
