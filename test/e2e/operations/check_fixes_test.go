package operations

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

var suggestedSetting = regexp.MustCompile(`(OUTBOXD_[A-Z_]+)(?:=| to )'?([\w:]+(?:-\d\d-\d\d)?)`)

// fixCase is a problem that check reports.
type fixCase struct {
	id      string
	setup   []func(*e2e.Fixture)
	printed string // a substring of the expected fix
	fix     func(*e2e.Fixture)
}

// The SQL statement, command or setting that check prints fixes the problem when applied verbatim. Where check can only
// give advice, the test case has a function that follows it.
//
// The cases of a group run in turn on one database, each with its own environment. Those that leave rows or a
// checkpoint behind come last.
func TestPrintedFixesResolveChecks(t *testing.T) {
	t.Parallel()
	set := func(name, value string) func(*e2e.Fixture) { return func(f *e2e.Fixture) { f.Env[name] = value } }
	row := func(f *e2e.Fixture) { f.Commit(1) }
	first := func(f *e2e.Fixture) { f.Topics = f.Topics[:1]; f.Types = f.Types[:1] }
	for _, group := range []struct {
		name    string
		variant e2e.Variant
		cases   []fixCase
	}{
		{"postgres table", e2e.On("postgres"), []fixCase{
			{"pg.first_start", []func(*e2e.Fixture){set("OUTBOXD_START", "resume")}, "OUTBOXD_START=snapshot:", nil},
			{"pg.tables", []func(*e2e.Fixture){func(f *e2e.Fixture) { f.Exec("ALTER TABLE outbox SET UNLOGGED") }}, "SET LOGGED", nil},
			{"pg.inheritance", []func(*e2e.Fixture){func(f *e2e.Fixture) { f.Exec("CREATE TABLE archived () INHERITS (outbox)") }}, "NO INHERIT", nil},
			{"pg.first_start", []func(*e2e.Fixture){row}, "OUTBOXD_START=snapshot", nil},
			{"record.preview", []func(*e2e.Fixture){set("OUTBOXD_START", harness.DatedNow), row, func(f *e2e.Fixture) {
				f.Exec("ALTER TABLE outbox ALTER COLUMN payload DROP NOT NULL")
				f.Exec("UPDATE outbox SET payload = NULL")
			}}, "OUTBOXD_TOMBSTONE_ON_EMPTY to true", nil},
		}},
		{"postgres file", e2e.On("postgres"), []fixCase{
			{"checkpoint.place", []func(*e2e.Fixture){func(f *e2e.Fixture) {
				f.WithTopics().DeliverAndStop(5)
				f.Commit(5)
				f.CallOnSlots("pg_replication_slot_advance(slot_name, pg_current_wal_lsn())")
			}}, "outboxd recover", nil},
		}},
		{"postgres topic", e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, []fixCase{
			{"kafka.dead_letter_topic", []func(*e2e.Fixture){func(f *e2e.Fixture) {
				harness.CreateTopic(f.T, f.WithDeadLetter(), 1, map[string]string{"cleanup.policy": "compact", "retention.ms": "-1"})
			}}, "cleanup.policy=delete", nil},
			{"kafka.dead_letter_topic", []func(*e2e.Fixture){func(f *e2e.Fixture) {
				harness.CreateTopic(f.T, f.WithDeadLetter(), 1, map[string]string{"retention.ms": "3600000"})
			}}, "retention.ms=-1", nil},
			{"checkpoint.place", []func(*e2e.Fixture){func(f *e2e.Fixture) {
				f.WithTopics().DeliverAndStop(5)
				f.CallOnSlots("pg_drop_replication_slot(slot_name)")
			}}, "outboxd recover", nil},
		}},
		{"mysql", e2e.On("mysql"), []fixCase{
			{"mysql.reachable", []func(*e2e.Fixture){set("OUTBOXD_SOURCE_PASSWORD", "another")}, "OUTBOXD_SOURCE_PASSWORD", set("OUTBOXD_SOURCE_PASSWORD", "")},
			{"kafka.reachable", []func(*e2e.Fixture){set("OUTBOXD_KAFKA_TLS", "on")}, "Unset OUTBOXD_KAFKA_TLS", set("OUTBOXD_KAFKA_TLS", "")},
			{"kafka.reachable", []func(*e2e.Fixture){set("OUTBOXD_KAFKA_TLS", "on"), set("OUTBOXD_KAFKA_TLS_CA_FILE", "absent.pem")}, "OUTBOXD_KAFKA_TLS_CA_FILE", func(f *e2e.Fixture) {
				f.Env["OUTBOXD_KAFKA_TLS"], f.Env["OUTBOXD_KAFKA_TLS_CA_FILE"] = "", ""
			}},
			{"checkpoint.writable", []func(*e2e.Fixture){set("OUTBOXD_CHECKPOINT", "file:state/outboxd")}, "Create the directory", func(f *e2e.Fixture) {
				if err := os.Mkdir(filepath.Join(f.Dir, "state"), 0o755); err != nil {
					f.T.Fatal(err)
				}
			}},
			{"kafka.topic", []func(*e2e.Fixture){first, set("OUTBOXD_START", harness.DatedNow), set("OUTBOXD_COLUMN_PLACEMENT", "retry_count:partition"), func(f *e2e.Fixture) {
				harness.CreateTopics(f.T, 2, f.Topics...)
				f.Commit(1)
				f.Exec("UPDATE outbox SET retry_count = 4")
			}}, "--partitions 5", nil},
			{"mysql.first_start", []func(*e2e.Fixture){row}, "OUTBOXD_START=snapshot", nil},
			{"table.mapping", []func(*e2e.Fixture){func(f *e2e.Fixture) {
				f.Exec("ALTER TABLE outbox DROP COLUMN aggregate_id")
			}}, "OUTBOXD_COLUMN_AGGREGATE_ID", set("OUTBOXD_COLUMN_AGGREGATE_ID", "none")},
		}},
	} {
		t.Run(group.name, func(t *testing.T) {
			t.Parallel()
			shared := e2e.NewFixture(t, group.variant)
			for _, c := range group.cases {
				t.Run(c.id+"/"+c.printed, func(t *testing.T) {
					f := shared.CopyWith()
					f.T = t
					c.test(f)
				})
			}
		})
	}
}

