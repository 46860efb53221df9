package kafkasecure

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestWrongCredentialsAreOneFailure(t *testing.T) {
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
			o.Env["OUTBOXD_START"], o.Env[c.variable] = harness.DatedNow, c.value
			commitEvent(t, o) // check inspects the newest row's topic
			right := o.Env

			for variable, wrong := range map[string][]string{
				"OUTBOXD_KAFKA_SASL_PASSWORD":  {"SASL_PASSWORD=canary-mistyped"},
				"OUTBOXD_KAFKA_SASL_MECHANISM": {"SASL_MECHANISM=", "SASL_USERNAME=", "SASL_PASSWORD="},
			} {
				o.Env = with(right, wrong...)
				out := command(t, o, 2, "check")
				expect.Equal(t, variable+": failures", strings.Count(out, "FAIL "), 1)
				expect.Contains(t, variable+": the failure", out, "FAIL "+c.id)
				expect.Contains(t, "the fix", out, variable)
			}

			harness.Eventually(t, "check passes with the right password", func() bool { // the broker applies ACLs with a delay
				return harness.Start(t, harness.Command{Args: []string{"check"}, Env: right}).Wait(t) == 0
			})
		})
	}
}

// A user without any ACL is asked for each topic once, whether or not it has the prefix of OUTBOXD_TOPIC.
func TestWriteACLIsAskedForOnce(t *testing.T) {
	t.Parallel()
	o, _, _ := newOutboxWithoutACLs(t, false)
	o.Env["OUTBOXD_START"], o.Env["OUTBOXD_CHECKPOINT"] = harness.DatedNow, "file:"+filepath.Join(t.TempDir(), "checkpoint")
	commitEvent(t, o)
	out := command(t, o, 2, "check")
	expect.Equal(t, "failures", strings.Count(out, "FAIL "), 1)
	expect.Contains(t, "the fix", out, "--topic outbox.event. ")

	o.Env["OUTBOXD_TABLES"], o.Env["OUTBOXD_TABLE_BILLS_TOPIC"] = "bills=outbox", "bills"
	expect.Contains(t, "the fix for a table with its own topic", command(t, o, 2, "check"), "--topic bills")
}

func TestUnreadableCheckpointTopicIsOneFailure(t *testing.T) {
	t.Parallel()
	o, principal, checkpoints := newOutboxWithoutACLs(t, false)
	limited := o.Env
	o.Env = with(limited, "BROKERS="+plaintext(t), "TLS=", "TLS_CA_FILE=", "SASL_MECHANISM=", "SASL_USERNAME=", "SASL_PASSWORD=")
	deliver(t, o, 1)
	o.Env = limited
	allow(t, principal, "Write topic outbox.event.*", "Write topic "+checkpoints)
	harness.Eventually(t, "only the ACL's check fails", func() bool {
		out := command(t, o, 2, "check")
		return strings.Count(out, "FAIL ") == 1 && strings.Contains(out, "FAIL kafka.acl.checkpoint")
	})
	runPrintedCommands(t, o)
}
