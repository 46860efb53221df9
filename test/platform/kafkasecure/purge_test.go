package kafkasecure

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/harness"
)

const uncompared = "purging deletes rows that were not compared"

// grantToCompare returns the command in a process's only warning that rows are not compared.
func grantToCompare(t *testing.T, p *harness.Process) string {
	t.Helper()
	var commands []string
	for _, line := range p.Warnings() {
		if strings.Contains(line.Msg, uncompared) {
			commands = append(commands, harness.KafkaCommands(fmt.Sprint(line.Fields["fix"]))...)
		}
	}
	require.Equal(t, "warnings with an ACL", len(commands), 1)
	return commands[0]
}

// Purging works without the ACL, and warns. With the printed one, the row of a lost record stays.
func TestPurgingWarnsOfATopicThatItMayNotRead(t *testing.T) {
	t.Parallel()
	for _, printedBy := range []string{"run", "check", "setup"} {
		t.Run(printedBy, func(t *testing.T) {
			t.Parallel()
			o, _, _ := newOutboxWithoutACLs(t, false)
			runAsAdministrator(t, printedACLs(t, o, "ACL")...)
			waitCleanCheck(t, o)
			rows := func() int64 { return o.DB.(*harness.Postgres).Int(t, "SELECT count(*) FROM outbox") }
			check := func() string { return recoveryTip.ReplaceAllString(o.Run(t, 0, "check"), "") }

			deliver(t, o, 10)
			purge := harness.Start(t, harness.Command{Args: []string{"purge", "--older-than", "0s", "--yes"}, Env: o.Env})
			expect.Equal(t, "exit code of purge", purge.Wait(t), 0)
			expect.Equal(t, "rows after purge", rows(), 0)
			grantToCompare(t, purge)

			o.Env["OUTBOXD_PURGE_AFTER"] = "1s"
			p := harness.Start(t, harness.Command{Env: o.Env})
			p.WaitActive(t)
			for range 2 {
				o.Commit(t, 10)
				harness.Eventually(t, "the rows are purged", func() bool { return rows() == 0 })
			}
			p.Stop(t)
			checked := check()
			expect.Equal(t, "warnings of check", strings.Count(checked, uncompared), 1)
			runAsAdministrator(t, map[string][]string{
				"run":   {grantToCompare(t, p)},
				"check": harness.KafkaCommands(checked),
				"setup": printedACLs(t, o, "ACL"),
			}[printedBy]...)
			harness.Eventually(t, "check no longer warns", func() bool { return !strings.Contains(check(), uncompared) })

			delete(o.Env, "OUTBOXD_PURGE_AFTER")
			p = harness.Start(t, harness.Command{Env: o.Env})
			p.WaitActive(t)
			before := harness.Retained(t, o.Topics[0])
			commitEvent(t, o)
			harness.Eventually(t, "the event is published", func() bool { return harness.Retained(t, o.Topics[0]) > before })
			p.Stop(t)
			harness.DeleteTopic(t, o.Topics[0])
			harness.CreateTopics(t, 3, o.Topics[0])
			expect.Contains(t, "the output of purge", o.Run(t, 1, "purge", "--older-than", "0s", "--yes"), "1 missing")
			expect.Equal(t, "rows after the loss", rows(), 1)
		})
	}
}

func TestRowsOfALostRecordStayWithoutTheReadACL(t *testing.T) {
	t.Parallel()
	o, _, _ := newOutboxWithoutACLs(t, false)
	runAsAdministrator(t, printedACLs(t, o, "ACL")...)
	waitCleanCheck(t, o)
	deliver(t, o, 60)
	for _, topic := range o.Topics {
		harness.DeleteTopic(t, topic)
	}
	harness.CreateTopics(t, 3, o.Topics...)
	for _, topic := range o.Topics { // an empty topic needs no reading
		harness.Produce(t, topic, "other", []byte("{}"))
	}

	purge := harness.Start(t, harness.Command{Args: []string{"purge", "--older-than", "0s", "--yes"}, Env: o.Env})
	expect.Equal(t, "exit code of purge", purge.Wait(t), 1)
	grantToCompare(t, purge)
	expect.Equal(t, "rows after purge", o.DB.(*harness.Postgres).Int(t, "SELECT count(*) FROM outbox"), 60)
}
