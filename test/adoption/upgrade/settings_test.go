package upgrade

import (
	"encoding/json"
	"regexp"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// These tests are about the ledger's record of the settings.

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

// giveUp runs the command with which purge offers to delete the rows that it keeps. exit is that of the offer.
func (o *trackedOutbox) giveUp(exit int) {
	o.t.Helper()
	o.offline(o.current, 0, "purge", "--older-than", "0s", "--give-up", o.firstOffer(o.current, exit), "--yes")
}

// firstOffer returns the first name that purge prints for its flag --give-up. exit is its exit code.
func (o *trackedOutbox) firstOffer(binary string, exit int) string {
	o.t.Helper()
	p := o.offline(binary, exit, "purge", "--older-than", "0s", "--dry-run")
	offer := regexp.MustCompile(`outboxd purge .*--give-up ([-\w]+)`).FindStringSubmatch(p.Stdout() + p.Log())
	if offer == nil {
		o.t.Fatalf("purge offers to give up nothing:\n%s%s", p.Stdout(), p.Log())
	}
	return offer[1]
}

// The release goes on purging its own rows, and hands the earlier periods back.
func TestPeriodsOutlastARollback(t *testing.T) {
	setups := rotation{{{service: "postgres", mode: topicCheckpoint}, {service: "mysql", mode: fileCheckpoint}}}
	forEachTurn(t, setups, func(t *testing.T, c *connector) {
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

// The ids are UUIDs, so only the creation times bound the rows that are in doubt.
func TestReleasePurgesLaterRowsAfterManyUpdates(t *testing.T) {
	forEachSetup(t, []setup{{service: "mysql", mode: topicCheckpoint}}, func(t *testing.T, c *connector) {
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

// The release stops at an added column. Its ledger tells this version what was published, and the setting that check prints
// tells the release.
func TestUpgradeKeepsTheColumnsThatTheReleasePublished(t *testing.T) {
	forEachSetup(t, []setup{{service: "postgres", mode: topicCheckpoint}}, func(t *testing.T, c *connector) {
		o := newTrackedOutbox(c)
		o.firstStart(c.released)
		o.deliverNew(c.released)
		o.exec("ALTER TABLE outbox ADD COLUMN event_id TEXT DEFAULT 'other'")
		o.deliverNew(c.current)

		pin := regexp.MustCompile(`OUTBOXD_COLUMN_ID=\w+`).FindString(o.offline(c.current, 0, "check").Stdout())
		o.set(pin)
		o.deliverNew(c.released)
		o.expectOutput(c.current, "Verified", "verify")
		o.expectPublished()
	})
}
