package kafkasecure

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// Only the dead-letter topic shows whether a connector without a checkpoint has parked events.
func TestResumeAdoptsNoSlotWithUnreadableDeadLetters(t *testing.T) {
	t.Parallel()
	o, name, _ := newOutboxWithoutACLs(t, false)
	file := filepath.Join(t.TempDir(), "checkpoint")
	dead := harness.Unique("dead-letter-")
	harness.CreateTopics(t, 1, dead)
	harness.Produce(t, dead, "key", []byte("another connector's letter"))
	allow(t, name, "Write topic "+dead, "Write topic "+o.Topics[0], "Write topic "+o.Topics[len(o.Topics)-1])
	o.Env["OUTBOXD_CHECKPOINT"] = "file:" + file
	deliver(t, o, 5)
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	o.Commit(t, 5)

	o.Env["OUTBOXD_ON_REJECT"], o.Env["OUTBOXD_DEAD_LETTER_TOPIC"], o.Env["OUTBOXD_START"] = "dead-letter", dead, "resume"
	p := harness.Start(t, harness.Command{Env: o.Env})
	exit := p.Wait(t)
	code, fix := lastFault(p)
	if exit != 3 || code != "position_lost" || !strings.Contains(fix, "--operation Read") {
		t.Fatalf("exit code %d: %s", exit, p.Ending())
	}
	runAsAdministrator(t, harness.KafkaCommands(fix)...)
	runPrintedCommands(t, o) // until the ACL has taken effect
	p = harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	o.Finish(t, p, "from the slot's position", 0)
}
