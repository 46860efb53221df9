package harness

import (
	"context"
	"database/sql"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/load"
)

// Postgres is a database on a Postgres server.
type Postgres struct {
	Name    string
	service string
	admin   *url.URL // superuser, database postgres
	db      *sql.DB
}

// PostgresSSLMode is the PGSSLMODE of tests that are not about TLS. By default pgx first asks for TLS, and connects
// again when the server declines, so each login would cost the server two processes.
const PostgresSSLMode = "disable"

var postgresOutbox = map[Shape]string{
	Plain: `CREATE TABLE outbox (
		id BIGSERIAL PRIMARY KEY, aggregate_type VARCHAR(255) NOT NULL, aggregate_id VARCHAR(255) NOT NULL,
		event_type VARCHAR(255) NOT NULL, payload JSONB NOT NULL, created_at TIMESTAMP DEFAULT NOW(),
		published_at TIMESTAMP, retry_count INT DEFAULT 0)`,
	Debezium: `CREATE TABLE outbox (
		id UUID NOT NULL PRIMARY KEY, aggregatetype VARCHAR(255) NOT NULL, aggregateid VARCHAR(255) NOT NULL,
		type VARCHAR(255) NOT NULL, payload JSONB)`,
}

// NewPostgres creates a database owned by the role cdc. options are appended to CREATE DATABASE.
func NewPostgres(t testing.TB, service string, options ...string) *Postgres {
	t.Helper()
	Admit(t)
	address := RequireEnv(t, variable(service))
	admin, err := url.Parse(address)
	if err != nil {
		t.Fatalf("address of %s: %v", service, err)
	}
	p := &Postgres{Name: Unique("test_"), service: service, admin: admin}
	conn := p.connect(t, admin)
	if conn.PgConn().ParameterStatus("server_version") >= "15" {
		// This strategy has half the cost of the default, and does not copy through the WAL, which others decode.
		options = append(slices.Clone(options), "STRATEGY FILE_COPY")
	}
	create := "CREATE DATABASE " + p.Name + " OWNER cdc " + strings.Join(options, " ")
	if _, err := conn.Exec(t.Context(), create); err != nil {
		t.Fatalf("create database on %s: %v", service, err)
	}
	t.Cleanup(func() { p.remove(t) })
	p.open(t)
	p.db.SetMaxIdleConns(20)
	return p
}

// open creates the superuser's pool. By default pgx tests a connection only after a second of idleness, and a server
// can restart in less. So this pool also tests those that it has not reused since the last action of ctl.
func (p *Postgres) open(t testing.TB) {
	t.Helper()
	config, err := pgx.ParseConfig(p.urlFor(p.admin.User, p.Name))
	if err != nil {
		t.Fatal(err)
	}
	p.db = stdlib.OpenDB(*config, stdlib.OptionShouldPing(func(_ context.Context, c stdlib.ShouldPingParams) bool {
		return c.IdleDuration > time.Second || ctlRanWithin(c.IdleDuration)
	}))
	t.Cleanup(func() { _ = p.db.Close() })
}

// urlFor returns the URL of a database for a user.
func (p *Postgres) urlFor(user *url.Userinfo, database string) string {
	u := *p.admin
	u.User = user
	u.Path = "/" + database
	return u.String()
}

// Service implements Database.
func (p *Postgres) Service() string { return p.service }

// URL implements Database.
func (p *Postgres) URL(user string) string {
	return p.urlFor(url.UserPassword(user, user+"-pw"), p.Name)
}

// Addr implements Database.
func (p *Postgres) Addr() string { return p.admin.Host }

// SQL implements Database.
func (p *Postgres) SQL() *sql.DB { return p.db }

// Dialect implements Database.
func (p *Postgres) Dialect() load.Dialect { return load.Postgres }

