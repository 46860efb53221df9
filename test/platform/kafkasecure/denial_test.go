package kafkasecure

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// lastFault returns the code and the fix in the last log line of a process that has exited.
func lastFault(p *harness.Process) (code, fix string) {
	lines := p.Lines()
	last := lines[len(lines)-1]
	code, _ = last.Fields["code"].(string)
	fix, _ = last.Fields["fix"].(string)
	return code, fix
}

// becomeNewUser makes the outbox's commands authenticate as a user without ACLs.
func becomeNewUser(t *testing.T, o *harness.Outbox) (name string) {
	t.Helper()
	name = user(t)
	o.Env = with(o.Env, "SASL_USERNAME="+name, "SASL_PASSWORD="+name+"-pw")
	return name
}

// Each command starts as a user who is denied everything, or who may only describe the topics. Every failure must be
// grant_missing, with a command that brings it a step further.
func TestEveryDenialPrintsItsRepair(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args     string
		lostLog  bool
		describe bool // the user may write to all topics, and thus describe them
	}{
		{args: "verify"},
		{args: "verify", describe: true},
		{args: "recover --yes", lostLog: true},
		{args: "recover --yes", lostLog: true, describe: true},
		{args: "replay --since 1h --yes"},
		{args: "purge --older-than 0s --yes"},
		{args: "teardown --yes"},
		{args: "checkpoint show"},
		{args: "setup --yes --topics NEW"},
	} {
		name := c.args
		if c.describe {
			name += ", may describe"
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o, owner, _ := newOutboxWithoutACLs(t, false)
			allowAll(t, owner)
			deliver(t, o, 50)
			if c.lostLog {
				o.Commit(t, 50)
				o.DB.LosePosition(t)
			}
			stranger := becomeNewUser(t, o)
			if c.describe {
				allow(t, stranger, "Write topic outbox.*")
			}
			topic := harness.Unique("new-")
			harness.DeleteTopicsLater(t, topic)
			args := strings.Fields(strings.Replace(c.args, "NEW", topic, 1))

			ran := map[string]bool{}
			harness.Eventually(t, "the command succeeds", func() bool {
				p := harness.Start(t, harness.Command{Args: args, Env: o.Env})
				if p.Wait(t) == 0 {
					return true
				}
				code, fix := lastFault(p)
				commands := harness.KafkaCommands(fix)
				if code != "grant_missing" || len(commands) == 0 {
					t.Fatalf("the command fails with %s: %s", code, fix)
				}
				grant := commands[len(commands)-1] // the first may create the topic instead
				if !ran[grant] {
					ran[grant] = true
					runAsAdministrator(t, grant)
				}
				return false
			})
			if len(ran) == 0 {
				t.Error("nothing was denied")
			}
		})
	}
}

// An automatic recovery that may not read the topics stops, and prints one command after which it succeeds.
// Exactly-once delivery leaves offsets without a record, which only the topic's settings distinguish from compaction.
func TestDeniedRecoveryPrintsItsRepair(t *testing.T) {
	t.Parallel()
	o, name, checkpoints := newOutboxWithoutACLs(t, true)
	o.Env["OUTBOXD_ON_LOST_POSITION"] = "recover"
	allow(t, name, "Write topic outbox.event.*", "Read Write Create topic "+checkpoints, "Write transactional-id "+o.Env["OUTBOXD_NAME"])
	deliver(t, o, 50)
	o.Commit(t, 50)
	o.DB.LosePosition(t)
	p := harness.Start(t, harness.Command{Env: o.Env})
	if code := p.Wait(t); code != 3 {
		t.Fatalf("exit code %d, want 3", code)
	}
	_, fix := lastFault(p)
	commands := harness.KafkaCommands(fix)
	if len(commands) != 1 {
		t.Fatalf("want one command in the fix: %s", fix)
	}
	runAsAdministrator(t, commands[0])
	p = harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	o.Finish(t, p, "a recovery that was denied", 0)
}

// The checkpoint is gone, and a record is missing among those of transactions. Only the topic's settings show that
// compaction has not removed it.
func TestRecoveryInDoubtAsksForTheSettings(t *testing.T) {
	t.Parallel()
	o, name, checkpoints := newOutboxWithoutACLs(t, true)
	allow(t, name, "Read Write topic outbox.event.*", "Read Write Create topic "+checkpoints, "Write transactional-id "+o.Env["OUTBOXD_NAME"])
	o.Env["OUTBOXD_START"] = harness.DatedNow
	commitEvent(t, o) // it is left out
	p := harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	commitEvent(t, o)
	o.Tail.WaitEvents(t, 1)
	p.Stop(t)
	harness.DeleteTopic(t, checkpoints)
	o.DB.LosePosition(t)

	const doubt = "retention or compaction"
	plan := func() *harness.Process {
		p := harness.Start(t, harness.Command{Args: []string{"recover", "--dry-run"}, Env: o.Env})
		p.Wait(t)
		return p
	}
	p = plan()
	if !strings.Contains(p.Log(), doubt) {
		t.Fatalf("recover does not suspect compaction:\n%s", p.Log())
	}
	_, fix := lastFault(p)
	runAsAdministrator(t, harness.KafkaCommands(fix)...)
	harness.Eventually(t, "compaction is ruled out", func() bool { return !strings.Contains(plan().Log(), doubt) })
}
