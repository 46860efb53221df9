package recovery

import (
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Postgres logs a sequence 32 values ahead, so a copy of the server repeats ids only after more than that.
const keptEvents, undoneEvents = 3, 57

// commitEvents uses no other table, which a copy of the server might lack.
func commitEvents(f *e2e.Fixture, n int) {
	f.T.Helper()
	for range n {
		f.CommitEvent("a", 1)
	}
}

// hideSequence leaves the connector's user no privilege on the sequence.
func hideSequence(f *e2e.Fixture) {
	f.T.Helper()
	f.Exec("ALTER TABLE outbox OWNER TO postgres; GRANT SELECT, DELETE ON outbox TO cdc")
}

// A failover describes the copy of the server that a connector is moved to.
type failover struct {
	unsaved  bool // the checkpoint is from before the last events
	withSlot bool // on Postgres, the copy has the slot
}

// undoPublishedEvents publishes some events, and moves the connector to a copy of the server that has only the first
// ones, as a restore or a failover does.
func undoPublishedEvents(f *e2e.Fixture, how failover) {
	t := f.T
	t.Helper()
	publishKept := func() {
		p := f.StartActive()
		commitEvents(f, keptEvents)
		f.Finish(p, "before the copy", 0)
	}
	var copied harness.Database
	switch primary := f.DB.(type) {
	case *harness.Postgres:
		standby := primary.Standby(t) // first, so that it has the WAL that the slot needs
		publishKept()
		hideSequence(f)
		primary.WaitForStandby(t, standby)
		if how.withSlot {
			primary.CopySlot(t, standby, f.QueryString("SELECT slot_name FROM pg_replication_slots WHERE database = current_database()"))
		}
		standby.Promote(t)
		copied = standby
	case *harness.MySQL:
		replica := primary.Standby(t)
		publishKept()
		primary.WaitForStandby(t, replica)
		replica.Promote(t)
		copied = replica
	}

	store := f.Env["OUTBOXD_CHECKPOINT"]
	if how.unsaved {
		f.Run(0, "checkpoint", "copy", "--to", "file:later", "--yes")
		f.Set("OUTBOXD_CHECKPOINT=file:later")
	}
	p := f.StartActive()
	commitEvents(f, undoneEvents)
	f.Finish(p, "after the copy", 0)
	f.DB = copied
	f.Set("OUTBOXD_SOURCE_URL="+copied.URL("cdc"), "OUTBOXD_CHECKPOINT="+store)
}

// requireNewIDs commits two more events, and requires that no two records have the same id.
func requireNewIDs(f *e2e.Fixture, settings ...string) {
	f.T.Helper()
	commitEvents(f, 2)
	p := f.StartActive(settings...)
	f.Tail.WaitRecords(f.T, keptEvents+undoneEvents+2)
	p.Stop(f.T)
	seen := map[string]bool{}
	for _, r := range harness.Records(f.T, f.Topics...) {
		if seen[e2e.EventID(r)] {
			f.T.Errorf("two events have the id %s", e2e.EventID(r))
		}
		seen[e2e.EventID(r)] = true
	}
}

//test:tier nightly=mariadb
func TestRecoveryAfterRestoreDoesNotReuseIDs(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql"), e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		undoPublishedEvents(f, failover{})
		recoverArgs := []string{"recover"}
		if v.Service == "mariadb" {
			recoverArgs = append(recoverArgs, "--new-server")
		}
		refused := f.RunProcess(2, append(recoverArgs, "--yes")...)
		e2e.PrintedFix(t, refused, "run this once") // a second ALTER TABLE can lower the counter
		steps := f.CommandsOf(refused)
		if strings.HasPrefix(steps[0], "outboxd") {
			t.Errorf("the first step is %s, want a statement", steps[0])
		}
		if !f.IsPostgres() { // no flag accepts a counter that is seen to be behind
			f.Run(2, append(recoverArgs, "--yes", "--accept-gap", "restored")...)
			f.Paste(steps...)
			requireNewIDs(f)
			return
		}

		// This sequence is hidden, so an operator who has decided already only gets the statement. If nobody runs it, the
		// stream stops.
		e2e.RequireText(t, f.Run(0, "recover", "--yes", "--accept-gap", "restored"), steps[0], true)
		commitEvents(f, 1)
		p := f.Start()
		e2e.RequireExit(t, p, 4, "event_refused", "ids up to 60 were already published")
		f.FollowRecovery(f.CommandsOf(p)[0])
		requireNewIDs(f)
	})
}

