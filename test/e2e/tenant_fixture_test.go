package e2e

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// tenantFixture has a schema or database for each tenant. The connector's user owns none of them.
type tenantFixture struct {
	*fixture
	prefix   string // of the schemas
	user     string
	expected []checker.Event
}

var tenantVariants = []variant{
	{"postgres", inTopic, harness.Plain}, {"mysql-nogtid", inFile, harness.Plain}, {"mariadb-defaults", inTopic, harness.Plain},
}

func newTenantFixture(f *fixture) *tenantFixture {
	f.t.Helper()
	n := &tenantFixture{fixture: f.withTopics(), prefix: harness.Unique("t") + "_", user: "cdc"}
	f.env["OUTBOXD_TABLES"] = n.prefix + "*.outbox"
	f.env["OUTBOXD_NAME"] = harness.Unique("tenants")
	if db, ok := f.db.(*harness.MySQL); ok {
		n.user = db.Name
	}
	return n
}

// eachTenantFixture runs a test on each database, with the publication that setup prints.
func eachTenantFixture(t *testing.T, test func(t *testing.T, f *tenantFixture)) {
	eachParallel(t, tenantVariants, func(t *testing.T, v variant) { test(t, newTenantFixture(newFixture(t, v)).withPublication()) })
}

func (f *tenantFixture) withPublication() *tenantFixture {
	f.t.Helper()
	if f.isPostgres() {
		f.exec(regexp.MustCompile(`CREATE PUBLICATION .* FOR ALL TABLES.*`).FindString(f.run(0, "setup", "--dry-run")))
	}
	return f
}

func (f *tenantFixture) outbox(tenant string) string { return f.prefix + tenant + ".outbox" }

func (f *tenantFixture) createSchema(tenant string) {
	f.t.Helper()
	f.exec("CREATE SCHEMA " + f.prefix + tenant)
	if !f.isPostgres() {
		f.t.Cleanup(func() { _, _ = f.db.SQL().Exec("DROP SCHEMA IF EXISTS " + f.prefix + tenant) })
	}
}

func (f *tenantFixture) createSQL(table string) string {
	return "CREATE TABLE IF NOT EXISTS " + table + ` (id BIGINT PRIMARY KEY, aggregate_type VARCHAR(255) NOT NULL, aggregate_id VARCHAR(255) NOT NULL,
		event_type VARCHAR(255) NOT NULL, payload JSON NOT NULL, created_at TIMESTAMP(3) DEFAULT CURRENT_TIMESTAMP(3), published_at TIMESTAMP NULL)`
}

// createReadableSchema creates a schema whose future tables the connector may use.
func (f *tenantFixture) createReadableSchema(tenant string) {
	f.t.Helper()
	f.createSchema(tenant)
	if f.isPostgres() {
		f.exec(fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO cdc; ALTER DEFAULT PRIVILEGES IN SCHEMA %[1]s GRANT SELECT, UPDATE, DELETE ON TABLES TO cdc", f.prefix+tenant))
	} else {
		f.exec(fmt.Sprintf("GRANT SELECT, UPDATE, DELETE ON %s.* TO %s", f.prefix+tenant, f.user))
	}
}

// create creates a tenant with n events. On Postgres they are part of the transaction that creates the table.
func (f *tenantFixture) create(tenant string, n int) {
	f.t.Helper()
	f.createReadableSchema(tenant)
	f.write(f.outbox(tenant), n, f.createSQL(f.outbox(tenant)))
}

// move creates a tenant by renaming a table that has n events.
func (f *tenantFixture) move(tenant string, n int) {
	f.t.Helper()
	staging := f.prefix + tenant + ".staging"
	f.write(staging, n, f.createSQL(staging))
	f.rename(tenant, "staging", "outbox")
}

func (f *tenantFixture) rename(tenant, from, to string) {
	f.t.Helper()
	if !f.isPostgres() {
		to = f.prefix + tenant + "." + to
	}
	f.exec("ALTER TABLE " + f.prefix + tenant + "." + from + " RENAME TO " + to)
}

func (f *tenantFixture) drop(tenant string) {
	f.t.Helper()
	f.exec("DROP SCHEMA " + f.prefix + tenant + map[bool]string{true: " CASCADE"}[f.isPostgres()])
}

// write commits n events of the schema's one aggregate, after the given statements, and expects them in Kafka.
func (f *tenantFixture) write(table string, n int, before ...string) {
	f.t.Helper()
	schema, _, _ := strings.Cut(table, ".")
	written, rows := f.table, make([]string, n)
	written.Name = fmt.Sprintf("(SELECT * FROM %s WHERE id > %d) written", table, f.nextSeq)
	for i := range rows {
		f.nextSeq++
		rows[i] = fmt.Sprintf(`(%d, '%s', '%s', 'created', '{"seq": %[1]d}')`, f.nextSeq, f.types[0], schema)
	}
	if n > 0 {
		before = append(before, "INSERT INTO "+table+" (id, aggregate_type, aggregate_id, event_type, payload) VALUES "+strings.Join(rows, ", "))
	}
	if f.isPostgres() {
		before = []string{strings.Join(before, "; ")}
	}
	for _, statement := range before {
		f.exec(statement)
	}
	f.expected = append(f.expected, f.db.CommittedEvents(f.t, written)...)
}

// waitLast waits for the last event that was written.
func (f *tenantFixture) waitLast() {
	f.t.Helper()
	harness.Eventually(f.t, "the last event is consumed", func() bool { return f.tail.Has(f.expected[len(f.expected)-1]) })
}

// waitAll waits until every event is consumed and no table is being added.
func (f *tenantFixture) waitAll(p *harness.Process) {
	f.t.Helper()
	f.tail.WaitEvents(f.t, len(f.expected))
	harness.Eventually(f.t, "one position is saved for all tables", func() bool {
		positions, _ := p.Status()["positions"].(map[string]any)
		saved, _ := positions["saved"].(string)
		return saved != "" && saved == positions["read"] && !strings.Contains(saved, "known=")
	})
}

// waitProblem waits until the connector is unready because of a table, and returns the fix of the log line with text.
func (f *tenantFixture) waitProblem(p *harness.Process, table, text string) string {
	f.t.Helper()
	line, _ := p.WaitLog(f.t, text, 0)
	harness.Eventually(f.t, "/readyz names "+table, func() bool {
		code, body := p.Get("/readyz")
		return code == http.StatusServiceUnavailable && strings.Contains(body, table)
	})
	fix, _ := line.Fields["fix"].(string)
	return fix
}

func (f *tenantFixture) finish(p *harness.Process) {
	f.t.Helper()
	f.waitAll(p)
	p.WaitReady(f.t)
	p.Stop(f.t)
	f.requireDelivered("tenants", f.expected, 0)
}
