package kafkasecure

import (
	"net/http"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

const rolloutProbe = "/readyz?for=rollout"

// requireBlocked requires that a standby fails the rollout probe, and names each of the topics. It returns the commands
// of its fix.
func requireBlocked(t *testing.T, standby *harness.Process, topics ...string) (commands []string) {
	t.Helper()
	var body string
	harness.Eventually(t, "the standby has checked its settings", func() bool {
		var code int
		if code, body = standby.Get(rolloutProbe); code == http.StatusOK {
			t.Fatalf("the rollout probe passes: %s", body)
		}
		return strings.Contains(body, "could not publish if it took over")
	})
	for _, topic := range topics {
		if !strings.Contains(body, topic) {
			t.Errorf("the probe does not name %s: %s", topic, body)
		}
	}
	fix, _ := standby.Status()["todo"].(string)
	return harness.CommandsIn(fix)
}

// An ACL blocks a rollout if the new user or a new setting needs it, but not if the active instance lacks it too.
func TestRolloutWaitsForACLs(t *testing.T) {
	t.Parallel()
	o, first, checkpoints := newOutboxWithoutACLs(t, false)
	start := func(settings ...string) *harness.Process {
		return harness.Start(t, harness.Command{Env: with(o.Env, settings...)})
	}
	allow(t, first, "Read Write Create topic "+checkpoints)
	active := start()
	active.WaitActive(t)
	standby := start()
	standby.WaitCode(t, rolloutProbe, http.StatusOK) // neither may write an event
	standby.Stop(t)

	allow(t, first, "Write topic outbox.event.*")
	second := user(t)
	allow(t, second, "Read topic "+checkpoints)
	deadLetters := harness.Unique("dead-letter-")
	harness.DeleteTopicsLater(t, deadLetters)
	o.Env["OUTBOXD_ON_REJECT"], o.Env["OUTBOXD_DEAD_LETTER_TOPIC"] = "dead-letter", deadLetters
	standby = start("SASL_USERNAME="+second, "SASL_PASSWORD="+second+"-pw")
	commands := requireBlocked(t, standby, checkpoints, deadLetters, "outbox.event.")
	o.Commit(t, 10)
	runAsAdministrator(t, commands...)
	standby.WaitCode(t, rolloutProbe, http.StatusOK)
	active.Stop(t)
	standby.WaitActive(t)
	o.Commit(t, 10)
	o.Finish(t, standby, "a rolling update to another user", 0)
}
