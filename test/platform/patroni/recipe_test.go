package patroni

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// One process publishes through every kind of change of the primary. Each of the four may resend what was not checkpointed.
func TestRecipeLosesNothing(t *testing.T) {
	t.Parallel()
	f := newFixture(t, harness.NewOutbox)
	f.Env["OUTBOXD_CHECKPOINT_MAX_EVENTS"], f.Env["OUTBOXD_BUFFER_EVENTS"] = "100", "400"
	f.prepare()
	p := f.startActive()
	stopLoad := f.startLoad()
	f.copySlot()
	f.awaitPublishing(p, "the setup")

	f.act("restart", "--role", "primary")
	f.awaitPublishing(p, "a restart")

	f.awaitAll()
	f.switchover(f.await("sync_standby"))
	f.awaitPublishing(p, "a switchover")

	old := f.awaitAll()
	f.failoverWithUnreplicatedRows(p, old)

	// The old primary is rewound, which removes its slot, and receives a copy.
	harness.Ctl(t, "start", old)
	f.awaitCopy(old)
	f.switchBack(old)
	f.awaitPublishing(p, "switching back")

	stopLoad()
	f.Finish(t, p, "restart, switchover, failover and switch back", 4*(100+400+2*load.MaxTransaction))
}

// The slot and its copies keep the rows that are committed on either primary while outboxd is down.
func TestSwitchoverWhileStopped(t *testing.T) {
	t.Parallel()
	f := newFixture(t, harness.NewExactlyOnce)
	f.prepare()
	p := f.startActive()
	stopLoad := f.startLoad()
	f.copySlot()
	f.awaitPublishing(p, "the setup")
	p.Kill()
	f.switchover(f.await("sync_standby"))
	f.awaitWritable()
	f.Commit(t, 50)
	p = f.startActive()
	f.awaitPublishing(p, "the switchover")
	stopLoad()
	f.Finish(t, p, "switchover while stopped", 0)
}

// Applying the fixes that check prints, until it prints none, sets up what the recipe does.
func TestCheckLeadsToTheRecipe(t *testing.T) {
	t.Parallel()
	f := newFixture(t, harness.NewOutbox)
	f.startActive()
	f.startLoad()
	apply := func(want string) {
		t.Helper()
		var fix string
		harness.Eventually(t, "check advises "+want, func() bool {
			for _, fix = range f.advice() {
				if strings.Contains(fix, want) {
					return true
				}
			}
			return false
		})
		if _, yaml, ok := strings.Cut(fix, "edit-config: `"); ok {
			f.configure(strings.TrimSuffix(yaml, "`."))
		} else if setting, ok := strings.CutPrefix(fix, "Set "); ok {
			name, value, _ := strings.Cut(strings.TrimSuffix(setting, "."), "=")
			f.Env[name] = value
		} else {
			f.db.Exec(t, fix)
		}
	}
	for _, want := range []string{"ignore_slots:", "synchronous_mode: true", "OUTBOXD_POSTGRES_WAIT_FOR_STANDBY", "GRANT pg_read_all_stats", "`slots: {"} {
		apply(want)
	}
	harness.Eventually(t, "check has no more advice", func() bool { return len(f.advice()) == 0 })
}

// The page's steps for removing the connector leave no slot that would retain WAL on any member.
func TestRemovalLeavesNoSlot(t *testing.T) {
	t.Parallel()
	f := newFixture(t, harness.NewOutbox)
	f.prepare()
	p := f.startActive()
	f.configure(f.recipe.slots)
	const slots = "SELECT count(*) = $2 FROM pg_replication_slots WHERE slot_name = $1"
	for _, member := range f.members {
		f.awaitQuery(member, "the slot exists", slots, f.slot, 1)
	}
	primary := f.awaitAll()
	p.Stop(t)

	teardown := f.start("teardown", "--yes")
	if teardown.Wait(t) != 0 || !strings.Contains(teardown.Log(), "both slots and ignore_slots") {
		t.Fatalf("teardown failed or did not warn:\n%s", teardown.Log())
	}
	f.awaitQuery(primary, "Patroni has recreated the slot", slots, f.slot, 1)
	f.configure("{slots: null, ignore_slots: null}")
	for _, member := range f.members {
		f.awaitQuery(member, "the slot is gone", slots, f.slot, 0)
	}
}

// Without a standby, strict mode makes outboxd the synchronous standby. It must not acknowledge a commit.
func TestStrictModeWithoutStandbys(t *testing.T) {
	t.Parallel()
	f := newFixture(t, harness.NewOutbox)
	f.prepare()
	f.configure("synchronous_mode_strict: true")
	p := f.startActive()
	primary := f.awaitAll()
	standbys := slices.DeleteFunc(slices.Clone(f.members), func(member string) bool { return member == primary })
	for _, member := range standbys {
		harness.Ctl(t, "stop", member)
	}
	f.awaitQuery(primary, "outboxd is the synchronous standby", "SELECT sync_state = 'sync' FROM pg_stat_replication WHERE application_name LIKE 'outboxd/%'")
	p.WaitLog(t, "synchronous_standby_names matches outboxd", 0)

	committed := make(chan error, 1)
	go func() {
		_, err := f.db.SQL().ExecContext(t.Context(), `INSERT INTO outbox (id, aggregate_type, aggregate_id, event_type, payload) VALUES (-1, $1, 'a', 'created', '{"seq": 1}')`, f.Type())
		committed <- err
	}()
	harness.Eventually(t, "the wait has outlasted wal_sender_timeout", func() bool {
		lag, _ := p.Metric("outboxd_lag_seconds")
		return lag > 12
	})
	if status := p.Status(); !strings.Contains(fmt.Sprint(status["headline"]), "the synchronous standbys") {
		t.Errorf("status: %v", status)
	}
	if _, events := f.Tail.Counts(); events > 0 || len(committed) > 0 {
		t.Fatalf("without a standby, %d events were published and %d commits returned", events, len(committed))
	}

	harness.Ctl(t, "start", standbys[0])
	f.Tail.WaitEvents(t, 1)
	if err := <-committed; err != nil {
		t.Fatal(err)
	}
	if strings.Contains(p.Log(), "the stream ended") {
		t.Errorf("the wait ended the session:\n%s", p.Log())
	}
	f.Finish(t, p, "strict mode", 0)
}
