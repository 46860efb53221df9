package kubernetes

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// The operator follows the printed commands, each as one kubectl exec. The recovery shares the standby's memory limit, and
// pods fails the test if that gets a container killed.
func testRecoveryOfADeletedTopic(t *testing.T, n namespace) {
	const rows = 1_000_000
	r := install(t, n, 2)
	r.upgrade(t, "defaults.env.OUTBOXD_ON_REJECT=dead-letter,defaults.env.OUTBOXD_REJECT_AFTER=5s")
	active, standbys := r.waitRollout(t)
	standby := standbys[0]
	standby.require(t, map[string]string{"spec.containers.0.resources.limits.memory": "256Mi"})

	config := r.outbox.Load()
	config.Types, config.Events, config.SingleTransaction = config.Types[:1], rows, true
	_, err := load.Run(t.Context(), r.db.SQL(), config)
	require.NoError(t, "commit the history", err)
	r.outbox.Tail.WaitEvents(t, rows)
	harness.Eventually(t, "the history is checkpointed", func() bool { return active.gauge("outboxd_unsaved_events") == "0" })

	topic := r.outbox.Topics[0]
	harness.DeleteTopic(t, topic)
	config = r.outbox.Load()
	config.Types, config.PerSecond = config.Types[:1], 50
	writer, err := load.Start(t.Context(), r.db.SQL(), config)
	require.NoError(t, "start the writer", err)
	harness.Eventually(t, "the alert fires", func() bool { return active.gauge("outboxd_parked_events") != "0" })

	status, _ := r.exec(t, active.name(), "status")
	findings, _ := r.command("kubectl", append([]string{"exec", "-n", r.name, standby.name(), "--", "/outboxd"}, printedArguments(t, status, "verify")...)...).CombinedOutput()
	began := time.Now()
	result, _ := r.exec(t, standby.name(), append(printedArguments(t, string(findings), "recover"), "--yes")...)
	t.Logf("the recovery took %s:\n%s", time.Since(began).Round(time.Second), result)
	expect.Contains(t, "its output", result, fmt.Sprintf("%d from the tables", rows))

	active, _ = r.waitRollout(t)
	status, _ = r.exec(t, active.name(), "status")
	r.exec(t, active.name(), append(printedArguments(t, status, "parked release"), "--yes")...)
	_, err = writer.Stop()
	require.NoError(t, "write events", err)
	events := r.db.CommittedEvents(t, harness.Plain.Checker())
	harness.Eventually(t, "the topic has every event", func() bool { return harness.Retained(t, topic) >= len(events) })
	report := checker.Check(events, harness.Records(t, topic))
	t.Log(report.Summary())
	checker.Require(t, report, 0)

	status, _ = r.exec(t, active.name(), "status")
	expect.Lacks(t, "the status in the end", status, "  outboxd ")
	results, _ := r.exec(t, active.name(), "check")
	expect.Lacks(t, "check in the end", strings.ReplaceAll(results, "WARN pg.wal_limit", ""), "WARN") // the server has no limit
	r.pods(t)
}

// printedArguments returns the arguments of the first command in an output, which must be the given one.
func printedArguments(t *testing.T, output, command string) []string {
	t.Helper()
	match := regexp.MustCompile(`(?m)(?:^ {2,}|\x60)outboxd ([^\x60\n]*)`).FindStringSubmatch(output)
	if match == nil || !strings.HasPrefix(match[1], command) {
		t.Fatalf("the first command is not %s:\n%s", command, output)
	}
	return strings.Fields(match[1])
}

func (p pod) gauge(name string) string {
	_, metrics := p.get("/metrics")
	if match := regexp.MustCompile(`(?m)^` + name + `\S* (\S+)$`).FindStringSubmatch(metrics); match != nil {
		return match[1]
	}
	return "0"
}
