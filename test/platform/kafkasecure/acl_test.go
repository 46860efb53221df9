package kafkasecure

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/harness"
)

// allow grants ACLs, written as "Read Write topic NAME" or "Write transactional-id NAME".
// A name that ends in * is a prefix.
func allow(t testing.TB, principal string, acls ...string) {
	t.Helper()
	operations := map[string]kadm.ACLOperation{"Read": kadm.OpRead, "Write": kadm.OpWrite, "Create": kadm.OpCreate, "DescribeConfigs": kadm.OpDescribeConfigs}
	admin(t, func(ctx context.Context, a *kadm.Client) error {
		for _, r := range acls {
			words := strings.Fields(r)
			resource, name := words[len(words)-2], words[len(words)-1]
			pattern := kadm.ACLPatternLiteral
			if prefix, ok := strings.CutSuffix(name, "*"); ok {
				name, pattern = prefix, kadm.ACLPatternPrefixed
			}
			b := kadm.NewACLs().Allow("User:" + principal).AllowHosts("*").ResourcePatternType(pattern)
			if resource == "topic" {
				b.Topics(name)
			} else {
				b.TransactionalIDs(name)
			}
			var all []kadm.ACLOperation
			for _, w := range words[:len(words)-2] {
				all = append(all, operations[w])
			}
			response, err := a.CreateACLs(ctx, b.Operations(all...))
			for _, one := range response {
				if err == nil {
					err = one.Err
				}
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// newOutboxWithoutACLs returns an outbox whose connector authenticates as a user without ACLs.
func newOutboxWithoutACLs(t *testing.T, exactlyOnce bool) (o *harness.Outbox, name, checkpoints string) {
	t.Helper()
	name = user(t)
	o = newOutbox(t, listener(t, "SASL_SSL"), exactlyOnce, "TLS=on", "TLS_CA_FILE="+authority(t).File,
		"SASL_MECHANISM=SCRAM-SHA-256", "SASL_USERNAME="+name, "SASL_PASSWORD="+name+"-pw")
	return o, name, strings.TrimPrefix(o.Env["OUTBOXD_CHECKPOINT"], "kafka:")
}

// command runs outboxd to completion and returns its output.
func command(t *testing.T, o *harness.Outbox, exit int, args ...string) string {
	t.Helper()
	p := harness.Start(t, harness.Command{Args: args, Env: o.Env})
	if code := p.Wait(t); code != exit {
		t.Errorf("outboxd %s: exit code %d, want %d\n%s%s", strings.Join(args, " "), code, exit, p.Stdout(), p.Log())
	}
	return p.Stdout()
}

// docs/connect/kafka.md lists these ACLs.
func TestMinimalACLsSuffice(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name         string
		exactlyOnce  bool
		file, exists bool // the checkpoint is in a file; its topic already exists
		acls         func(topics, checkpoints, id string) []string
	}{
		{"at least once, checkpoint in a file", false, true, false, func(topics, _, _ string) []string {
			return []string{"Write topic " + topics}
		}},
		{"at least once, all topics created beforehand", false, false, true, func(topics, checkpoints, _ string) []string {
			return []string{"Write topic " + topics, "Read Write topic " + checkpoints}
		}},
		{"at least once, checkpoint topic created by outboxd", false, false, false, func(topics, checkpoints, _ string) []string {
			return []string{"Write topic " + topics, "Read Write Create topic " + checkpoints}
		}},
		{"exactly once", true, false, true, func(topics, checkpoints, id string) []string {
			return []string{"Write topic " + topics, "Read Write topic " + checkpoints, "Write transactional-id " + id}
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			o, name, checkpoints := newOutboxWithoutACLs(t, c.exactlyOnce)
			if c.file {
				o.Env["OUTBOXD_CHECKPOINT"] = "file:" + filepath.Join(t.TempDir(), "checkpoint")
			}
			if c.exists {
				harness.CreateTopic(t, checkpoints, 1, map[string]string{"cleanup.policy": "compact"})
			}
			for _, topic := range o.Topics {
				allow(t, name, c.acls(topic, checkpoints, o.Env["OUTBOXD_NAME"])...)
			}
			command(t, o, 0, "setup", "--yes")
			command(t, o, 0, "check")
			p := harness.Start(t, harness.Command{Env: o.Env})
			p.WaitActive(t)
			o.Commit(t, 200)
			o.Tail.WaitEvents(t, 200)
			p.Stop(t)
			p = harness.Start(t, harness.Command{Env: o.Env})
			p.WaitActive(t)
			o.Commit(t, 100)
			o.Finish(t, p, "minimal ACLs: "+c.name, 0)
			command(t, o, 0, "check")
		})
	}
}

// verify needs only read access to the topics and the tables.
func TestVerifyOnlyReads(t *testing.T) {
	t.Parallel()
	o, name, checkpoints := newOutboxWithoutACLs(t, false)
	reader := user(t)
	for _, topic := range o.Topics {
		allow(t, name, "Write topic "+topic, "Read Write Create topic "+checkpoints)
		allow(t, reader, "Read topic "+topic)
	}
	p := harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	o.Commit(t, 200)
	o.Tail.WaitEvents(t, 200)
	p.Stop(t)
	o.DB.(*harness.Postgres).Exec(t, "GRANT SELECT ON outbox TO norights")
	o.Env["OUTBOXD_SOURCE_URL"] = o.DB.URL("norights")
	o.Env = with(o.Env, "SASL_USERNAME="+reader, "SASL_PASSWORD="+reader+"-pw")
	if out := command(t, o, 0, "verify"); !strings.Contains(out, " 200 are delivered") {
		t.Errorf("verify prints\n%s", out)
	}
}

func TestCreatingTopicsNeedsPrefixedCreateACL(t *testing.T) {
	t.Parallel()
	o, name, checkpoints := newOutboxWithoutACLs(t, false)
	prefix := harness.Unique("created-") + "."
	topics := []string{prefix + strings.TrimPrefix(o.Topics[0], "outbox.event."), prefix + strings.TrimPrefix(o.Topics[1], "outbox.event.")}
	harness.DeleteTopicsLater(t, topics...)
	o.Env["OUTBOXD_TOPIC"] = prefix + "{aggregate_type}"
	o.Env = with(o.Env, "CREATE_TOPICS=true", "TOPIC_PARTITIONS=2", "TOPIC_REPLICATION=1")
	allow(t, name, "Write topic "+prefix+"*", "Read Write Create topic "+checkpoints)
	p := harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	o.Commit(t, 200) // of both types
	line, _ := p.WaitLog(t, "cannot create topic", 0)
	if !strings.Contains(line.Text, "TOPIC_AUTHORIZATION_FAILED") && !strings.Contains(line.Text, "authorized") {
		t.Errorf("the log does not name the missing ACL: %s", line.Text)
	}
	harness.Eventually(t, "the status names the command", func() bool {
		_, body := p.Get("/status")
		return strings.Contains(body, "--operation Create --topic "+prefix)
	})
	allow(t, name, "Create topic "+prefix+"*")
	harness.Eventually(t, "the topics and records exist", func() bool {
		return harness.TopicExists(t, topics[0]) && harness.TopicExists(t, topics[1]) && len(harness.Records(t, topics...)) == 200
	})
	p.Stop(t)
}

// The commands that check prints are run verbatim until it passes. Then an event is delivered.
func TestPrintedCommandsGrantTheACLs(t *testing.T) {
	t.Parallel()
	for _, exactlyOnce := range []bool{true, false} {
		t.Run(fmt.Sprintf("exactly once %t", exactlyOnce), func(t *testing.T) {
			t.Parallel()
			o, _, _ := newOutboxWithoutACLs(t, exactlyOnce)
			if !exactlyOnce {
				dead := harness.Unique("dead-letter-")
				harness.DeleteTopicsLater(t, dead)
				o.Env["OUTBOXD_ON_REJECT"], o.Env["OUTBOXD_DEAD_LETTER_TOPIC"] = "dead-letter", dead
			}
			o.Env["OUTBOXD_START"] = harness.DatedNow
			commitEvent(t, o) // check inspects the newest row's topic
			p := harness.Start(t, harness.Command{Env: o.Env})
			if code := p.Wait(t); code != 2 {
				t.Errorf("run without ACLs: exit code %d, want 2", code)
			}
			lines := p.Lines()
			last := lines[len(lines)-1]
			if fix, _ := last.Fields["fix"].(string); last.Fields["code"] != "grant_missing" || !strings.Contains(fix, "kafka-acls.sh --bootstrap-server "+listener(t, "SASL_SSL")) {
				t.Errorf("run without ACLs ends with %s", last.Text)
			}
			if ran := runPrintedCommands(t, o); len(ran) < 3 {
				t.Errorf("only %d commands were printed: %v", len(ran), ran)
			}
			p = harness.Start(t, harness.Command{Env: o.Env})
			p.WaitActive(t)
			commitEvent(t, o)
			o.Tail.WaitEvents(t, 1)
			p.Stop(t)
			expect.Lacks(t, "the log of the first start", p.Log(), "kafka-acls.sh")
		})
	}
}

// commitEvent commits an event of the first topic.
func commitEvent(t *testing.T, o *harness.Outbox) {
	t.Helper()
	o.DB.(*harness.Postgres).Exec(t, "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) SELECT $1, 'one', 'created', jsonb_build_object('seq', count(*)) FROM outbox", o.Type())
}

// runPrintedCommands runs the commands that check prints until it passes.
func runPrintedCommands(t *testing.T, o *harness.Outbox) map[string]bool {
	t.Helper()
	ran := map[string]bool{}
	harness.Eventually(t, "check passes", func() bool {
		check := harness.Start(t, harness.Command{Args: []string{"check"}, Env: o.Env})
		if check.Wait(t) == 0 {
			return true
		}
		commands := harness.KafkaCommands(check.Stdout())
		if len(commands) == 0 {
			t.Fatalf("check fails without a command:\n%s", check.Stdout())
		}
		for _, c := range commands {
			if !ran[c] {
				ran[c] = true
				runAsAdministrator(t, c)
			}
		}
		return false
	})
	return ran
}

// runAsAdministrator runs printed commands with Kafka's tools. It replaces only the address, with the listener on which
// every client is an administrator.
func runAsAdministrator(t *testing.T, commands ...string) {
	t.Helper()
	script := strings.Join(commands, " && ")
	harness.RunKafkaCommand(t, regexp.MustCompile(`--bootstrap-server \S+`).ReplaceAllString(script, "--bootstrap-server "+plaintext(t)))
}

// One of two topics is denied. The other's events flow until the first event is
// rejected, and the last log line has the command that grants the ACL.
func TestDeniedTopicIsNamed(t *testing.T) {
	t.Parallel()
	o, name, checkpoints := newOutboxWithoutACLs(t, false)
	o.Env["OUTBOXD_REJECT_AFTER"] = "5s"
	allow(t, name, "Write topic "+o.Topics[0], "Read Write Create topic "+checkpoints)
	p := harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	o.Commit(t, 50)
	if code := p.Wait(t); code != 4 {
		t.Errorf("exit code %d, want 4", code)
	}
	allowed := 0
	for _, e := range o.DB.CommittedEvents(t, harness.Plain.Checker()) {
		if e.Topic == o.Topics[0] {
			allowed++
		}
	}
	o.Tail.WaitEvents(t, allowed) // sent before the process exited
	lines := p.Lines()
	last := lines[len(lines)-1]
	for _, text := range []string{"event_refused", "--operation Write --operation DescribeConfigs --topic " + o.Topics[1], "User:" + name} {
		if !strings.Contains(last.Text, text) {
			t.Errorf("the last line does not contain %q: %s", text, last.Text)
		}
	}
	allow(t, name, "Write topic "+o.Topics[1])
	p = harness.Start(t, harness.Command{Env: o.Env})
	o.Finish(t, p, "a topic that was denied", 50)
}

// A denied topic is parked as a whole, with only the ACLs that docs/connect/kafka.md lists.
// Its events are released once the ACL is granted.
func TestDeniedTopicIsParked(t *testing.T) {
	t.Parallel()
	for _, exactlyOnce := range []bool{false, true} {
		t.Run(fmt.Sprintf("exactly once %t", exactlyOnce), func(t *testing.T) {
			t.Parallel()
			o, name, checkpoints := newOutboxWithoutACLs(t, exactlyOnce)
			dead := harness.Unique("dead-letter-")
			harness.DeleteTopicsLater(t, dead)
			for k, v := range map[string]string{
				"ON_REJECT": "dead-letter", "DEAD_LETTER_TOPIC": dead, "REJECT_AFTER": "1s", "HTTP_ADDR": harness.FreeAddr(t), "HTTP_TOKEN": "a token for this test",
			} {
				o.Env["OUTBOXD_"+k] = v
			}
			allow(t, name, "Write topic "+o.Topics[0], "Read Write Create topic "+checkpoints)
			if exactlyOnce {
				allow(t, name, "Write transactional-id "+o.Env["OUTBOXD_NAME"])
			}
			p := harness.Start(t, harness.Command{Env: o.Env})
			if code := p.Wait(t); code != 2 {
				t.Errorf("without the ACL to create the dead-letter topic: exit code %d, want 2", code)
			}
			lines := p.Lines()
			if last := lines[len(lines)-1].Text; !strings.Contains(last, "grant_missing") || !strings.Contains(last, "--operation Create --operation Describe --topic "+dead) {
				t.Errorf("the last line does not contain the command: %s", last)
			}
			if exactlyOnce { // an administrator creates it
				harness.CreateTopic(t, dead, 1, map[string]string{"retention.ms": "-1"})
				allow(t, name, "Read Write topic "+dead)
			} else {
				allow(t, name, "Read Write Create topic "+dead)
			}
			p = harness.Start(t, harness.Command{Env: o.Env})
			p.WaitActive(t)
			o.Commit(t, 100)
			harness.Eventually(t, "the denied topic is parked as a whole", func() bool {
				return strings.Contains(command(t, o, 0, "parked", "list", "--json"), `"id": "`+o.Topics[1]+`"`)
			})
			commitEvent(t, o) // check inspects the newest row's topic, which must be the allowed one
			command(t, o, 0, "check")
			command(t, o, 4, "parked", "release", o.Topics[1], "--yes") // still denied
			p.WaitActive(t)
			if exactlyOnce {
				allow(t, name, "Write topic "+o.Topics[1])
			} else {
				runAsAdministrator(t, harness.KafkaCommands(command(t, o, 0, "parked", "list"))...)
			}
			command(t, o, 0, "parked", "release", "--all", "--yes")
			o.Commit(t, 50)
			o.Finish(t, p, "a topic that was denied and released", 100)
		})
	}
}

// A dry run prints the administrator's commands without contacting the brokers.
func TestDryRunPrintsACLs(t *testing.T) {
	t.Parallel()
	o, name, checkpoints := newOutboxWithoutACLs(t, true)
	o.Env = with(o.Env, "BROKERS=127.0.0.1:1")
	out := command(t, o, 0, "setup", "--dry-run", "--topics", "outbox.event.order")
	for _, text := range []string{
		"--allow-principal User:" + name + " --operation Write --operation DescribeConfigs --topic outbox.event. --resource-pattern-type prefixed",
		"--operation Write --transactional-id " + o.Env["OUTBOXD_NAME"],
		"--operation Read --operation Write --operation DescribeConfigs --operation Create --topic " + checkpoints,
		"--create --if-not-exists --topic outbox.event.order",
	} {
		if !strings.Contains(out, text) {
			t.Errorf("setup --dry-run does not print %q:\n%s", text, out)
		}
	}
}
