package recovery

import (
	"slices"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// The fixtures have their own prefix, because a recovery of an empty table searches every topic that it could publish
// to, and other tests delete theirs.

const unreadEvents = "has unread events whose rows are gone (10)"

// commitAndDelete commits n events as an application that deletes its rows does, and returns them.
func commitAndDelete(f *e2e.Fixture, n int) []checker.Event {
	f.T.Helper()
	f.Commit(n)
	events := f.CommittedEvents()
	f.Exec("DELETE FROM outbox")
	return events
}

// deliverAndDelete lets the connector publish n events whose rows are deleted, stops it, and returns them.
func deliverAndDelete(f *e2e.Fixture, n int) []checker.Event {
	f.T.Helper()
	p := f.StartActive()
	events := commitAndDelete(f, n)
	f.Tail.WaitEvents(f.T, n)
	p.Stop(f.T)
	return events
}

// requireContinues requires that the connector publishes new events, and that Kafka then has those and the earlier ones,
// once and in order.
func requireContinues(f *e2e.Fixture, earlier []checker.Event) {
	f.T.Helper()
	all := slices.Concat(earlier, e2e.Without(f.CommittedEvents(), earlier))
	p := f.StartActive()
	f.Commit(5)
	all = append(all, e2e.Without(f.CommittedEvents(), all)...)
	f.Tail.WaitEvents(f.T, len(all))
	p.Stop(f.T)
	f.RequireDelivered("after the recovery", all, 0)
}

func slotName(f *e2e.Fixture) string {
	f.T.Helper()
	return f.QueryString("SELECT slot_name FROM pg_replication_slots WHERE database = current_database()")
}

// upgradePostgres runs pg_upgrade, which refuses a slot that has any commit after its position, even one without events.
func upgradePostgres(f *e2e.Fixture) {
	f.T.Helper()
	f.CallOnSlots("pg_replication_slot_advance(slot_name, pg_current_wal_lsn())")
	harness.Ctl(f.T, "upgrade", f.Service)
}

func newUpgradeFixture(t *testing.T) *e2e.Fixture {
	t.Helper()
	harness.Disposable(t, "postgres17")
	return e2e.NewFixture(t, e2e.On("postgres17")).WithOwnPrefix()
}

//test:tier nightly
func TestUpgradedSlotIsReadOn(t *testing.T) {
	t.Parallel()
	f := newUpgradeFixture(t)
	events := deliverAndDelete(f, 20)
	upgradePostgres(f)
	events = append(events, commitAndDelete(f, 10)...)

	p := f.Start()
	e2e.RequireExit(t, p, 3, "foreign", "--new-server")
	f.RecoverAsAdvised(p)
	requireContinues(f, events)
}

// The application keeps its rows, so the manual's command needs no other flag, whether or not the slot has events.
//
//test:tier nightly
func TestUpgradeWithKeptRowsNeedsNoDecision(t *testing.T) {
	t.Parallel()
	for name, unread := range map[string]int{"drained": 0, "written to": 10} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newUpgradeFixture(t)
			f.DeliverAndStop(20)
			upgradePostgres(f)
			if unread > 0 {
				f.Commit(unread)
			}
			expect.Equal(t, "published events", f.RecoverJSON(0, nil, "--new-server").Published, unread)
			requireContinues(f, nil)
		})
	}
}

// The slot has 10 events whose rows are gone, and a recovery cannot continue in it as it is.
//
//test:tier nightly=dropped,unrelated
func TestRecoverAsksBeforeDroppingUnreadEvents(t *testing.T) {
	t.Parallel()
	t.Run("repair", func(t *testing.T) {
		t.Parallel()
		f := e2e.NewFixture(t, e2e.On("postgres")).WithOwnPrefix()
		events := append(deliverAndDelete(f, 20), commitAndDelete(f, 10)...)
		f.Exec("ALTER PUBLICATION " + slotName(f) + " DROP TABLE outbox")

		f.RequireRecoverRefuses(2, "decision_needed", unreadEvents)
		f.FollowRecovery("outboxd recover")
		requireContinues(f, events)
	})

	// The application keeps its rows, and nothing else shows that these few are gone.
	t.Run("dropped", func(t *testing.T) {
		t.Parallel()
		f := e2e.NewFixture(t, e2e.On("postgres")).WithOwnPrefix()
		f.DeliverAndStop(20)
		last := f.QueryString("SELECT max(id)::text FROM outbox")
		f.Commit(10)
		f.Exec("DROP PUBLICATION " + slotName(f))
		f.Exec("CREATE TABLE backup AS SELECT * FROM outbox WHERE id > " + last)
		f.Exec("DELETE FROM outbox WHERE id > " + last)

		f.RequireRecoverRefuses(2, "decision_needed", unreadEvents, "insert their rows again")
		e2e.RequireExit(t, f.RunProcess(2, "recover", "--since", "1d", "--yes"), 2, "decision_needed", unreadEvents)
		f.Exec("INSERT INTO outbox SELECT * FROM backup")
		f.RecoverJSON(0, map[string]int{"fromTable": 10})
		requireContinues(f, nil)
	})

	// An operator has created the slot on the new server before the writers resumed there.
	t.Run("unrelated", func(t *testing.T) {
		t.Parallel()
		f := e2e.NewFixture(t, e2e.On("postgres")).WithOwnPrefix().WithName()
		events := deliverAndDelete(f, 20)
		slot, sequences := slotName(f), f.QueryString("SELECT json_agg(a)::text FROM aggregates a")
		harness.Exclusive(t, "postgres-timestamps")
		f.DB = harness.NewDatabase(t, "postgres-timestamps")
		f.DB.CreateOutbox(t, f.Shape)
		f.Exec("CREATE TABLE aggregates (id INT PRIMARY KEY, seq BIGINT NOT NULL)")
		f.Exec("INSERT INTO aggregates SELECT * FROM json_populate_recordset(NULL::aggregates, $1)", sequences)
		f.Exec("SELECT setval('outbox_id_seq', 1000)")
		f.Exec("CREATE PUBLICATION " + slot + " FOR TABLE outbox")
		f.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", slot)
		f.Set("OUTBOXD_SOURCE_URL=" + f.DB.URL("cdc"))
		events = append(events, commitAndDelete(f, 10)...)

		e2e.RequireExit(t, f.RunProcess(2, "recover", "--new-server", "--yes"), 2, "decision_needed", unreadEvents)
		f.FollowRecovery("outboxd recover --new-server")
		requireContinues(f, events)
	})
}
