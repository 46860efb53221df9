package recovery

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// drawIDsElsewhere makes the ids come from the sequence elsewhere, from 301. The column's own sequence stays at 1, and
// the connector may read it.
func drawIDsElsewhere(f *e2e.Fixture) {
	f.T.Helper()
	f.Exec(`SELECT nextval('outbox_id_seq');
		CREATE SEQUENCE elsewhere START 301;
		CREATE FUNCTION draw() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN NEW.id := nextval('elsewhere'); RETURN NEW; END$$;
		ALTER TABLE outbox ALTER id DROP DEFAULT;
		GRANT SELECT ON outbox_id_seq TO PUBLIC;
		CREATE TRIGGER draw BEFORE INSERT ON outbox FOR EACH ROW EXECUTE FUNCTION draw()`)
}

// publishWithoutSaving publishes the events that commit writes, and leaves the checkpoint before them.
func publishWithoutSaving(f *e2e.Fixture, commit func()) {
	f.T.Helper()
	f.Run(0, "checkpoint", "copy", "--to", "file:later", "--yes")
	p := f.StartActive("OUTBOXD_CHECKPOINT=file:later")
	commit()
	f.Finish(p, "after the checkpoint", 0)
}

// The connector has died just before a failover that loses nothing. The application draws its own ids, so the counter
// of the column was never used.
//
//test:tier nightly=mysql,mariadb
func TestUnusedCounterDoesNotHoldAfterCleanFailover(t *testing.T) {
	e2e.EachExclusive(t, e2e.PlainDatabases, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewRecoveringFixture(t, v).WithTopics()
		id := 300
		commit := func(n int) {
			for range n {
				id++
				insert := f.PurgeInsert("outbox", "a", 1, e2e.PurgeOld, 0)
				f.Exec(strings.NewReplacer("(aggregate_type", "(id, aggregate_type", "VALUES (", fmt.Sprintf("VALUES (%d, ", id), "'"+e2e.PurgeOld+"'", "DEFAULT").Replace(insert))
			}
		}
		var failOver func()
		switch primary := f.DB.(type) {
		case *harness.Postgres:
			failOver = func() {
				standby := primary.Standby(t)
				primary.WaitForStandby(t, standby)
				standby.Promote(t)
				f.DB = standby
			}
		case *harness.MySQL:
			replica := primary.Standby(t)
			failOver = func() {
				primary.WaitForStandby(t, replica)
				replica.Promote(t)
				f.DB = replica
			}
		}
		switch v.Service {
		case "postgres":
			f.Exec("SELECT nextval('outbox_id_seq'); GRANT SELECT ON outbox_id_seq TO cdc")
		case "mariadb":
			f.Exec("CREATE SEQUENCE unused")
			f.Exec("ALTER TABLE outbox MODIFY id BIGINT NOT NULL DEFAULT NEXTVAL(unused)")
		}
		p := f.StartActive()
		commit(keptEvents)
		f.Finish(p, "before the checkpoint", 0)
		publishWithoutSaving(f, func() { commit(27) })
		failOver()

		p = f.StartActive("OUTBOXD_SOURCE_URL=" + f.DB.URL("cdc"))
		commit(1)
		f.Finish(p, "after the failover", 27)
		if n := e2e.CountWarnings(p, " ids"); n > 0 {
			t.Errorf("%d warnings about ids, want none:\n%s", n, p.Log())
		}
	})
}

// The failover has undone events, and so has rewound the sequence that the application does use.
func TestUnusedCounterDoesNotHideRewoundOne(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("postgres")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewRecoveringFixture(t, v).WithTopics()
		drawIDsElsewhere(f)
		undoPublishedEvents(f, failover{unsaved: true})
		p := f.Start()
		e2e.RequireExit(t, p, 3, "position_lost", "automatic recovery has stopped", "published ids up to 360")
		f.Exec("SELECT setval('elsewhere', " + strings.TrimPrefix(e2e.PrintedFix(t, p, `above \d+`), "above ") + ")")
		f.Paste(f.CommandsOf(p)...)
		requireNewIDs(f)
	})
}
