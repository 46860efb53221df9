package kafkasecure

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

func TestUnreadableDeadLetterSettingsAreFlagged(t *testing.T) {
	t.Parallel()
	o, name, checkpoints := newOutboxWithoutACLs(t, false)
	dead := harness.Unique("dead-letter-")
	allow(t, name, "Read Write Create topic "+checkpoints, "Read Write topic "+dead)
	harness.CreateTopics(t, 1, dead)
	o.Env["OUTBOXD_ON_REJECT"], o.Env["OUTBOXD_DEAD_LETTER_TOPIC"] = "dead-letter", dead
	const warning = "WARN kafka.dead_letter_settings"
	if out := o.Run(t, 0, "check"); !strings.Contains(out, warning) || !strings.Contains(out, "--operation DescribeConfigs --topic "+dead) {
		t.Fatalf("no warning with the ACL:\n%s", out)
	}
	allow(t, name, "DescribeConfigs topic "+dead)
	harness.Eventually(t, "the warning is gone", func() bool { return !strings.Contains(o.Run(t, 0, "check"), warning) })
}
