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

// TenantFixture has a schema or database for each tenant. The connector's user owns none of them.
type TenantFixture struct {
	*Fixture
	Prefix   string // of the schemas
	user     string
	Expected []checker.Event
}

var TenantVariants = []Variant{
	{"postgres", InTopic, harness.Plain}, {"mysql-nogtid", InFile, harness.Plain}, {"mariadb-defaults", InTopic, harness.Plain},
}

func NewTenantFixture(f *Fixture) *TenantFixture {
	f.T.Helper()
	n := &TenantFixture{Fixture: f.WithTopics(), Prefix: harness.Unique("t") + "_", user: "cdc"}
	f.Env["OUTBOXD_TABLES"] = n.Prefix + "*.outbox"
	f.Env["OUTBOXD_NAME"] = harness.Unique("tenants")
	if db, ok := f.DB.(*harness.MySQL); ok {
		n.user = db.Name
	}
	return n
}

// EachTenantFixture runs a test on each database, with the publication that setup prints.
func EachTenantFixture(t *testing.T, test func(t *testing.T, f *TenantFixture)) {
	EachParallel(t, TenantVariants, func(t *testing.T, v Variant) { test(t, NewTenantFixture(NewFixture(t, v)).WithPublication()) })
}

func (f *TenantFixture) WithPublication() *TenantFixture {
	f.T.Helper()
	if f.IsPostgres() {
		f.Exec(regexp.MustCompile(`CREATE PUBLICATION .* FOR ALL TABLES.*`).FindString(f.Run(0, "setup", "--dry-run")))
	}
	return f
}

func (f *TenantFixture) Outbox(tenant string) string { return f.Prefix + tenant + ".outbox" }

func (f *TenantFixture) CreateSchema(tenant string) {
	f.T.Helper()
	f.Exec("CREATE SCHEMA " + f.Prefix + tenant)
	if !f.IsPostgres() {
		f.T.Cleanup(func() { _, _ = f.DB.SQL().Exec("DROP SCHEMA IF EXISTS " + f.Prefix + tenant) })
	}
}

func (f *TenantFixture) CreateSQL(table string) string {
	return "CREATE TABLE IF NOT EXISTS " + table + ` (id BIGINT PRIMARY KEY, aggregate_type VARCHAR(255) NOT NULL, aggregate_id VARCHAR(255) NOT NULL,
		event_type VARCHAR(255) NOT NULL, payload JSON NOT NULL, created_at TIMESTAMP(3) DEFAULT CURRENT_TIMESTAMP(3), published_at TIMESTAMP NULL)`
}

// CreateReadableSchema creates a schema whose future tables the connector may use.
func (f *TenantFixture) CreateReadableSchema(tenant string) {
	f.T.Helper()
	f.CreateSchema(tenant)
	if f.IsPostgres() {
		f.Exec(fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO cdc; ALTER DEFAULT PRIVILEGES IN SCHEMA %[1]s GRANT SELECT, UPDATE, DELETE ON TABLES TO cdc", f.Prefix+tenant))
	} else {
		f.Exec(fmt.Sprintf("GRANT SELECT, UPDATE, DELETE ON %s.* TO %s", f.Prefix+tenant, f.user))
	}
}

// Create creates a tenant with n events. On Postgres they are part of the transaction that creates the table.
func (f *TenantFixture) Create(tenant string, n int) {
	f.T.Helper()
	f.CreateReadableSchema(tenant)
	f.Write(f.Outbox(tenant), n, f.CreateSQL(f.Outbox(tenant)))
}

// Move creates a tenant by renaming a table that has n events.
func (f *TenantFixture) Move(tenant string, n int) {
	f.T.Helper()
	staging := f.Prefix + tenant + ".staging"
	f.Write(staging, n, f.CreateSQL(staging))
	f.Rename(tenant, "staging", "outbox")
}

func (f *TenantFixture) Rename(tenant, from, to string) {
	f.T.Helper()
	if !f.IsPostgres() {
		to = f.Prefix + tenant + "." + to
	}
	f.Exec("ALTER TABLE " + f.Prefix + tenant + "." + from + " RENAME TO " + to)
}

func (f *TenantFixture) Drop(tenant string) {
	f.T.Helper()
	f.Exec("DROP SCHEMA " + f.Prefix + tenant + map[bool]string{true: " CASCADE"}[f.IsPostgres()])
}

// Write commits n events of the schema's one aggregate, after the given statements, and expects them in Kafka.
func (f *TenantFixture) Write(table string, n int, before ...string) {
	f.T.Helper()
	schema, _, _ := strings.Cut(table, ".")
	written, rows := f.Table, make([]string, n)
	written.Name = fmt.Sprintf("(SELECT * FROM %s WHERE id > %d) written", table, f.NextSeq)
	for i := range rows {
		f.NextSeq++
		rows[i] = fmt.Sprintf(`(%d, '%s', '%s', 'created', '{"seq": %[1]d}')`, f.NextSeq, f.Types[0], schema)
	}
	if n > 0 {
		before = append(before, "INSERT INTO "+table+" (id, aggregate_type, aggregate_id, event_type, payload) VALUES "+strings.Join(rows, ", "))
	}
	if f.IsPostgres() {
		before = []string{strings.Join(before, "; ")}
	}
	for _, statement := range before {
		f.Exec(statement)
	}
	f.Expected = append(f.Expected, f.DB.CommittedEvents(f.T, written)...)
}

// WaitLast waits for the last event that was written.
func (f *TenantFixture) WaitLast() {
	f.T.Helper()
	harness.Eventually(f.T, "the last event is consumed", func() bool { return f.Tail.Has(f.Expected[len(f.Expected)-1]) })
}

// WaitAll waits until every event is consumed and no table is being added.
func (f *TenantFixture) WaitAll(p *harness.Process) {
	f.T.Helper()
	f.Tail.WaitEvents(f.T, len(f.Expected))
	harness.Eventually(f.T, "one position is saved for all tables", func() bool {
		positions, _ := p.Status()["positions"].(map[string]any)
		saved, _ := positions["saved"].(string)
		return saved != "" && saved == positions["read"] && !strings.Contains(saved, "known=")
	})
}

// WaitProblem waits until the connector is unready because of a table, and returns the fix of the log line with text.
func (f *TenantFixture) WaitProblem(p *harness.Process, table, text string) string {
	f.T.Helper()
	line, _ := p.WaitLog(f.T, text, 0)
	harness.Eventually(f.T, "/readyz names "+table, func() bool {
		code, body := p.Get("/readyz")
		return code == http.StatusServiceUnavailable && strings.Contains(body, table)
	})
	fix, _ := line.Fields["fix"].(string)
	return fix
}

func (f *TenantFixture) Finish(p *harness.Process) {
	f.T.Helper()
	f.WaitAll(p)
	p.WaitReady(f.T)
	p.Stop(f.T)
	f.RequireDelivered("tenants", f.Expected, 0)
}

func NewPostgresTenants(t *testing.T) *TenantFixture {
	t.Helper()
	t.Parallel()
	return NewTenantFixture(NewFixture(t, On("postgres")))
}
