package records

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A capRow is an event that a host has written, some seconds after the first one.
type capRow struct{ host, second int }

// newCAPFixture creates CAP's table with events of one key, whose values count from 0.
func newCAPFixture(t *testing.T, v e2e.Variant, rows []capRow) *e2e.Fixture {
	t.Helper()
	f := frameworkFixture{e2e.NewFixture(t, v), harness.Unique("x")}
	c := frameworkCases[slices.IndexFunc(frameworkCases, func(c frameworkCase) bool { return c.name == "cap" })]
	if f.IsPostgres() {
		f.Exec(`CREATE TABLE published (` + c.postgres + `); ALTER TABLE published OWNER TO cdc`)
	} else {
		f.Exec(f.sql(`CREATE TABLE published (` + c.mysql + `)`))
	}
	f.Topics = []string{f.expand(c.topic, 0)}
	values := make([]string, len(rows))
	for i, row := range rows {
		added := time.Date(2026, 1, 15, 12, 0, row.second, 0, time.UTC).Format(time.DateTime)
		values[i] = fmt.Sprintf(`(%d, 'v1', '%s', '{"Headers":{"cap-kafka-key":"42"},"Value":%d}', 0, '%s', 'Scheduled')`,
			row.host<<53+1<<50+i, f.Topics[0], i, added)
	}
	f.Exec(f.sql("INSERT INTO published ("+c.columns+") VALUES ") + strings.Join(values, ", "))
	f.Set("OUTBOXD_TABLES=published", "OUTBOXD_PRESET=cap", "OUTBOXD_START=snapshot")
	return f.WithTopics()
}

func requireSnapshotInOrder(f *e2e.Fixture, rows int, settings ...string) {
	f.T.Helper()
	p := f.StartActive(settings...)
	f.Tail.WaitRecords(f.T, rows)
	p.Stop(f.T)
	var got, want []string
	for i, r := range harness.Records(f.T, f.Topics...) {
		got, want = append(got, string(r.Value)), append(want, fmt.Sprint(i))
	}
	expect.Equal(f.T, "the events", strings.Join(got, " "), strings.Join(want, " "))
}

//test:tier nightly=mariadb
func TestSnapshotOrdersEventsOfSeveralCAPHosts(t *testing.T) {
	e2e.EachParallel(t, e2e.PlainDatabases, func(t *testing.T, v e2e.Variant) {
		rows := []capRow{{700, 0}, {3, 1}, {3, 1}, {700, 2}, {3, 3}, {700, 4}, {700, 4}}
		requireSnapshotInOrder(newCAPFixture(t, v, rows), len(rows))
	})
}

// The clock of the only host was set back, so its ids are right and its times are not.
func TestSnapshotOrdersEventsOfOneCAPHostByID(t *testing.T) {
	t.Parallel()
	rows := []capRow{{700, 5}, {700, 6}, {700, 2}, {700, 3}}
	requireSnapshotInOrder(newCAPFixture(t, e2e.On("postgres"), rows), len(rows))
}

// CAP's times are whole seconds on MySQL.
func TestSnapshotAsksForOrderIfCAPHostsTie(t *testing.T) {
	t.Parallel()
	rows := []capRow{{700, 0}, {3, 0}, {700, 0}, {3, 0}}
	f := newCAPFixture(t, e2e.On("mysql"), rows)
	e2e.RequireExit(t, f.Start(), 2, "snapshot_order_needed", "rows of different hosts have the same Added")
	f.RequireRecords(0)
	requireSnapshotInOrder(f, len(rows), "OUTBOXD_SNAPSHOT_ORDER_BY=JSON_EXTRACT(Content, '$.Value') + 0")
}

//test:tier nightly=postgres,mariadb
func TestSnapshotOfCAPEventsWithoutKeysNeedsNoOrder(t *testing.T) {
	e2e.EachParallel(t, e2e.PlainDatabases, func(t *testing.T, v e2e.Variant) {
		f := newCAPFixture(t, v, []capRow{{700, 0}, {3, 0}, {700, 0}, {3, 0}})
		f.Exec(frameworkFixture{Fixture: f}.sql(`UPDATE published SET "Content" = `) + `'{"Headers":{},"Value":0}'`)
		f.StartActive()
		f.Tail.WaitRecords(t, 4)
	})
}
