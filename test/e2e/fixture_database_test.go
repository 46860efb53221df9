package e2e

import (
	"database/sql"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

// callOnSlots calls a SQL function for each of the database's slots.
func (f *fixture) callOnSlots(call string) {
	f.t.Helper()
	f.db.(*harness.Postgres).CallOnSlots(f.t, call)
}

// queryString runs a query that returns one value, as the administrator.
func (f *fixture) queryString(query string) (text string) {
	f.t.Helper()
	if err := f.db.SQL().QueryRowContext(f.t.Context(), query).Scan(&text); err != nil {
		f.t.Fatalf("%.80s: %v", query, err)
	}
	return text
}

// withProxy puts a fault proxy between the connector and its database.
func (f *fixture) withProxy() *faultproxy.Proxy {
	f.t.Helper()
	addr := f.db.Addr()
	proxy, err := faultproxy.Listen(harness.FreeAddr(f.t), addr)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(proxy.Close)
	f.env["OUTBOXD_SOURCE_URL"] = strings.Replace(f.env["OUTBOXD_SOURCE_URL"], addr, proxy.Addr(), 1)
	return proxy
}

// commitOversized commits one event that exceeds the limit of withLimitedTopics, even when compressed.
func (f *fixture) commitOversized() checker.Event {
	f.t.Helper()
	event, _ := f.commitOversizedAmong(0)
	return event
}

// commitOversizedAmong commits an oversized event at a random row of a transaction with n small events.
func (f *fixture) commitOversizedAmong(n int) (event checker.Event, row int) {
	f.t.Helper()
	var noise strings.Builder
	for noise.Len() < 30000 {
		noise.WriteString(strconv.FormatUint(rand.Uint64(), 36))
	}
	row = rand.IntN(n + 1)
	rows := make([]string, n+1)
	for i := range rows {
		aggregate, fill := fmt.Sprintf("small-%d", i%50), ""
		if i == row {
			aggregate, fill = "large", noise.String()
		}
		f.nextSeq++
		rows[i] = fmt.Sprintf(`('%s', '%s', 'made', '{"seq": %d, "fill": "%s"}')`, f.types[0], aggregate, f.nextSeq, fill)
	}
	before := f.committedEvents()
	f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES " + strings.Join(rows, ", "))
	committed := without(f.committedEvents(), before)
	return committed[slices.IndexFunc(committed, func(e checker.Event) bool { return string(e.Key) == "large" })], row
}

// commitEvent commits one event for an aggregate, with a payload of about the given size.
func (f *fixture) commitEvent(aggregate string, bytes int) {
	f.t.Helper()
	f.nextSeq++
	object := "jsonb_build_object"
	if !f.isPostgres() {
		object = "JSON_OBJECT"
	}
	payload := fmt.Sprintf("%s('seq', %d, 'fill', repeat('x', %d))", object, f.nextSeq, bytes)
	f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + f.types[0] + "', '" + aggregate + "', 'made', " + payload + ")")
}

// exec runs a statement as the administrator.
func (f *fixture) exec(statement string, args ...any) {
	f.t.Helper()
	if _, err := f.db.SQL().ExecContext(f.t.Context(), statement, args...); err != nil {
		f.t.Fatalf("%.80s: %v", statement, err)
	}
}

// insertUncommitted inserts one event into a plain table and leaves its transaction open.
func (f *fixture) insertUncommitted() *sql.Tx {
	f.t.Helper()
	tx, err := f.db.SQL().BeginTx(f.t.Context(), nil)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { _ = tx.Rollback() })
	insert := "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + f.types[0] + `', 'one', 'created', '{"seq": 1}')`
	if _, err := tx.ExecContext(f.t.Context(), insert); err != nil {
		f.t.Fatal(err)
	}
	return tx
}

// losePosition drops the connector's slot or purges the server's binlogs.
func (f *fixture) losePosition() { f.t.Helper(); f.db.LosePosition(f.t) }
