package accounting

import (
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// These tests are about the order in which a repair leaves a topic.

// parkAfterDeletion publishes n events of the aggregate "a", deletes their topic, parks two more, and stops.
func (f purging) parkAfterDeletion(n int) {
	f.T.Helper()
	f.WithDeadLetter()
	f.Set("OUTBOXD_REJECT_AFTER=1s")
	p := f.StartActive()
	f.CommitOld("a", n)
	f.WaitDelivered()
	p.Stop(f.T)
	harness.DeleteTopic(f.T, f.Topics[0])
	p = f.StartActive()
	f.CommitOld("a", 2)
	f.WaitMetric(p, "outboxd_parked_events", 2)
	p.Stop(f.T)
}

// releaseAll starts the connector, and releases the parked events unless it does so by itself.
func (f purging) releaseAll() {
	f.T.Helper()
	p := f.StartActive()
	if f.Env["OUTBOXD_DELIVERY"] != "exactly-once" {
		f.Paste("outboxd parked release --all")
	}
	f.WaitMetric(p, "outboxd_parked_events", 0)
	p.Stop(f.T)
}

// The events that were written after the stop must follow the parked ones, whether or not the log still has them.
func TestOnlyAcknowledgedEventsGoAheadOfTheParkedOnes(t *testing.T) {
	e2e.EachAlternatingMode(t, 1, []e2e.Variant{e2e.On("mysql"), e2e.On("postgres")}, func(t *testing.T, fixture *e2e.Fixture) {
		f := withOneTopic(fixture)
		f.parkAfterDeletion(20)
		f.CommitOld("a", 3)
		if f.IsPostgres() {
			f.LosePosition()
		}
		f.WithTopics()

		expect.Equal(t, "published events", f.RecoverJSON(0, map[string]int{"parked": 2}).Published, 20)
		f.releaseAll()
		f.RequireDelivered("after the release", f.CommittedEvents(), 0)
		f.Verify(0)
	})
}

// The new topic rejects event 11 as too large, which interrupts the recovery.
func TestInterruptedRecoveryStillGoesAheadOfTheParkedEvents(t *testing.T) {
	t.Parallel()
	f := withOneTopic(e2e.NewFixture(t, e2e.On("mysql")).ExactlyOnce())
	f.StartActive().Stop(t)
	f.CommitOld("a", 10)
	f.Exec(f.PurgeInsert("outbox", "a", 1, e2e.PurgeOld, 30000))
	f.parkAfterDeletion(9)
	f.WithLimitedTopics()

	f.Set("OUTBOXD_ON_REJECT=stop")
	e2e.RequireExit(t, f.RunProcess(4, "recover", "--yes"), 4, "event_refused")
	f.Set("OUTBOXD_ON_REJECT=dead-letter")
	f.RecoverJSON(0, map[string]int{"fromTable": 10}) // they are parked in an entry that precedes the topic's

	f.SetSizeLimit("100000")
	p := f.StartActive()
	harness.Eventually(t, "the topic's events have joined that entry", func() bool { return f.ParkedList()[f.Topics[0]+"/a"] == 12 })
	f.Paste("outboxd parked release --all")
	p.Stop(t)
	f.RequireDelivered("after the release", f.CommittedEvents(), 0)
	f.Verify(0)
}

// requireRecoveryWithoutOperator requires that check foresees no obstacle. It then loses the log with two events of the
// aggregate "a", and requires that the next start adds n records.
func (f purging) requireRecoveryWithoutOperator(n int) {
	f.T.Helper()
	f.Set("OUTBOXD_ON_LOST_POSITION=recover")
	expect.Prefix(f.T, "check", f.Reported("table.recovery"), "OK")
	before := len(harness.Records(f.T, f.Topics...))
	f.CommitOld("a", 2)
	f.LosePosition()
	p := f.Start()
	p.WaitLog(f.T, e2e.RecoveredLine, 0)
	f.WaitState(p, "active")
	p.Stop(f.T)
	f.RequireRecords(before + n)
}

func TestRecordsThatARecoveryHasReorderedDoNotRefuteTheSortKey(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		fixture := e2e.NewFixture(t, v)
		if v.IsPostgres() {
			fixture.ExactlyOnce()
		}
		f := withOneTopic(fixture)
		f.Set("OUTBOXD_SNAPSHOT_ORDER_BY=id + 0")                    // a serial key excuses a record that is a minute late
		for _, deploy := range []purging{f, f.withOtherTopic(), f} { // the second is a mistake
			deploy.deliver("a", 2)
		}
		f.RecoverAsAdvised(f.RunProcess(1, "verify"))
		f.requireRecoveryWithoutOperator(2)

		for _, id := range []string{"102", "101"} { // the application itself commits against the key
			f.Exec("INSERT INTO outbox (id, aggregate_type, aggregate_id, event_type, payload) VALUES (" + id + ", '" + f.Types[0] + "', 'a', 'made', '{}')")
		}
		p := f.StartActive()
		f.Tail.WaitEvents(t, 10)
		p.Stop(t)
		expect.Contains(t, "check", f.Reported("table.recovery"), "does not follow the commit order")
	})
}

// The misplaced events were never in this topic, so they can only be parked behind the newer ones.
func TestReorderedEventsThatWereParkedDoNotRefuteTheSortKey(t *testing.T) {
	t.Parallel()
	f := withOneTopic(e2e.NewFixture(t, e2e.On("postgres")))
	f.Set("OUTBOXD_SNAPSHOT_ORDER_BY=id + 0")
	f.deliver("a", 1)
	f.withOtherTopic().deliver("a", 3)
	f.WithDeadLetter()
	f.Set("OUTBOXD_REJECT_AFTER=1s")
	harness.DeleteTopic(t, f.Topics[0])
	p := f.StartActive()
	f.CommitOld("a", 2)
	f.WaitMetric(p, "outboxd_parked_events", 2)
	p.Stop(t)
	f.WithTopics()

	refusal := f.RunProcess(2, "recover", "--yes")
	e2e.RequireExit(t, refusal, 2, "decision_needed", "for 3 missing events", "--allow-reorder")
	f.PasteFix(refusal)
	f.RequireRecords(1)
	f.releaseAll()
	f.requireRecoveryWithoutOperator(2)
}

// A request of an instance that was cut off arrives after its successor's.
func TestLateDuplicateDoesNotStopARecovery(t *testing.T) {
	t.Parallel()
	f := withOneTopic(e2e.NewFixture(t, e2e.On("postgres")))
	f.deliver("a", 3)
	copyRecords(t, f.Topics[0], harness.Records(t, f.Topics[0])[:1])
	f.requireRecoveryWithoutOperator(4)
	f.Verify(0, "--allow-repeats")
}
