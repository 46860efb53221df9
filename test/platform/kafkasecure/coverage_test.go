package kafkasecure

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// withEverySetting turns on each setting that needs an ACL or that could, and returns the dead-letter topic.
// The outbox must deliver exactly once.
func withEverySetting(t *testing.T, o *harness.Outbox) (dead string) {
	t.Helper()
	dead = harness.Unique("dead-letter-")
	harness.DeleteTopicsLater(t, dead)
	maps.Copy(o.Env, map[string]string{
		"OUTBOXD_ON_LOST_POSITION": "recover", "OUTBOXD_ON_REJECT": "dead-letter", "OUTBOXD_DEAD_LETTER_TOPIC": dead,
		"OUTBOXD_PURGE_AFTER": "7d", "OUTBOXD_MARK_DELIVERED": "published_at = now()", "OUTBOXD_KAFKA_CREATE_TOPICS": "true",
		"OUTBOXD_KAFKA_COMPRESSION": "none", // whatever other tests' topics have
	})
	return dead
}

// printedACLs returns the commands that setup prints in the lines that start with label.
func printedACLs(t *testing.T, o *harness.Outbox, label string, flags ...string) (commands []string) {
	t.Helper()
	for line := range strings.Lines(o.Run(t, 0, append([]string{"setup", "--dry-run"}, flags...)...)) {
		if strings.HasPrefix(line, "-- "+label) {
			commands = append(commands, harness.KafkaCommands(line)...)
		}
	}
	if len(commands) == 0 {
		t.Fatalf("setup prints no line that starts with %q", label)
	}
	return commands
}

// recoveryTip matches what check says about an automatic recovery while that is off. It may need a further ACL.
var recoveryTip = regexp.MustCompile(`(?m)^OK +table\.recovery .*\n( .*\n)*`)

// waitCleanCheck waits until check passes without asking for an ACL. The broker applies ACLs with a delay.
func waitCleanCheck(t *testing.T, o *harness.Outbox) {
	t.Helper()
	harness.Eventually(t, "check passes and asks for no ACL", func() bool {
		check := harness.Start(t, harness.Command{Args: []string{"check"}, Env: o.Env})
		code, out := check.Wait(t), check.Stdout()
		if o.Env["OUTBOXD_ON_LOST_POSITION"] != "recover" {
			out = recoveryTip.ReplaceAllString(out, "")
		}
		return code == 0 && !strings.Contains(out, "kafka-acls.sh")
	})
}

// With only the printed ACLs, a connector with every setting creates its topics, parks, marks and recovers, and the
// other commands work.
func TestPrintedACLsCoverEverySetting(t *testing.T) {
	t.Parallel()
	o, _, _ := newOutboxWithoutACLs(t, true)
	db := o.DB.(*harness.Postgres)
	dead := withEverySetting(t, o)
	audit := harness.Unique("audit-") // a second table has a topic of its own, which does not exist
	harness.DeleteTopicsLater(t, audit)
	db.Exec(t, "CREATE TABLE audit (LIKE outbox INCLUDING ALL); ALTER TABLE audit OWNER TO cdc; CREATE SEQUENCE audit_ids; ALTER TABLE audit ALTER id SET DEFAULT nextval('audit_ids')")
	o.Env["OUTBOXD_TABLES"] = "outbox,audit=audit"
	o.Env["OUTBOXD_TABLE_AUDIT_TOPIC"] = audit
	o.Env["OUTBOXD_KAFKA_MAX_MESSAGE_BYTES"] = "64KiB"
	const insertAudit = "INSERT INTO audit (aggregate_type, aggregate_id, event_type, payload) VALUES ('audit', $1, 'made', to_jsonb(repeat('x', $2)))"

	runAsAdministrator(t, printedACLs(t, o, "ACL")...)
	waitCleanCheck(t, o)
	p := harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	db.Exec(t, insertAudit, "small", 1)
	db.Exec(t, insertAudit, "large", 100_000)
	o.Commit(t, 50)
	harness.Eventually(t, "all rows but the parked one are marked", func() bool {
		return db.Int(t, "SELECT count(*) FROM (TABLE outbox UNION ALL TABLE audit) AS rows WHERE published_at IS NULL") == 1
	})
	p.Stop(t)
	for _, topic := range []string{audit, dead} {
		if len(harness.Records(t, topic)) == 0 {
			t.Errorf("topic %s is empty", topic)
		}
	}

	o.Commit(t, 50)
	o.DB.LosePosition(t)
	p = harness.Start(t, harness.Command{Env: o.Env})
	p.WaitLog(t, "recovered from a lost position", 0)
	p.WaitActive(t)
	o.Finish(t, p, "the printed ACLs", 0)
	if strings.Contains(p.Log(), "kafka-acls.sh") {
		t.Error("run asks for an ACL")
	}
	o.Run(t, 0, "verify", "--table", "outbox")
	o.Run(t, 0, "replay", "--table", "outbox", "--since", "1h", "--yes")
	o.Run(t, 0, "purge", "--older-than", "0s", "--yes")
	o.Run(t, 0, "teardown", "--yes", "--abandon")
}