func (c fixCase) test(f *e2e.Fixture) {
	for _, setup := range c.setup {
		setup(f)
	}
	problem := f.Problem(c.id)
	fix := problem.Fix
	switch match := suggestedSetting.FindStringSubmatch(fix); {
	case !strings.Contains(fix, c.printed):
		f.T.Fatalf("%s: the fix is %q", c.id, fix)
	case c.fix != nil:
		c.fix(f)
	case match != nil:
		f.Env[match[1]] = match[2]
	default:
		f.Paste(problem.Commands[0])
	}
	// The broker may apply the change with a delay.
	harness.Eventually(f.T, c.id+" passes", func() bool { return f.CheckFix(c.id) == "" })
}

// The role can only log in and does not own the table, and there is no slot, publication or topic. Running the printed
// fixes verbatim leads to a clean check and a connector that publishes.
//
//test:tier databases
func TestPrintedFixesCompleteSetup(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain})
	f.IgnoreOtherTestsCodecs()
	f.Types, f.Topics = f.Types[:1], f.Topics[:1]
	harness.DeleteTopicsLater(t, f.Topics...)
	role := strings.ReplaceAll(harness.Unique("walker-"), "-", "_")
	f.Exec("CREATE ROLE " + role + " LOGIN PASSWORD '" + role + "-pw'")
	t.Cleanup(func() {
		for _, statement := range []string{"DROP OWNED BY ", "DROP ROLE "} {
			if _, err := f.DB.SQL().ExecContext(context.Background(), statement+role); err != nil {
				t.Errorf("%s%s: %v", statement, role, err)
			}
		}
	})
	f.Exec("ALTER TABLE outbox OWNER TO postgres")
	f.Exec("REVOKE CONNECT ON DATABASE " + f.DB.(*harness.Postgres).Name + " FROM PUBLIC")
	f.Exec("GRANT SELECT ON outbox TO " + role) // check derives a topic from the newest row
	f.Env["OUTBOXD_SOURCE_URL"] = f.DB.URL(role)
	f.Env["OUTBOXD_AUTO_SETUP"], f.Env["OUTBOXD_START"] = "false", harness.DatedNow
	f.Commit(20) // gives check a row to derive a topic from
	before := f.CommittedEvents()
	ran, same := map[string]bool{}, 0
	for {
		check := harness.Start(t, f.CommandWithArgs("check"))
		code := check.Wait(t)
		var printed []string
		for _, r := range e2e.ParseCheck(check.Stdout()) {
			printed = append(printed, r.Commands...)
		}
		if code == 0 && len(printed) == 0 {
			break
		}
		done := len(ran)
		for _, command := range printed {
			if !ran[command] {
				ran[command] = true
				f.Paste(command)
			}
		}
		if len(ran) == done { // the broker may apply a change with a delay
			if same++; same > 20 {
				t.Fatalf("check still fails but prints no new fix:\n%s", check.Stdout())
			}
		}
	}
	if len(ran) < 7 { // CONNECT, REPLICATION, checkpoint topic, publication, slot, and two commands for the event topic
		t.Errorf("want at least 7 fixes, got %v", ran)
	}
	f.Tail = harness.NewTail(t, f.Topics...)
	p := f.StartActive()
	f.Commit(30)
	f.Tail.WaitEvents(t, len(f.CommittedEvents())-len(before))
	p.Stop(t)
}

// The printed commands fix topics whose settings would lose data.
//
//test:tier brokers
func TestPrintedFixesCorrectTopicSettings(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain})
	f.IgnoreOtherTestsCodecs()
	harness.CreateTopic(t, f.CheckpointTopic(), 1, map[string]string{"cleanup.policy": "delete"})
	harness.CreateTopic(t, f.Topics[0], 1, map[string]string{"retention.ms": "3600000"})
	harness.DeleteTopicsLater(t, f.Topics[0])
	f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at) VALUES ('" + f.Types[0] + "', '1', 'made', '{}', now() - interval '1 day')")
	f.Env["OUTBOXD_COLUMN_TIMESTAMP"], f.Env["OUTBOXD_START"] = "created_at", harness.DatedNow
	f.Env["OUTBOXD_COLUMN_TIMESTAMP_ZONE"] = "UTC"
	out := f.Run(2, "check")
	for _, id := range []string{"kafka.checkpoint_topic", "kafka.retention"} {
		f.Paste(e2e.ProblemIn(out, id).Commands...)
	}
	harness.Eventually(t, "check prints no more fixes", func() bool { // the broker may apply the change with a delay
		p := harness.Start(t, f.CommandWithArgs("check"))
		return p.Wait(t) == 0 && !strings.Contains(p.Stdout(), "fix:")
	})
}
