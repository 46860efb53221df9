package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// The tests in this file run the SQL of docs/events/outbox-table.md.

const (
	outboxTablePage = "events/outbox-table.md"
	purgingBlock    = 0 // the SQL blocks of the section "Cleaning up"
	jobBlock        = 1
)

func TestRecommendedTableRecoversAfterAPurge(t *testing.T) {
	eachExclusive(t, []variant{on("postgres"), on("mysql")}, func(t *testing.T, v variant) {
		f := newRecommendedTable(t, v)
		grant := codeBlocks(t, outboxTablePage, "Cleaning up", "sql")[purgingBlock]
		f.execScript(strings.Replace(grant, "TO outboxd", "TO "+f.markingUser(), 1))
		f.pasteShell(codeBlocks(t, outboxTablePage, "Cleaning up", "sh")[0])
		p := f.startActive()
		f.deliverExpiredAndRecent()
		f.waitRows(rowCounts{"recent": 1})
		p.Stop(t)
		f.requireRecoveryOfExampleEvents()
	})
}

func TestRecommendedTableRecoversAfterACleanUpJob(t *testing.T) {
	eachExclusive(t, []variant{on("postgres"), on("mariadb")}, func(t *testing.T, v variant) {
		f := newRecommendedTable(t, v)
		p := f.startActive()
		f.deliverExpiredAndRecent()
		p.Stop(t)
		f.execScript(codeBlocks(t, outboxTablePage, "Cleaning up", "sql")[jobBlock])
		f.requireRows("outbox", rowCounts{"recent": 1})
		f.requireRecoveryOfExampleEvents()
	})
}

func TestDebeziumsTableIsPublishedButHasNoOrder(t *testing.T) {
	t.Parallel()
	f := newRecoveringFixture(t, on("postgres")).withTopics()
	f.replaceOutbox(codeBlocks(t, outboxTablePage, "Debezium's table", "sql")[0])
	insert := fmt.Sprintf("INSERT INTO outbox SELECT gen_random_uuid(), '%s', '42', 'OrderPaid', '{}'", f.types[0])
	p := f.startActive()
	f.exec(insert)
	f.tail.WaitRecords(t, 1)
	p.Stop(t)
	if advice, _ := f.forecast(); !strings.Contains(advice, "track_commit_timestamp") {
		t.Errorf("check does not advise commit timestamps:\n%s", advice)
	}
	f.exec(insert)
	f.exec(insert)
	f.losePosition()
	f.requireRecoveryStops()
}

// newRecommendedTable returns a fixture with the page's table, whose connector recovers by itself.
func newRecommendedTable(t *testing.T, v variant) *fixture {
	t.Helper()
	f := newRecoveringFixture(t, v).withTopics()
	tables := codeBlocks(t, outboxTablePage, "The recommended table", "sql")
	if v.isPostgres() {
		f.replaceOutbox(tables[0])
	} else {
		f.replaceOutbox(tables[1])
	}
	f.exec("CREATE TABLE orders (id int PRIMARY KEY, status text)")
	return f
}

// replaceOutbox creates the outbox as the administrator, so that the connector's user can only read it.
func (f *fixture) replaceOutbox(create string) {
	f.t.Helper()
	f.exec("DROP TABLE outbox")
	f.execScript(create)
	if f.isPostgres() {
		f.exec("GRANT SELECT ON outbox TO cdc")
		f.exec("CREATE PUBLICATION outbox FOR TABLE outbox WITH (publish = 'insert', publish_via_partition_root = true)")
		f.env["OUTBOXD_POSTGRES_PUBLICATION"] = "outbox"
	}
}

// deliverExpiredAndRecent delivers an event that is older than the page's seven days, and one that is younger.
func (f *fixture) deliverExpiredAndRecent() {
	f.t.Helper()
	const insert = `INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at)
		VALUES ('%s', '%s', 'OrderPlaced', '{}', now() - INTERVAL '%d' DAY)`
	f.exec(fmt.Sprintf(insert, f.types[0], "expired", 8))
	f.exec(fmt.Sprintf(insert, f.types[0], "recent", 6))
	f.tail.WaitRecords(f.t, 2)
}

// requireRecoveryOfExampleEvents loses the log of two events of one aggregate, and requires that they arrive in order.
func (f *fixture) requireRecoveryOfExampleEvents() {
	f.t.Helper()
	f.commitExampleEvent()
	f.commitExampleEvent()
	f.losePosition()
	f.recoverAndStop()
	var ids []string
	for _, r := range harness.Records(f.t, f.topics...) {
		if string(r.Key) == "42" {
			ids = append(ids, string(r.ID()))
		}
	}
	if got := strings.Join(ids, ","); got != "3,4" {
		f.t.Errorf("the aggregate's records have the ids %s, want 3,4", got)
	}
}

// commitExampleEvent runs the page's transaction in one session.
func (f *fixture) commitExampleEvent() {
	f.t.Helper()
	session, err := f.db.SQL().Conn(f.t.Context())
	if err != nil {
		f.t.Fatal(err)
	}
	defer func() { _ = session.Close() }()
	script := codeBlocks(f.t, outboxTablePage, "Writing an event", "sql")[0]
	script = strings.Replace(script, "'order'", "'"+f.types[0]+"'", 1)
	for statement := range strings.SplitSeq(strings.TrimSpace(script), ";\n") {
		if _, err := session.ExecContext(f.t.Context(), statement); err != nil {
			f.t.Fatalf("%s: %v", statement, err)
		}
	}
}
