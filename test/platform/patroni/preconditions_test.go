package patroni

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// Without a copy, the new primary has no slot, or an empty one once it is listed in the Patroni configuration.
func TestStopsWithoutSynchronizedSlot(t *testing.T) {
	t.Parallel()
	f := newFixture(t, harness.NewExactlyOnce)
	f.prepare()
	p := f.startActive()
	stopLoad := f.startLoad()
	f.awaitPublishing(p, "the start")
	primary := f.await("sync_standby")
	f.switchover(primary)
	f.requireStop(p, "position_lost", "promoted")

	f.configure(f.recipe.slots)
	f.awaitQuery(primary, "Patroni has created the slot", "SELECT count(*) = 1 FROM pg_replication_slots WHERE slot_name = $1", f.slot)
	f.requireStop(f.start(), "position_lost", "recreated")

	f.recover()
	p = f.startActive()
	f.awaitPublishing(p, "the recovery")
	stopLoad()
	f.Finish(t, p, "switchover without the slot", 0)
}

// Without either precondition, outboxd publishes commits that the failover undoes.
func TestStopsWhenNewPrimaryLacksPublishedRows(t *testing.T) {
	t.Parallel()
	t.Run("asynchronous replication", func(t *testing.T) {
		t.Parallel()
		f := newFixture(t, harness.NewExactlyOnce)
		f.prepare()
		f.makeAsynchronous()
		f.divergeAndRecover(t, "replica")
	})
	t.Run("not waiting for the standby", func(t *testing.T) {
		t.Parallel()
		f := newFixture(t, harness.NewExactlyOnce)
		f.prepare()
		delete(f.Env, "OUTBOXD_POSTGRES_WAIT_FOR_STANDBY")
		f.divergeAndRecover(t, "sync_standby")
	})
}

// divergeAndRecover fails over to a member with the given role, after publishing rows that it lacks.
func (f *fixture) divergeAndRecover(t *testing.T, candidate string) {
	p := f.startActive()
	f.configure(f.recipe.slots)
	for _, member := range f.members {
		f.awaitQuery(member, "the slot exists", "SELECT count(*) = 1 FROM pg_replication_slots WHERE slot_name = $1", f.slot)
	}
	f.Commit(t, 200)
	old := f.awaitAll()
	f.await(candidate)
	f.publishWithoutStandbys(old)
	f.failover(old)
	f.requireStop(p, "diverged", "the database is behind what was published")

	f.awaitWritable()
	f.Commit(t, 50)
	f.recover("--accept-gap", "the failover undid published rows")
	f.finishWithUndoneEvents(f.startActive())
}

// Patroni drops a slot that its configuration does not list. If the slot is listed too early, Patroni creates an unusable one.
func TestStopsWhenPatroniDropsOrCreatesTheSlot(t *testing.T) {
	t.Parallel()
	f := newFixture(t, harness.NewOutbox)
	primary := f.awaitAll()
	const slots = "SELECT count(*) = $2 FROM pg_replication_slots WHERE slot_name = $1 AND confirmed_flush_lsn IS NOT NULL"
	f.configure(f.recipe.slots)
	f.awaitQuery(primary, "Patroni has created the slot", slots, f.slot, 1)
	f.Commit(t, 50)
	f.requireStop(f.start(), "publication_lost")
	f.recover("--since", "2000-01-01T00:00:00Z")
	p := f.startActive()
	f.Commit(t, 50)
	f.Finish(t, p, "slot created by Patroni", 0)

	f.configure("slots: null")
	f.awaitQuery(primary, "Patroni has dropped the slot", slots, f.slot, 0)
	f.Commit(t, 50)
	f.requireStop(f.start(), "position_lost", "ignore_slots")
	f.prepare()
	f.recover()
	f.Finish(t, f.startActive(), "slot dropped by Patroni", 0)
}
