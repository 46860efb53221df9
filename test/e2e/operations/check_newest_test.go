package operations

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// The newest row has the lowest UUID, and is the first of its type. One row has no creation time.
//
//test:tier nightly=mariadb
func TestCheckFindsTheNewestRowOfATableWithUUIDs(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql"), e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.Set("OUTBOXD_TABLES=events", "OUTBOXD_START=snapshot")
		id, created := "char(36)", "datetime(6)"
		if v.IsPostgres() {
			id, created = "uuid", "timestamptz"
		}
		f.Exec("CREATE TABLE events (id " + id + " PRIMARY KEY, aggregate_type varchar(99), aggregate_id varchar(99), payload text, created_at " + created + " NULL)")
		if v.IsPostgres() {
			f.Exec("ALTER TABLE events OWNER TO cdc")
		}
		insert := func(first, last int, kind, at string) {
			var rows []string
			for n := first; n <= last; n++ {
				rows = append(rows, fmt.Sprintf("('%08x-0000-4000-8000-000000000000', '%s', 'a', '{}', %s)", n, kind, at))
			}
			f.Exec("INSERT INTO events VALUES " + strings.Join(rows, ", "))
		}
		newType := harness.Unique("invoice-")
		insert(2, 2, f.Types[0], "NULL")
		insert(3, 9, f.Types[0], "'2026-01-01'")
		insert(1, 1, newType, "'2026-01-02'")
		requireNewest := func(what string) {
			expect.Contains(t, "preview of "+what, f.Reported("record.preview"), "topic outbox.event."+newType)
			expect.Contains(t, "topics of "+what, f.Reported("kafka.topic"), "outbox.event."+newType)
		}
		requireNewest("a small table")

		insert(10, 1500, f.Types[0], "'2026-01-01'")
		f.Exec("CREATE INDEX by_time ON events (created_at)")
		requireNewest("a large table with an index")
	})
}
