package patroni

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// These tests have the tier label postgres15, because that version cannot synchronize slots itself.

// newRecoveringFixture follows the recipe without permanent slots.
func newRecoveringFixture(t *testing.T, newOutbox func(testing.TB, string, int32) *harness.Outbox) *fixture {
	t.Helper()
	f := newFixture(t, newOutbox)
	t.Logf("server version %d", f.db.Int(t, "SELECT current_setting('server_version_num')::int"))
	f.prepare()
	f.configure(f.recipe.walCap)
	f.export(f.recipe.recovery)
	return f
}

// requireRecoveries waits until p publishes from the current primary, and checks how often it has recovered.
func (f *fixture) requireRecoveries(p *harness.Process, after string, want float64) {
	f.t.Helper()
	f.awaitPublishing(p, after)
	harness.Eventually(f.t, "outboxd streams after "+after, func() bool { return p.Status()["state"] == "active" })
	if got, _ := p.Metric("outboxd_recoveries_total"); got != want {
		f.t.Fatalf("%v recoveries after %s, want %v", got, after, want)
	}
}

// One process follows the primary to members that have no slot, a leftover slot and an invalidated one.
//
//test:tier postgres15
func TestAutoRecoveryFollowsThePrimary(t *testing.T) {
	t.Parallel()
	for name, newOutbox := range map[string]func(testing.TB, string, int32) *harness.Outbox{
		"at-least-once": harness.NewOutbox,
		"exactly-once":  harness.NewExactlyOnce,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newRecoveringFixture(t, newOutbox)
			p := f.startActive()
			stopLoad := f.startLoad()
			f.awaitPublishing(p, "the start")

			first := f.awaitAll()
			second := f.failoverWithUnreplicatedRows(p, first)
			f.requireRecoveries(p, "a failover", 1)

			harness.Ctl(t, "start", first) // the rewind removes its slot
			f.switchBack(first)
			f.requireRecoveries(p, "a switchover to the rewound member", 2)

			const slotIs = "SELECT wal_status = $2 AND NOT active FROM pg_replication_slots WHERE slot_name = $1"
			f.awaitQuery(second, "the leftover slot retains WAL", slotIs, f.slot, "reserved")
			f.switchBack(second)
			f.requireRecoveries(p, "a switchover to a leftover slot", 2)

			f.configure("postgresql: {parameters: {max_slot_wal_keep_size: 96MB, wal_keep_size: 16MB}}")
			harness.Eventually(t, "the cap invalidates the leftover slot", func() bool {
				f.advanceWAL(second, first)
				return f.holds(first, slotIs, f.slot, "lost")
			})
			f.configure(f.recipe.walCap)
			f.switchBack(first)
			f.requireRecoveries(p, "a switchover to an invalidated slot", 3)

			stopLoad()
			f.Finish(t, p, "a failover and three switchovers without permanent slots", 0)
		})
	}
}

// advanceWAL starts a new WAL segment, and lets the standby remove old ones. The primary's slots keep up.
func (f *fixture) advanceWAL(primary, standby string) {
	f.t.Helper()
	f.exec(primary, "SELECT pg_switch_wal(); CHECKPOINT")
	harness.Eventually(f.t, "the primary's slots have advanced", func() bool {
		f.exec(primary, "CHECKPOINT") // a logical slot can restart only from the record that this writes
		return f.holds(primary, "SELECT max(pg_current_wal_lsn() - restart_lsn) < pg_size_bytes('64MB') FROM pg_replication_slots")
	})
	f.exec(standby, "CHECKPOINT")
}

// An asynchronous failover undoes rows whose events are in Kafka. They stay there in every case.
//
//test:tier postgres15
func TestAutoRecoveryAfterAsynchronousFailover(t *testing.T) {
	t.Parallel()
	t.Run("checkpoint past the branch", func(t *testing.T) {
		t.Parallel()
		f := newRecoveringFixture(t, harness.NewExactlyOnce) // which saves the checkpoint with the events
		p, old := f.publishUnreplicatedRows()
		primary := f.failover(old)
		f.requireStop(p, "diverged", "the database is behind what was published")
		f.requireNoSlot(primary)

		f.awaitWritable()
		f.Commit(t, 50)
		f.recover("--accept-gap", "the failover undid published rows")
		f.finishWithUndoneEvents(f.startActive())
	})
	t.Run("checkpoint before the branch", func(t *testing.T) {
		t.Parallel()
		f := newRecoveringFixture(t, harness.NewOutbox)
		f.failoverBeforeCheckpoint()
		p := f.start()
		p.WaitLog(t, "recovered from a lost position", 0)
		f.finishWithUndoneEvents(p)
	})
	t.Run("id used again", func(t *testing.T) {
		t.Parallel()
		f := newRecoveringFixture(t, harness.NewOutbox)
		primary := f.failoverBeforeCheckpoint()
		f.db.Exec(t, `INSERT INTO outbox (id, aggregate_type, aggregate_id, event_type, payload) VALUES (-1, $1, 'another', 'created', '{"seq": 1}')`, f.Type())
		f.requireStop(f.start(), "position_lost", "automatic recovery has stopped", "the id of a different event")
		f.requireNoSlot(primary)
	})
}

// publishUnreplicatedRows makes replication asynchronous, and publishes rows that only the primary has.
func (f *fixture) publishUnreplicatedRows() (p *harness.Process, primary string) {
	f.t.Helper()
	f.makeAsynchronous()
	p = f.startActive()
	f.Commit(f.t, 200)
	f.Finish(f.t, p, "before the failover", 0) // saves the checkpoint
	p = f.startActive()
	f.Commit(f.t, 50) // a session's first save does not wait for the interval
	f.Tail.WaitEvents(f.t, 250)
	primary = f.awaitAll()
	f.publishWithoutStandbys(primary)
	return p, primary
}

// failoverBeforeCheckpoint undoes rows that were published after the last save, and commits others on the new primary.
func (f *fixture) failoverBeforeCheckpoint() (primary string) {
	f.t.Helper()
	f.Env["OUTBOXD_CHECKPOINT_INTERVAL"] = "1h"
	p, old := f.publishUnreplicatedRows()
	p.Kill() // or it would save when its stream ends
	delete(f.Env, "OUTBOXD_CHECKPOINT_INTERVAL")
	primary = f.failover(old)
	f.awaitWritable()
	f.Commit(f.t, 50)
	return primary
}

func (f *fixture) requireNoSlot(member string) {
	f.t.Helper()
	if !f.holds(member, "SELECT count(*) = 0 FROM pg_replication_slots WHERE slot_type = 'logical'") {
		f.t.Errorf("outboxd has created a slot on %s", member)
	}
}
