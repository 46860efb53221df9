package accounting

import (
	"net/http"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

const makeHypertable = "SELECT create_hypertable('outbox', by_range('id', 1000), migrate_data => true)"

func newTimescaleFixture(t *testing.T) *e2e.Fixture {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres-timescale")).WithTopics().WithShortTimers()
	f.EnableCommands()
	f.Exec("CREATE EXTENSION timescaledb")
	return f
}

//test:tier nightly
func TestHypertableIsRefused(t *testing.T) {
	f := newTimescaleFixture(t)
	f.Exec(makeHypertable)
	e2e.RequireExit(t, f.RunProcess(2, "setup"), 2, "table_unusable", "TimescaleDB hypertable")
	e2e.RequireExit(t, f.Start(), 2, "table_unusable", "TimescaleDB hypertable")

	runPrintedTransaction(f, f.RequireFix(f.Run(2, "check"), "pg.tables"))
	f.Exec("ALTER TABLE outbox OWNER TO cdc")
	f.DeliverAndStop(3)
}

// TimescaleDB 2.19 refuses to convert a table that a publication lists, but not one in a publication of all tables.
//
//test:tier nightly
func TestTableThatBecomesAHypertableStopsIt(t *testing.T) {
	f := newTimescaleFixture(t)
	f.Exec("CREATE PUBLICATION everything FOR ALL TABLES WITH (publish = 'insert', publish_via_partition_root = true)")
	f.Set("OUTBOXD_POSTGRES_PUBLICATION=everything")
	p := f.StartActive()
	f.CommitOld("a", 2)
	f.Tail.WaitEvents(t, 2)
	f.Exec(makeHypertable)
	f.CommitOld("a", 3)
	harness.Eventually(t, "it names the cause", func() bool { return strings.Contains(p.Log(), "TimescaleDB hypertable") })
	p.WaitCode(t, "/readyz", http.StatusServiceUnavailable)
	p.Stop(t)
	f.RequireVerdict(1, "Not verified: ", "verify", "--wait=1s")
	f.Run(2, "purge", "--older-than", "1d", "--yes")

	runPrintedTransaction(f, f.Run(2, "check"))
	f.Exec("ALTER TABLE outbox OWNER TO cdc")
	f.RecoverJSON(0, map[string]int{"fromTable": 3})
	f.RequireAllPublished(5)
}