// CreateOutbox implements Database.
func (p *Postgres) CreateOutbox(t testing.TB, s Shape) {
	t.Helper()
	if postgresOutbox[s] == "" {
		t.Fatalf("table shape %s is not supported on Postgres", s)
	}
	// In one transaction, so that a running connector never sees a table that it may not read.
	p.Exec(t, postgresOutbox[s]+"; ALTER TABLE outbox OWNER TO cdc")
}

// Exec runs a statement as the superuser.
func (p *Postgres) Exec(t testing.TB, statement string, args ...any) {
	t.Helper()
	if _, err := p.db.ExecContext(t.Context(), statement, args...); err != nil {
		t.Fatalf("%.80s: %v", statement, err)
	}
}

// Int runs a query that returns one integer.
func (p *Postgres) Int(t testing.TB, query string, args ...any) int64 {
	t.Helper()
	var n sql.NullInt64
	if err := p.db.QueryRowContext(t.Context(), query, args...).Scan(&n); err != nil {
		t.Fatalf("%.80s: %v", query, err)
	}
	return n.Int64
}

// CommittedEvents implements Database.
func (p *Postgres) CommittedEvents(t testing.TB, table checker.Table) []checker.Event {
	t.Helper()
	u, err := url.Parse(p.urlFor(p.admin.User, p.Name))
	if err != nil {
		t.Fatal(err)
	}
	conn := p.connect(t, u)
	// Tests call this repeatedly, so do not wait for the cleanup.
	defer func() { _ = conn.Close(context.Background()) }()
	events, err := checker.ReadPostgres(t.Context(), conn, table)
	if err != nil {
		t.Fatal(err)
	}
	return events
}

// KillLogReaders implements Database.
func (p *Postgres) KillLogReaders(t testing.TB) int {
	t.Helper()
	return int(p.Int(t, `SELECT count(pg_terminate_backend(active_pid)) FROM pg_replication_slots
		WHERE database = current_database() AND active_pid IS NOT NULL`))
}

// LosePosition implements Database.
func (p *Postgres) LosePosition(t testing.TB) {
	t.Helper()
	p.CallOnSlots(t, "pg_drop_replication_slot(slot_name)")
}

// CallOnSlots calls a SQL function for each of the database's slots. It terminates their readers first, and retries
// because a slot stays active briefly afterwards.
func (p *Postgres) CallOnSlots(t testing.TB, call string) {
	t.Helper()
	Eventually(t, call, func() bool {
		p.KillLogReaders(t)
		query := "SELECT " + call + " FROM pg_replication_slots WHERE database = current_database()"
		_, err := p.db.ExecContext(t.Context(), query)
		return err == nil
	})
}

// connect retries, because the server may still be starting.
func (p *Postgres) connect(t testing.TB, u *url.URL) *pgx.Conn {
	t.Helper()
	var conn *pgx.Conn
	var err error
	pollUntil(30*time.Second, func() bool {
		conn, err = pgx.Connect(context.Background(), u.String())
		return err == nil
	})
	if err != nil {
		t.Fatalf("connect to %s: %v", p.service, err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

// remove drops the database's slots and the database.
func (p *Postgres) remove(t testing.TB) {
	if isDisposable(t, p.service) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	conn, err := pgx.Connect(ctx, p.admin.String())
	if err != nil {
		t.Errorf("remove %s: %v", p.Name, err)
		return
	}
	defer func() { _ = conn.Close(ctx) }()
	const mine = "FROM pg_replication_slots WHERE database = $1"
	ok := pollUntil(Patience, func() bool {
		_, err = conn.Exec(ctx, "SELECT pg_terminate_backend(active_pid) "+mine+" AND active_pid IS NOT NULL", p.Name)
		if err != nil {
			return false
		}
		_, err = conn.Exec(ctx, "SELECT pg_drop_replication_slot(slot_name) "+mine, p.Name)
		return err == nil
	})
	if ok {
		_, err = conn.Exec(ctx, fmt.Sprintf("DROP DATABASE %s WITH (FORCE)", p.Name))
	}
	if err != nil {
		t.Errorf("remove %s: %v", p.Name, err)
	}
}
