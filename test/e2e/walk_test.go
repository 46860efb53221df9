package e2e

import (
	"context"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

// fixLines matches the fixes in check's output. runnableFix matches the SQL, outboxd or Kafka command in a fix.
var (
	fixLines    = regexp.MustCompile(`(?m)^\s+fix: (.*)$`)
	runnableFix = regexp.MustCompile(`\b(?:GRANT|ALTER|CREATE|SELECT|outboxd|kafka-topics\.sh|kafka-configs\.sh) .*`)
)

// The role can only log in and does not own the table, and there is no slot, publication or topic. Running the printed
// fixes verbatim leads to a clean check and a connector that publishes.
func TestPrintedFixesCompleteSetup(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Plain})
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
		printed := fixLines.FindAllStringSubmatch(check.Stdout(), -1)
		if code == 0 && len(printed) == 0 {
			break
		}
		done := len(ran)
		for _, m := range printed {
			if !ran[m[1]] {
				ran[m[1]] = true
				f.applyFix(m[1])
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
	f.tail = harness.NewTail(t, f.topics...)
	p := f.startActive()
	f.commit(30)
	f.tail.WaitEvents(t, len(f.committedEvents())-len(before))
	p.Stop(t)
}

// commandWithArgs returns an outboxd command with the fixture's environment.
func (f *fixture) commandWithArgs(args ...string) harness.Command {
	c := f.command()
	c.Args = args
	return c
}

// applyFix runs the command in a fix that check printed.
func (f *fixture) applyFix(line string) {
	f.t.Helper()
	f.t.Logf("run: %s", line)
	command := runnableFix.FindString(line)
	switch word, _, _ := strings.Cut(command, " "); word {
	case "GRANT", "ALTER", "CREATE", "SELECT":
		for one := range strings.SplitSeq(strings.TrimSuffix(command, ";"), "; ") { // as psql would
			f.exec(one)
		}
	case "outboxd":
		f.run(0, append(strings.Fields(command)[1:], "--yes")...)
	case "kafka-topics.sh", "kafka-configs.sh":
		harness.RunKafkaCommand(f.t, command)
	default:
		f.t.Fatalf("the fix contains no runnable command: %s", line)
	}
}

// The printed commands fix topics whose settings would lose data.
func TestPrintedFixesCorrectTopicSettings(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Plain})
	harness.CreateTopic(t, f.checkpointTopic(), 1, map[string]string{"cleanup.policy": "delete"})
	harness.CreateTopic(t, f.topics[0], 1, map[string]string{"retention.ms": "3600000"})
	harness.DeleteTopicsLater(t, f.topics[0])
	f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at) VALUES ('" + f.types[0] + "', '1', 'made', '{}', now() - interval '1 day')")
	f.env["OUTBOXD_COLUMN_TIMESTAMP"], f.env["OUTBOXD_START"] = "created_at", "now"
	f.env["OUTBOXD_COLUMN_TIMESTAMP_ZONE"] = "UTC"
	out := f.run(2, "check")
	for _, id := range []string{"FAIL kafka.checkpoint_topic", "WARN kafka.retention"} {
		_, after, found := strings.Cut(out, id)
		printed := fixLines.FindAllStringSubmatch(after, 2)
		if !found || len(printed) == 0 {
			t.Fatalf("check does not report %s with a fix:\n%s", id, out)
		}
		for _, line := range printed {
			if strings.Contains(line[1], "kafka-configs.sh") {
				f.applyFix(line[1])
				break
			}
		}
	}
	harness.Eventually(t, "check prints no more fixes", func() bool { // the broker may apply the change with a delay
		p := harness.Start(t, f.commandWithArgs("check"))
		return p.Wait(t) == 0 && !strings.Contains(p.Stdout(), "fix:")
	})
}
