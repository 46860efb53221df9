package upgrade

import (
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// These tests are about the ledger's record of the settings, which the releases up to 0.5.0 do not keep.

// renameTopic makes the next processes publish to a new topic, and forgets the earlier events.
func (o *trackedOutbox) renameTopic() {
	o.Topics = []string{harness.Unique("renamed-")}
	harness.CreateTopics(o.t, 3, o.Topics...)
	o.Tail = harness.NewTail(o.t, o.Topics...)
	o.set("OUTBOXD_TOPIC=" + o.Topics[0])
}

// deliverNew is deliver after renameTopic.
func (o *trackedOutbox) deliverNew(binary string) {
	o.t.Helper()
	published, _ := o.Tail.Counts()
	o.commit("delivered", 3, 0)
	p := o.start(binary)
	o.Tail.WaitRecords(o.t, published+3)
	p.Stop(o.t)
}

// firstCommand returns the arguments of the first command with the given name that a process has printed.
func firstCommand(t *testing.T, p *harness.Process, name string) []string {
	t.Helper()
	command := regexp.MustCompile("outboxd (" + name + " --(?:older-than [0-9]|since)[^`\n]*)").FindStringSubmatch(p.Stdout() + p.Log())
	if command == nil {
		t.Fatalf("no %s command in:\n%s%s", name, p.Stdout(), p.Log())
	}
	return append(strings.Fields(strings.ReplaceAll(command[1], "'", "")), "--yes")
}

// giveUp runs the command with which purge offers to delete the rows that it keeps. exit is that of the offer.
func (o *trackedOutbox) giveUp(exit int) {
	o.t.Helper()
	command := firstCommand(o.t, o.offline(o.current, exit, "purge", "--older-than", "0s", "--dry-run"), "purge")
	if !slices.Contains(command, "--give-up") {
		o.t.Fatalf("purge suggests %q", command)
	}
	o.offline(o.current, 0, command...)
}

// A release goes on purging its own rows, and hands the earlier periods back.
func TestPeriodsOutlastARollback(t *testing.T) {
	setups := rotation{{{service: "postgres", mode: topicCheckpoint}, {service: "mysql", mode: fileCheckpoint}}}
	forEachTurnOf(t, slices.Concat(withLedgerOnly, withTally), setups, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.firstStart(c.current)
		o.deliver(c.current)
		o.renameTopic()
		o.deliverNew(c.current)
		o.deliverNew(c.released)

		var result struct{ Deleted int }
		out := o.offline(c.released, 0, "purge", "--older-than", "0s", "--dry-run", "--json").Stdout()
		if err := json.Unmarshal([]byte(out), &result); err != nil || result.Deleted < 6 {
			t.Errorf("the release would not purge the rows of the new topic: %v\n%s", err, out)
		}
		o.expectOutput(c.current, "3 events delivered with earlier settings", "verify")
		o.purge(c.current, map[string]int{"delivered": 3})
		o.giveUp(0)
		o.purge(c.current, map[string]int{})
	})
}

// 0.5.0 lists the rows of an earlier topic as altered when it fails to purge them.
//
//test:tier nightly
func TestRowsThatAReleaseListedWronglyHaveAWayOut(t *testing.T) {
	forEachSetupOf(t, withAlteredRowsOnly, []setup{{service: "postgres", mode: fileCheckpoint}}, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.firstStart(c.released)
		o.deliver(c.released)
		o.renameTopic()
		o.deliverNew(c.released)
		o.failToPurgeWithRelease()

		o.deliverNew(c.current)
		harness.DeleteRecords(t, o.Topics...)
		o.purge(c.current, map[string]int{"delivered": 3})
		o.offline(c.current, 0, firstCommand(t, o.offline(c.current, 0, "purge", "--older-than", "0s", "--dry-run"), "purge")...)
		o.purge(c.current, map[string]int{})
	})
}

// Nothing records a change that a release has made, so the advice offers it as the first explanation.
//
//test:tier nightly
func TestAdviceAfterAReleaseHasMovedTheConnector(t *testing.T) {
	setups := []setup{{service: "postgres", mode: topicCheckpoint}, {service: "mysql", mode: fileCheckpoint}}
	forEachSetupOf(t, withAlteredRowsOnly, setups, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		c.set("OUTBOXD_COLUMN_TIMESTAMP_ZONE=UTC")
		o.firstStart(c.released)
		o.deliver(c.released)
		o.renameTopic()
		o.deliverNew(c.released)
		o.deliverNew(c.current)

		o.offline(c.current, 0, firstCommand(t, o.offline(c.current, 1, "verify"), "recover")...)
		if records := harness.Records(t, o.Topics...); len(records) != 6 {
			t.Errorf("the new topic has %d records, want only its own 6", len(records))
		}
		o.offline(c.current, 0, "verify")
		o.offline(c.current, 0, "purge", "--older-than", "0s", "--from-id", "1", "--yes")
		o.purge(c.current, map[string]int{})
	})
}

// The ids are UUIDs, so only the creation times bound the rows that are in doubt.
func TestReleasePurgesLaterRowsAfterManyUpdates(t *testing.T) {
	forEachSetupOf(t, withPurgeCutoff, []setup{{service: "mysql", mode: topicCheckpoint}}, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.exec("ALTER TABLE outbox MODIFY id char(36) NOT NULL DEFAULT (uuid())")
		o.firstStart(c.current)
		o.exec(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at)
			WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 550)
			SELECT '` + o.Type() + `', 'erased', 'made', '{"seq": 1}', '2020-01-01' FROM n, (SELECT 1 UNION SELECT 2) twice`)
		o.exec("UPDATE outbox SET payload = JSON_OBJECT('seq', 2)")
		p := o.start(c.current)
		p.WaitLog(t, "a published column was updated", 1)
		o.Tail.WaitRecords(t, 1100)
		p.Stop(t)

		o.exec(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('` + o.Type() + `', 'later', 'made', '{"seq": 3}')`)
		p = o.start(c.released)
		o.Tail.WaitRecords(t, 1101)
		p.Stop(t)
		harness.DeleteRecords(t, o.Topics...)
		o.purge(c.released, map[string]int{"erased": 1100})
	})
}

// After a rollback, 0.5.0 lists the rows of an earlier period as altered.
//
//test:tier nightly
func TestRowsThatAReleaseListedAfterARollbackHaveAWayOut(t *testing.T) {
	forEachSetupOf(t, withAlteredRowsOnly, []setup{{service: "mysql", mode: fileCheckpoint}}, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.firstStart(c.current)
		o.deliver(c.current)
		o.renameTopic()
		o.deliverNew(c.current)
		o.failToPurgeWithRelease()

		o.offline(c.current, 0, "verify")
		o.giveUp(0)
		o.purge(c.current, map[string]int{})
	})
}

// failToPurgeWithRelease lets the release purge all rows but three, which it lists as altered.
func (o *trackedOutbox) failToPurgeWithRelease() {
	o.t.Helper()
	env := maps.Clone(o.Env)
	o.set("OUTBOXD_PURGE_AFTER=0s")
	p := o.start(o.released)
	p.WaitLog(o.t, "some rows are not purged", 1)
	o.waitFor(p, "the later rows are purged", func() bool { return o.rows()["delivered"] == 3 })
	p.Stop(o.t)
	o.Env = env
}