// The checkpoint is valid on the promoted server, so only Kafka shows the undone events.
func TestAutoRecoveryStopsBeforeIDsAreReused(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("postgres")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewRecoveringFixture(t, v).WithTopics()
		undoPublishedEvents(f, failover{unsaved: true})
		p := f.Start()
		e2e.RequireExit(t, p, 3, "position_lost", "automatic recovery has stopped", "published ids up to 60")
		f.Paste(f.CommandsOf(p)[0])
		requireNewIDs(f) // the new rows show that the sequence has moved, so the recovery needs no operator
	})
}

// The application draws its ids from a sequence that no column refers to.
//
//test:tier nightly=hibernate_sequence
func TestAutoRecoveryStopsBeforeIDsOfUnownedSequenceAreReused(t *testing.T) {
	t.Parallel()
	for _, sequence := range []string{"outbox_id_seq", "hibernate_sequence"} {
		t.Run(sequence, func(t *testing.T) {
			t.Parallel()
			f := e2e.NewRecoveringFixture(t, e2e.On("postgres")).WithTopics()
			f.Exec(`ALTER TABLE outbox ALTER id DROP IDENTITY IF EXISTS, ALTER id DROP DEFAULT;
				DROP SEQUENCE IF EXISTS outbox_id_seq;
				CREATE SEQUENCE ` + sequence + `;
				CREATE FUNCTION draw() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN NEW.id := nextval('` + sequence + `'); RETURN NEW; END$$;
				CREATE TRIGGER draw BEFORE INSERT ON outbox FOR EACH ROW EXECUTE FUNCTION draw()`)
			undoPublishedEvents(f, failover{unsaved: true})
			p := f.Start()
			e2e.RequireExit(t, p, 3, "position_lost", "automatic recovery has stopped", "published ids up to 60")
			if sequence == "hibernate_sequence" { // only the operator knows where the ids come from
				f.Exec("SELECT setval('hibernate_sequence', " + strings.TrimPrefix(e2e.PrintedFix(t, p, `above \d+`), "above ") + ")")
			}
			f.Paste(f.CommandsOf(p)...)
			requireNewIDs(f)
		})
	}
}

// The database and the connector have died together, and the checkpoint is valid on the promoted server.
func TestStartOnPromotedServerStopsBeforeIDsAreReused(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		undoPublishedEvents(f, failover{unsaved: true, withSlot: true})
		p := f.Start()
		e2e.RequireExit(t, p, 3, "diverged", "published ids up to 60")
		e2e.RequireText(t, f.Run(2, "check"), "gone back", true)
		steps := f.CommandsOf(p)
		f.Paste(steps[0])
		if f.IsPostgres() { // the user cannot see that the sequence was raised
			f.Paste(f.CommandsOf(f.RunProcess(2, "recover", "--yes"))...)
		} else {
			f.Paste(steps[1:]...)
		}
		f.StartActive().Stop(t)
		requireNewIDs(f)
	})
}

// The application is back before the connector, and its counter has passed the published ids again.
//
//test:tier nightly
func TestStartOnPromotedServerStopsAtReusedIDs(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("mysql"), e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		undoPublishedEvents(f, failover{unsaved: true})
		f.Exec("DO SLEEP(1)") // MariaDB's commit times are whole seconds
		for range undoneEvents + 1 {
			f.CommitEvent("b", 1)
		}
		p := f.Start()
		e2e.RequireExit(t, p, 3, "diverged", "57 new rows")
		f.RequireRecords(keptEvents + undoneEvents)
		f.FollowRecovery(f.CommandsOf(p)[0])
		f.StartActive().Stop(t)
		f.RequireRecords(keptEvents + 2*undoneEvents + 1)
		f.RequireConsumed()
	})
}

