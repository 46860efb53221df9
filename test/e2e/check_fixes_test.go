package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/support/harness"
)

var suggestedSetting = regexp.MustCompile(`(OUTBOXD_[A-Z_]+)(?:=| to )'?([\w:]+)`)

// The SQL statement, command or setting that check prints fixes the problem when applied verbatim. Where check can only
// give advice, the test case has a function that follows it.
func TestPrintedFixesResolveChecks(t *testing.T) {
	t.Parallel()
	pgTopic, pgFile := variant{"postgres", inTopic, harness.Plain}, on("postgres")
	set := func(name, value string) func(*fixture) { return func(f *fixture) { f.env[name] = value } }
	row := func(f *fixture) { f.commit(1) }
	first := func(f *fixture) { f.topics = f.topics[:1]; f.types = f.types[:1] }
	for _, c := range []struct {
		id      string
		variant variant
		setup   []func(*fixture)
		printed string // a substring of the expected fix
		fix     func(*fixture)
	}{
		{"pg.first_start", pgFile, []func(*fixture){row}, "OUTBOXD_START=snapshot", nil},
		{"pg.first_start", pgFile, []func(*fixture){set("OUTBOXD_START", "resume")}, "OUTBOXD_START to auto", nil},
		{"mysql.first_start", on("mysql"), []func(*fixture){row}, "OUTBOXD_START=snapshot", nil},
		{"pg.tables", pgFile, []func(*fixture){func(f *fixture) { f.exec("ALTER TABLE outbox SET UNLOGGED") }}, "SET LOGGED", nil},
		{"pg.inheritance", pgFile, []func(*fixture){func(f *fixture) { f.exec("CREATE TABLE archived () INHERITS (outbox)") }}, "NO INHERIT", nil},
		{"mysql.reachable", on("mysql"), []func(*fixture){set("OUTBOXD_SOURCE_PASSWORD", "another")}, "OUTBOXD_SOURCE_PASSWORD", set("OUTBOXD_SOURCE_PASSWORD", "")},
		{"kafka.reachable", pgFile, []func(*fixture){set("OUTBOXD_KAFKA_TLS", "on")}, "Unset OUTBOXD_KAFKA_TLS", set("OUTBOXD_KAFKA_TLS", "")},
		{"kafka.reachable", pgFile, []func(*fixture){set("OUTBOXD_KAFKA_TLS", "on"), set("OUTBOXD_KAFKA_TLS_CA_FILE", "absent.pem")}, "OUTBOXD_KAFKA_TLS_CA_FILE", func(f *fixture) {
			f.env["OUTBOXD_KAFKA_TLS"], f.env["OUTBOXD_KAFKA_TLS_CA_FILE"] = "", ""
		}},
		{"kafka.topic", pgFile, []func(*fixture){first, set("OUTBOXD_START", "now"), set("OUTBOXD_COLUMN_PLACEMENT", "retry_count:partition"), func(f *fixture) {
			harness.CreateTopics(f.t, 2, f.topics...)
			f.commit(1)
			f.exec("UPDATE outbox SET retry_count = 4")
		}}, "--partitions 5", nil},
		{"kafka.dead_letter_topic", pgTopic, []func(*fixture){func(f *fixture) {
			harness.CreateTopic(f.t, f.withDeadLetter(), 1, map[string]string{"cleanup.policy": "compact", "retention.ms": "-1"})
		}}, "cleanup.policy=delete", nil},
		{"kafka.dead_letter_topic", pgTopic, []func(*fixture){func(f *fixture) {
			harness.CreateTopic(f.t, f.withDeadLetter(), 1, map[string]string{"retention.ms": "3600000"})
		}}, "retention.ms=-1", nil},
		{"checkpoint.writable", pgFile, []func(*fixture){set("OUTBOXD_CHECKPOINT", "file:state/outboxd")}, "Create the directory", func(f *fixture) {
			if err := os.Mkdir(filepath.Join(f.dir, "state"), 0o755); err != nil {
				f.t.Fatal(err)
			}
		}},
		{"checkpoint.place", pgFile, []func(*fixture){func(f *fixture) {
			f.withTopics().deliverAndStop(5)
			f.commit(5)
			f.callOnSlots("pg_replication_slot_advance(slot_name, pg_current_wal_lsn())")
		}}, "outboxd recover", nil},
		{"checkpoint.place", pgTopic, []func(*fixture){func(f *fixture) {
			f.withTopics().deliverAndStop(5)
			f.callOnSlots("pg_drop_replication_slot(slot_name)")
		}}, "outboxd recover", nil},
		{"table.mapping", on("mysql"), []func(*fixture){func(f *fixture) {
			f.exec("ALTER TABLE outbox DROP COLUMN aggregate_id")
		}}, "OUTBOXD_COLUMN_AGGREGATE_ID", set("OUTBOXD_COLUMN_AGGREGATE_ID", "none")},
		{"record.preview", pgFile, []func(*fixture){set("OUTBOXD_START", "now"), row, func(f *fixture) {
			f.exec("ALTER TABLE outbox ALTER COLUMN payload DROP NOT NULL")
			f.exec("UPDATE outbox SET payload = NULL")
		}}, "OUTBOXD_TOMBSTONE_ON_EMPTY to true", nil},
	} {
		t.Run(fmt.Sprintf("%s/%s/%s", c.id, c.variant.service, c.printed), func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, c.variant)
			for _, setup := range c.setup {
				setup(f)
			}
			problem := f.problem(c.id)
			fix := problem.fix
			switch match := suggestedSetting.FindStringSubmatch(fix); {
			case !strings.Contains(fix, c.printed):
				t.Fatalf("%s: the fix is %q", c.id, fix)
			case c.fix != nil:
				c.fix(f)
			case match != nil:
				f.env[match[1]] = match[2]
			default:
				f.paste(problem.commands[0])
			}
			// The broker may apply the change with a delay.
			harness.Eventually(t, c.id+" passes", func() bool { return f.checkFix(c.id) == "" })
		})
	}
}

