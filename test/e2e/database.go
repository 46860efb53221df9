package e2e

import (
	"context"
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

// CallOnSlots calls a SQL function for each of the database's slots.
func (f *Fixture) CallOnSlots(call string) {
	f.T.Helper()
	f.DB.(*harness.Postgres).CallOnSlots(f.T, call)
}

// QueryString runs a query that returns one value, as the administrator.
func (f *Fixture) QueryString(query string) (text string) {
	f.T.Helper()
	if err := f.DB.SQL().QueryRowContext(f.T.Context(), query).Scan(&text); err != nil {
		f.T.Fatalf("%.80s: %v", query, err)
	}
	return text
}

// WithProxy puts a fault proxy between the connector and its database.
func (f *Fixture) WithProxy() *faultproxy.Proxy {
	f.T.Helper()
	addr := f.DB.Addr()
	proxy, err := faultproxy.Listen(harness.FreeAddr(f.T), addr)
	if err != nil {
		f.T.Fatal(err)
	}
	f.T.Cleanup(proxy.Close)
	f.Env["OUTBOXD_SOURCE_URL"] = strings.Replace(f.Env["OUTBOXD_SOURCE_URL"], addr, proxy.Addr(), 1)
	return proxy
}

// CommitOversized commits one event that exceeds the limit of WithLimitedTopics, even when compressed.
func (f *Fixture) CommitOversized() checker.Event {
	f.T.Helper()
	event, _ := f.CommitOversizedAmong(0)
	return event
}

// CommitOversizedAmong commits an oversized event at a random row of a transaction with n small events.
func (f *Fixture) CommitOversizedAmong(n int) (event checker.Event, row int) {
	f.T.Helper()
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
		f.NextSeq++
		rows[i] = fmt.Sprintf(`('%s', '%s', 'made', '{"seq": %d, "fill": "%s"}')`, f.Types[0], aggregate, f.NextSeq, fill)
	}
	before := f.CommittedEvents()
	f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES " + strings.Join(rows, ", "))
	committed := Without(f.CommittedEvents(), before)
	return committed[slices.IndexFunc(committed, func(e checker.Event) bool { return string(e.Key) == "large" })], row
}

// CommitEvent commits one event for an aggregate, with a payload of about the given size.
func (f *Fixture) CommitEvent(aggregate string, bytes int) {
	f.T.Helper()
	f.NextSeq++
	object := "jsonb_build_object"
	if !f.IsPostgres() {
		object = "JSON_OBJECT"
	}
	payload := fmt.Sprintf("%s('seq', %d, 'fill', repeat('x', %d))", object, f.NextSeq, bytes)
	f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + f.Types[0] + "', '" + aggregate + "', 'made', " + payload + ")")
}

// Exec runs a statement as the administrator.
func (f *Fixture) Exec(statement string, args ...any) {
	f.T.Helper()
	if _, err := f.DB.SQL().ExecContext(f.T.Context(), statement, args...); err != nil {
		f.T.Fatalf("%.80s: %v", statement, err)
	}
}

// InsertUncommitted inserts one event into a plain table and leaves its transaction open.
func (f *Fixture) InsertUncommitted() *sql.Tx {
	f.T.Helper()
	tx, err := f.DB.SQL().BeginTx(f.T.Context(), nil)
	if err != nil {
		f.T.Fatal(err)
	}
	f.T.Cleanup(func() { _ = tx.Rollback() })
	insert := "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + f.Types[0] + `', 'one', 'created', '{"seq": 1}')`
	if _, err := tx.ExecContext(f.T.Context(), insert); err != nil {
		f.T.Fatal(err)
	}
	return tx
}

// LosePosition drops the connector's slot or purges the server's binlogs.
func (f *Fixture) LosePosition() { f.T.Helper(); f.DB.LosePosition(f.T) }

// RestartServer restarts an exclusive MySQL or MariaDB server with extra command-line options.
func (f *Fixture) RestartServer(options string) {
	f.T.Helper()
	f.DB.SQL().SetMaxIdleConns(0)
	harness.Setenv(f.T, "OUTBOXD_TEST_MYSQL_OPTIONS", options)
	harness.Ctl(f.T, "stop", f.Service)
	harness.Ctl(f.T, "start", f.Service)
}

// CreateLikeOutbox creates another table that a connector can publish.
func (f *Fixture) CreateLikeOutbox(name string) {
	f.T.Helper()
	f.Exec("CREATE TABLE " + name + " (LIKE outbox)")
	if f.IsPostgres() {
		f.Exec("ALTER TABLE " + name + " OWNER TO cdc, REPLICA IDENTITY FULL") // LIKE copies no primary key
	}
}

// ExecAsStatement runs a statement with binlog_format=STATEMENT.
func (f *Fixture) ExecAsStatement(text string) {
	f.T.Helper()
	ctx, cancel := context.WithTimeout(f.T.Context(), harness.Patience)
	defer cancel()
	c, err := f.DB.SQL().Conn(ctx)
	if err != nil {
		f.T.Fatal(err)
	}
	defer c.Close()
	for _, statement := range []string{
		"SET SESSION binlog_format = 'STATEMENT'",
		text,
		"SET SESSION binlog_format = 'ROW'",
	} {
		if _, err := c.ExecContext(ctx, statement); err != nil {
			f.T.Fatalf("%s: %v", statement, err)
		}
	}
}