// The promoted server has every event. Those after the checkpoint have been updated or deleted, and the topic has
// another producer's records.
//
//test:tier nightly=mariadb
func TestStartAfterCleanPromotionContinues(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("mysql"), e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		primary := f.DB.(*harness.MySQL)
		replica := primary.Standby(t)
		p := f.StartActive()
		commitEvents(f, keptEvents)
		f.Finish(p, "before the checkpoint", 0)
		produceForeign(f, 5000, 5001)
		f.Run(0, "checkpoint", "copy", "--to", "file:later", "--yes")
		p = f.StartActive("OUTBOXD_CHECKPOINT=file:later")
		commitEvents(f, 4)
		f.Tail.WaitRecords(t, keptEvents+2+4)
		p.Stop(t)
		f.Exec("UPDATE outbox SET payload = '{}' WHERE id = 4")
		f.Exec("DELETE FROM outbox WHERE id > 4")
		primary.WaitForStandby(t, replica)
		replica.Promote(t)
		f.DB = replica
		f.Exec("ALTER USER cdc WITH MAX_USER_CONNECTIONS 4") // enough for an instance

		p = f.StartActive("OUTBOXD_SOURCE_URL=" + replica.URL("cdc"))
		f.CommitEvent("after", 1)
		f.WaitKey("after")
		p.Stop(t)
		if n := e2e.CountWarnings(p, " ids"); n > 0 {
			t.Errorf("%d warnings about ids, want none:\n%s", n, p.Log())
		}
	})
}

// produceForeign writes records with the given ids to the connector's topic, as another producer would.
func produceForeign(f *e2e.Fixture, ids ...int) {
	f.T.Helper()
	for _, id := range ids {
		header := checker.Header{Name: "id", Value: []byte(strconv.Itoa(id))}
		harness.ProduceCopy(f.T, checker.Record{Topic: f.Topics[0], Key: []byte("another"), Value: []byte("{}"), Headers: []checker.Header{header}})
	}
}

// The failover has lost nothing, and the records without a row are another producer's.
func TestAutoRecoveryAfterFailoverIgnoresAnotherProducersIDs(t *testing.T) {
	e2e.EachExclusive(t, e2e.PostgresOnly, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewRecoveringFixture(t, v).WithTopics()
		produceForeign(f, 50)
		p := f.StartActive()
		commitEvents(f, keptEvents)
		f.Tail.WaitRecords(t, 1+keptEvents)
		p.Stop(t)
		produceForeign(f, 51, 5000)

		primary := f.DB.(*harness.Postgres)
		standby := primary.Standby(t)
		primary.WaitForStandby(t, standby)
		standby.Promote(t)
		f.DB = standby
		f.Set("OUTBOXD_SOURCE_URL=" + standby.URL("cdc"))
		commitEvents(f, 1)
		f.StartActive()
		f.Tail.WaitRecords(t, keptEvents+4)
	})
}

// The dump is loaded on a host that has lost the checkpoint too.
func TestRecoveryRaisesMariaDBSequence(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mariadb")).WithTopics()
	f.Exec("CREATE SEQUENCE `event ids` NOCACHE")
	f.Exec("ALTER TABLE outbox MODIFY id BIGINT NOT NULL DEFAULT NEXTVAL(`event ids`)")
	p := f.StartActive()
	commitEvents(f, keptEvents+undoneEvents)
	f.Finish(p, "before the restore", 0)
	f.Exec("DELETE FROM outbox WHERE id > 3")
	f.Exec("ALTER SEQUENCE `event ids` RESTART WITH 4")
	f.RunWhenLeaseFree("checkpoint", "delete", "--yes")

	f.Paste(f.CommandsOf(f.RunProcess(2, "recover", "--yes"))...)
	requireNewIDs(f)
}

// The table lacks the highest published id and the sequence is hidden, but the database has not gone back.
func TestPurgedTableNeedsNoNewCounter(t *testing.T) {
	t.Parallel()
	f := e2e.NewRecoveringFixture(t, e2e.On("postgres")).WithTopics()
	f.DeliverAndStop(5)
	hideSequence(f)
	f.Run(0, "purge", "--older-than", "0s", "--yes")
	f.LosePosition()
	e2e.RequireText(t, f.Run(0, "recover", "--dry-run"), "setval", false)
	recoverAndStop(f)
}