// The role can only log in and does not own the table, and there is no slot, publication or topic. Running the printed
// fixes verbatim leads to a clean check and a connector that publishes.
//
//test:tier databases
func TestPrintedFixesCompleteSetup(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Plain})
	f.ignoreOtherTestsCodecs()
	f.resetSystemLater()
	f.types, f.topics = f.types[:1], f.topics[:1]
	harness.DeleteTopicsLater(t, f.topics...)
	role := strings.ReplaceAll(harness.Unique("walker-"), "-", "_")
	f.exec("CREATE ROLE " + role + " LOGIN PASSWORD '" + role + "-pw'")
	t.Cleanup(func() {
		for _, statement := range []string{"DROP OWNED BY ", "DROP ROLE "} {
			if _, err := f.db.SQL().ExecContext(context.Background(), statement+role); err != nil {
				t.Errorf("%s%s: %v", statement, role, err)
			}
		}
	})
	f.exec("ALTER TABLE outbox OWNER TO postgres")
	f.exec("REVOKE CONNECT ON DATABASE " + f.db.(*harness.Postgres).Name + " FROM PUBLIC")
	f.exec("GRANT SELECT ON outbox TO " + role) // check derives a topic from the newest row
	f.env["OUTBOXD_SOURCE_URL"] = f.db.URL(role)
	f.env["OUTBOXD_AUTO_SETUP"], f.env["OUTBOXD_START"] = "false", "now"
	f.commit(20) // gives check a row to derive a topic from
	before := f.committedEvents()
	ran, same := map[string]bool{}, 0
	for {
		check := harness.Start(t, f.commandWithArgs("check"))
		code := check.Wait(t)
		var printed []string
		for _, r := range parseCheck(check.Stdout()) {
			if r.status != preflight.OK {
				printed = append(printed, r.commands...)
			}
		}
		if code == 0 && len(printed) == 0 {
			break
		}
		done := len(ran)
		for _, command := range printed {
			if !ran[command] {
				ran[command] = true
				f.paste(command)
			}
		}
		if len(ran) == done { // the broker may apply a change with a delay
			if same++; same > 20 {
				t.Fatalf("check still fails but prints no new fix:\n%s", check.Stdout())
			}
		}
	}
	if len(ran) < 9 { // CONNECT, REPLICATION, checkpoint topic, publication, slot, two for the WAL limit, and two commands for the event topic
		t.Errorf("want at least 9 fixes, got %v", ran)
	}
	f.tail = harness.NewTail(t, f.topics...)
	p := f.startActive()
	f.commit(30)
	f.tail.WaitEvents(t, len(f.committedEvents())-len(before))
	p.Stop(t)
}

// The printed commands fix topics whose settings would lose data.
//
//test:tier brokers
func TestPrintedFixesCorrectTopicSettings(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Plain})
	f.ignoreOtherTestsCodecs()
	f.resetSystemLater()
	harness.CreateTopic(t, f.checkpointTopic(), 1, map[string]string{"cleanup.policy": "delete"})
	harness.CreateTopic(t, f.topics[0], 1, map[string]string{"retention.ms": "3600000"})
	harness.DeleteTopicsLater(t, f.topics[0])
	f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at) VALUES ('" + f.types[0] + "', '1', 'made', '{}', now() - interval '1 day')")
	f.env["OUTBOXD_COLUMN_TIMESTAMP"], f.env["OUTBOXD_START"] = "created_at", "now"
	f.env["OUTBOXD_COLUMN_TIMESTAMP_ZONE"] = "UTC"
	out := f.run(2, "check")
	for _, id := range []string{"kafka.checkpoint_topic", "kafka.retention", "pg.wal_limit"} {
		f.paste(problemIn(out, id).commands...)
	}
	harness.Eventually(t, "check prints no more fixes", func() bool { // the broker may apply the change with a delay
		p := harness.Start(t, f.commandWithArgs("check"))
		return p.Wait(t) == 0 && !strings.Contains(p.Stdout(), "fix:")
	})
}
