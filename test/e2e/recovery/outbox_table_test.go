package recovery

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// These tests run the SQL of docs/events/outbox-table.md.

const (
	outboxTablePage = "events/outbox-table.md"
	purgingBlock    = 0 // the SQL blocks of the section "Cleaning up"
	jobBlock        = 1
)

func TestRecommendedTableRecoversAfterAPurge(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f := newRecommendedTable(t, v)
		grant := e2e.CodeBlocks(t, outboxTablePage, "Cleaning up", "sql")[purgingBlock]
		f.ExecScript(strings.Replace(grant, "TO outboxd", "TO "+f.MarkingUser(), 1))
		f.PasteShell(e2e.CodeBlocks(t, outboxTablePage, "Cleaning up", "sh")[0])
		p := f.StartActive()
		deliverExpiredAndRecent(f)
		f.WaitRows(e2e.RowCounts{"recent": 1})
		p.Stop(t)
		requireRecoveryOfExampleEvents(f)
	})
}

//test:tier nightly=postgres
func TestRecommendedTableRecoversAfterACleanUpJob(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		f := newRecommendedTable(t, v)
		p := f.StartActive()
		deliverExpiredAndRecent(f)
		p.Stop(t)
		f.ExecScript(e2e.CodeBlocks(t, outboxTablePage, "Cleaning up", "sql")[jobBlock])
		f.RequireRows("outbox", e2e.RowCounts{"recent": 1})
		requireRecoveryOfExampleEvents(f)
	})
}

func TestDebeziumsTableIsPublishedButHasNoOrder(t *testing.T) {
	t.Parallel()
	f := e2e.NewRecoveringFixture(t, e2e.On("postgres")).WithTopics()
	replaceOutbox(f, e2e.CodeBlocks(t, outboxTablePage, "Debezium's table", "sql")[0])
	insert := fmt.Sprintf("INSERT INTO outbox SELECT gen_random_uuid(), '%s', '42', 'OrderPaid', '{}'", f.Types[0])
	p := f.StartActive()
	f.Exec(insert)
	f.Tail.WaitRecords(t, 1)
	p.Stop(t)
	if advice, _ := forecast(f); !strings.Contains(advice, "track_commit_timestamp") {
		t.Errorf("check does not advise commit timestamps:\n%s", advice)
	}
	f.Exec(insert)
	f.Exec(insert)
	f.LosePosition()
	requireRecoveryStops(f)
}

// newRecommendedTable returns a fixture with the page's table, whose connector recovers by itself.
func newRecommendedTable(t *testing.T, v e2e.Variant) *e2e.Fixture {
	t.Helper()
	f := e2e.NewRecoveringFixture(t, v).WithTopics()
	tables := e2e.CodeBlocks(t, outboxTablePage, "The recommended table", "sql")
	if v.IsPostgres() {
		replaceOutbox(f, tables[0])
	} else {
		replaceOutbox(f, tables[1])
	}
	f.Exec("CREATE TABLE orders (id int PRIMARY KEY, status text)")
	return f
}

// replaceOutbox creates the outbox as the administrator, so that the connector's user can only read it.
func replaceOutbox(f *e2e.Fixture, create string) {
	f.T.Helper()
	f.Exec("DROP TABLE outbox")
	f.ExecScript(create)
	if f.IsPostgres() {
		f.Exec("GRANT SELECT ON outbox TO cdc")
		f.Exec("CREATE PUBLICATION outbox FOR TABLE outbox WITH (publish = 'insert', publish_via_partition_root = true)")
		f.Env["OUTBOXD_POSTGRES_PUBLICATION"] = "outbox"
	}
}

// deliverExpiredAndRecent delivers an event that is older than the page's five days, and one that is younger.
func deliverExpiredAndRecent(f *e2e.Fixture) {
	f.T.Helper()
	const insert = `INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at)
		VALUES ('%s', '%s', 'OrderPlaced', '{}', now() - INTERVAL '%d' DAY)`
	f.Exec(fmt.Sprintf(insert, f.Types[0], "expired", 8))
	f.Exec(fmt.Sprintf(insert, f.Types[0], "recent", 4))
	f.Tail.WaitRecords(f.T, 2)
}

// requireRecoveryOfExampleEvents loses the log of two events of one aggregate, and requires that they arrive in order.
func requireRecoveryOfExampleEvents(f *e2e.Fixture) {
	f.T.Helper()
	commitExampleEvent(f)
	commitExampleEvent(f)
	f.LosePosition()
	recoverAndStop(f)
	var ids []string
	for _, r := range harness.Records(f.T, f.Topics...) {
		if string(r.Key) == "42" {
			ids = append(ids, string(r.ID()))
		}
	}
	if got := strings.Join(ids, ","); got != "3,4" {
		f.T.Errorf("the aggregate's records have the ids %s, want 3,4", got)
	}
}

// commitExampleEvent runs the page's transaction in one session.
func commitExampleEvent(f *e2e.Fixture) {
	f.T.Helper()
	session, err := f.DB.SQL().Conn(f.T.Context())
	if err != nil {
		f.T.Fatal(err)
	}
	defer func() { _ = session.Close() }()
	script := e2e.CodeBlocks(f.T, outboxTablePage, "Writing an event", "sql")[0]
	script = strings.Replace(script, "'order'", "'"+f.Types[0]+"'", 1)
	for statement := range strings.SplitSeq(strings.TrimSpace(script), ";\n") {
		if _, err := session.ExecContext(f.T.Context(), statement); err != nil {
			f.T.Fatalf("%s: %v", statement, err)
		}
	}
}