// Without automatic recovery, run may not read the event topics. verify and recover need the further ACL that setup prints.
func TestPrintedACLsNameWhatCommandsNeed(t *testing.T) {
	t.Parallel()
	o, _, _ := newOutboxWithoutACLs(t, false)
	runAsAdministrator(t, printedACLs(t, o, "ACL")...)
	waitCleanCheck(t, o)
	deliver(t, o, 50)
	o.Run(t, 2, "verify")

	runAsAdministrator(t, printedACLs(t, o, "further ACL for verify and recover")...)
	o.Commit(t, 50)
	o.DB.LosePosition(t)
	o.Run(t, 0, "recover", "--yes")
	o.Run(t, 0, "verify")
}

// deliver runs the connector until it has published n more events.
func deliver(t *testing.T, o *harness.Outbox, n int) {
	t.Helper()
	p := harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	o.Commit(t, n)
	o.Finish(t, p, "before the scenario", 0)
}

// The table is empty and outboxd's own topics do not exist, as before a first start. check names the one missing ACL.
func TestCheckNamesEachMissingACL(t *testing.T) {
	t.Parallel()
	needed := []string{
		"Write events", "Read events", "DescribeConfigs events", "Create events", "Write id",
		"Write checkpoints", "Read checkpoints", "Create checkpoints", "Write dead", "Read dead", "Create dead",
	}
	// The connector may be right to lack these, if its future topics have ACLs of their own or are created for it.
	onlyWarnings := []string{"Write events", "Create events"}
	for _, missing := range needed {
		t.Run(missing, func(t *testing.T) {
			t.Parallel()
			o, name, checkpoints := newOutboxWithoutACLs(t, true)
			prefix := harness.Unique("events-") + "."
			o.Env["OUTBOXD_TOPIC"] = prefix + "{aggregate_type}"
			resources := strings.NewReplacer("events", "topic "+prefix+"*", "id", "transactional-id "+o.Env["OUTBOXD_NAME"],
				"checkpoints", "topic "+checkpoints, "dead", "topic "+withEverySetting(t, o))
			for _, acl := range needed {
				if acl != missing {
					allow(t, name, resources.Replace(acl))
				}
			}
			words := strings.Fields(strings.TrimSuffix(resources.Replace(missing), "*"))
			grantsIt := func(command string) bool {
				return strings.Contains(command, "--operation "+words[0]+" ") && strings.Contains(command, fmt.Sprintf("--%s %s", words[1], words[2]))
			}
			exit := 2
			if slices.Contains(onlyWarnings, missing) {
				exit = 0
			}
			harness.Eventually(t, "check asks for only that ACL, in at most one failure", func() bool {
				check := harness.Start(t, harness.Command{Args: []string{"check"}, Env: o.Env})
				code := check.Wait(t)
				commands := harness.KafkaCommands(check.Stdout())
				asksForOthers := slices.ContainsFunc(commands, func(c string) bool { return !grantsIt(c) })
				return code == exit && len(commands) > 0 && !asksForOthers && strings.Count(check.Stdout(), "FAIL ") <= 1
			})
			allow(t, name, resources.Replace(missing))
			waitCleanCheck(t, o)
		})
	}
}

// The names of the topics come from the rows, so check asks for them, and no printed ACL covers other topics.
func TestPrintedACLsCoverTopicsWithoutAPrefix(t *testing.T) {
	t.Parallel()
	o, _, _ := newOutboxWithoutACLs(t, false)
	o.Env["OUTBOXD_TOPIC_ROUTE_REGEX"] = "(?<routedByValue>.+)"
	unnamed := printedACLs(t, o, "ACL")
	runAsAdministrator(t, unnamed...)
	harness.Eventually(t, "check asks for the topics' names", func() bool {
		check := harness.Start(t, harness.Command{Args: []string{"check"}, Env: o.Env})
		check.Wait(t)
		return strings.Contains(check.Stdout(), "outboxd setup --dry-run --topics TOPICS")
	})
	named := printedACLs(t, o, "ACL", "--topics", strings.Join(o.Topics, ","))
	if script := strings.Join(append(unnamed, named...), "\n"); strings.Contains(script, "*") {
		t.Errorf("an ACL covers more than the named topics:\n%s", script)
	}
	runAsAdministrator(t, named...)
	waitCleanCheck(t, o)
	deliver(t, o, 20)
}
