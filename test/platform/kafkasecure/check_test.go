package kafkasecure

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestWrongPasswordIsOneFailure(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		exactlyOnce     bool
		variable, value string
		id              string
	}{
		"dead letters":      {false, "OUTBOXD_ON_REJECT", "dead-letter", "kafka.reachable"},
		"exactly once":      {true, "OUTBOXD_ON_REJECT", "stop", "kafka.reachable"},
		"a checkpoint file": {false, "OUTBOXD_CHECKPOINT", "file:" + filepath.Join(t.TempDir(), "checkpoint"), "kafka.reachable"},
		"another sink":      {false, "OUTBOXD_SINK", "stdout", "kafka.checkpoint_topic"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o, principal, _ := newOutboxWithoutACLs(t, c.exactlyOnce)
			allowAll(t, principal)
			o.Env["OUTBOXD_START"], o.Env[c.variable] = "now", c.value
			commitEvent(t, o) // check inspects the newest row's topic
			right := o.Env

			o.Env = with(right, "SASL_PASSWORD=canary-mistyped")
			out := command(t, o, 2, "check")
			expect.Equal(t, "failures", strings.Count(out, "FAIL "), 1)
			expect.Contains(t, "the failure", out, "FAIL "+c.id)
			expect.Equal(t, "fixes", strings.Count(out, "OUTBOXD_KAFKA_SASL_PASSWORD"), 1)

			harness.Eventually(t, "check passes with the right password", func() bool { // the broker applies ACLs with a delay
				return harness.Start(t, harness.Command{Args: []string{"check"}, Env: right}).Wait(t) == 0
			})
		})
	}
}
