package startup

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// No column has the key, so only the payloads show whether the rows with one time belong to one order.
//
//test:tier nightly=mariadb
func TestSnapshotRefusesTiedRowsThatShareAKey(t *testing.T) {
	e2e.EachParallel(t, e2e.PlainDatabases, func(t *testing.T, v e2e.Variant) {
		const orders, events = 40, 12
		f := e2e.NewFixture(t, v).WithTopics()
		recreateOutbox(f, "id varchar(36) PRIMARY KEY, payload text, step int NOT NULL, created_at timestamp NULL")
		f.Set("OUTBOXD_TOPIC="+f.Topics[0], "OUTBOXD_COLUMN_AGGREGATE_ID=$.order", "OUTBOXD_START=snapshot")
		var rows []string
		add := func(order, step int, created string) {
			rows = append(rows, fmt.Sprintf(`(md5('%d-%d'), '{"order": %[1]d, "step": %[2]d}', %[2]d, %s)`, order, step, created))
		}
		for order := 1; order <= orders; order++ {
			add(order, 0, "'2026-01-01'")
			add(order, 1, "'2026-01-02'")
		}
		f.Exec("INSERT INTO outbox VALUES " + strings.Join(rows, ", "))
		healthy := f.RunProcess(0, "check")
		e2e.RequireText(t, healthy.Stdout()+healthy.Log(), "same creation time", false)

		rows = nil
		for step := range events {
			add(0, step, "NULL")
		}
		f.Exec("INSERT INTO outbox VALUES " + strings.Join(rows, ", "))
		e2e.RequireText(t, f.Run(2, "check"), "the same record key", true)
		e2e.RequireExit(t, f.Start(), 2, "snapshot_order_needed", "OUTBOXD_SNAPSHOT_ORDER_BY")
		f.CopyWith("OUTBOXD_SNAPSHOT_WHERE=step = 0").Run(0, "check")

		p := f.StartActive("OUTBOXD_SNAPSHOT_ORDER_BY=step")
		f.Tail.WaitRecords(t, 2*orders+events)
		p.Stop(t)
		step := 0
		for _, r := range harness.Records(t, f.Topics[0]) {
			if string(r.Key) == "0" {
				expect.Equal(t, "the order's next event", string(r.Value), fmt.Sprintf(`{"order": 0, "step": %d}`, step))
				step++
			}
		}
	})
}

// recreateOutbox replaces the fixture's table with an empty one that has other columns.
func recreateOutbox(f *e2e.Fixture, columns string) {
	f.T.Helper()
	f.Exec("DROP TABLE outbox")
	createTable(f, "outbox", columns)
}

func createTable(f *e2e.Fixture, name, columns string) {
	f.T.Helper()
	f.Exec("CREATE TABLE " + name + " (" + columns + ")")
	if f.IsPostgres() {
		f.Exec("ALTER TABLE " + name + " OWNER TO cdc")
	}
}
