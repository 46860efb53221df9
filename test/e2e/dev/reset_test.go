package dev

import (
	"context"
	"database/sql"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"
	"time"

	"github.com/pressly/goose/v3"
	"go.yaml.in/yaml/v3"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// laptop is a developer's server, on which goose manages the database "shop". The developer is its administrator.
type laptop struct {
	*e2e.Fixture
	server *url.URL
}

func newLaptop(t *testing.T, v e2e.Variant) *laptop {
	t.Helper()
	harness.Disposable(t, v.Service)
	server, err := url.Parse(harness.RequireEnv(t, "OUTBOXD_TEST_"+strings.ToUpper(strings.ReplaceAll(v.Service, "-", "_"))))
	if err != nil {
		t.Fatal(err)
	}
	l := &laptop{Fixture: newDevFixture(t, v), server: server}
	l.Env["OUTBOXD_SOURCE_URL"] = l.url("shop")
	return l
}

func (l *laptop) url(database string) string {
	u := *l.server
	u.Path = "/" + database
	return u.String()
}

// connect calls use with new connections, because a reset ends the old ones. database may be "" for none.
func (l *laptop) connect(database string, use func(*sql.DB) error) error {
	driver, source := "mysql", fmt.Sprintf("root@tcp(%s)/%s", l.server.Host, database)
	if l.IsPostgres() {
		driver, source = "pgx", l.url(database)
	}
	db, err := sql.Open(driver, source)
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	return use(db)
}

func (l *laptop) try(database, statement string) error {
	return l.connect(database, func(db *sql.DB) error {
		_, err := db.ExecContext(l.T.Context(), statement)
		return err
	})
}

func (l *laptop) send(database string, statements ...string) {
	l.T.Helper()
	for _, statement := range statements {
		if err := l.try(database, statement); err != nil {
			l.T.Fatalf("%s: %v", statement, err)
		}
	}
}

func (l *laptop) insertSQL(key string) string {
	return fmt.Sprintf("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', '%s', 'made', '{}')", l.Types[0], key)
}

// goose runs a command of goose, with migrations that create the outbox and seed it with one event.
func (l *laptop) goose(seed string, command func(context.Context, *goose.Provider) error) {
	l.T.Helper()
	migrations := fstest.MapFS{
		"1_outbox.sql": {Data: []byte(`-- +goose Up
CREATE TABLE outbox (id SERIAL PRIMARY KEY, aggregate_type VARCHAR(99), aggregate_id VARCHAR(99), payload TEXT);
-- +goose Down
DROP TABLE outbox;`)},
		"2_event_type.sql": {Data: []byte(`-- +goose Up
ALTER TABLE outbox ADD event_type VARCHAR(99);
` + l.insertSQL(seed) + `;
-- +goose Down
ALTER TABLE outbox DROP COLUMN event_type;`)},
	}
	dialect := goose.DialectMySQL
	if l.IsPostgres() {
		dialect = goose.DialectPostgres
	}
	err := l.connect("shop", func(db *sql.DB) error {
		provider, err := goose.NewProvider(dialect, db, migrations)
		if err != nil {
			return err
		}
		return command(l.T.Context(), provider)
	})
	if err != nil {
		l.T.Fatalf("goose: %v", err)
	}
}

func gooseUp(ctx context.Context, p *goose.Provider) error {
	_, err := p.Up(ctx)
	return err
}

func gooseReset(ctx context.Context, p *goose.Provider) error {
	_, err := p.DownTo(ctx, 0)
	return err
}

// migrateAndPublish requires that the seeded event and a later one are published.
func (l *laptop) migrateAndPublish(step string) {
	l.T.Helper()
	l.goose(step+"-seed", gooseUp)
	l.WaitKey(step + "-seed")
	l.send("shop", l.insertSQL(step+"-new"))
	l.WaitKey(step + "-new")
}

// dropDatabase follows the manual.
func (l *laptop) dropDatabase() {
	l.T.Helper()
	if !l.IsPostgres() {
		l.send("", "DROP DATABASE shop")
		return
	}
	documented, _, _ := strings.Cut(strings.TrimPrefix(e2e.CodeBlocks(l.T, devPage, "Resets", "text")[0], "ERROR:  "), "\n")
	for _, statement := range []string{"DROP DATABASE shop", "DROP DATABASE shop WITH (FORCE)"} {
		if err := l.try("", statement); err == nil || !strings.Contains(err.Error(), documented) {
			l.T.Fatalf("%s: %v, want %s", statement, err, documented)
		}
	}
	l.send("", strings.Split(strings.TrimSpace(e2e.CodeBlocks(l.T, devPage, "Resets", "sql")[0]), "\n")...)
}

//test:tier databases nightly=mysql-nogtid,mariadb-defaults
func TestDevFollowsResets(t *testing.T) {
	e2e.EachParallel(t, e2e.DevServers, func(t *testing.T, v e2e.Variant) {
		l := newLaptop(t, v)
		harness.Ctl(t, "stop", v.Service)
		p := startDev(l.Fixture)
		p.WaitLog(t, "connection refused", 0)
		harness.Ctl(t, "start", v.Service)
		waiting, _ := p.WaitLog(t, devWaiting, 0)
		if fix := waiting.Fields["fix"]; fix != nil {
			t.Errorf("the fix for a missing database is %q, want none", fix)
		}
		l.send("", "CREATE DATABASE shop")
		p.WaitLog(t, `"found":"table `, 0)
		l.migrateAndPublish("first")

		l.goose("", gooseReset)
		l.migrateAndPublish("down-and-up")

		l.send("shop", "CREATE TABLE fresh (id SERIAL PRIMARY KEY, aggregate_type VARCHAR(99), aggregate_id VARCHAR(99), event_type VARCHAR(99), payload TEXT)",
			strings.Replace(l.insertSQL("swapped"), "outbox", "fresh", 1), "DROP TABLE outbox", "ALTER TABLE fresh RENAME TO outbox")
		l.WaitKey("swapped")

		if v.IsPostgres() { // on MySQL a schema is a database
			l.send("shop", "DROP SCHEMA public CASCADE", "CREATE SCHEMA public")
			l.migrateAndPublish("drop-schema")

			l.RunPsql(fmt.Sprintf("pg_dump --schema-only --no-publications %[1]s > %[2]s && psql -v ON_ERROR_STOP=1 -c 'DROP SCHEMA public CASCADE; CREATE SCHEMA public' -f %[2]s %[1]s",
				"'"+l.url("shop")+"'", filepath.Join(t.TempDir(), "structure.sql")))
			l.send("shop", "DROP TABLE goose_db_version", l.insertSQL("from-dump"))
			l.WaitKey("from-dump")
		}

		l.dropDatabase()
		l.send("", "CREATE DATABASE shop")
		l.migrateAndPublish("drop-database")

		harness.Ctl(t, "discard", v.Service)
		harness.Ctl(t, "start", v.Service)
		l.send("", "CREATE DATABASE shop")
		l.migrateAndPublish("new-server")
		p.Stop(t)
	})
}

// Like a test suite, this drops and creates the table for each event. Only MySQL's log has the rows of a table that is
// dropped before dev has seen it, so on Postgres each round waits for its event.
//
//test:tier databases nightly=postgres,mysql-nogtid
func TestDevKeepsUpWithMigrationsDownAndUp(t *testing.T) {
	e2e.EachParallel(t, e2e.VariantsOn(0, "postgres", "mysql", "mysql-nogtid"), func(t *testing.T, v e2e.Variant) {
		v.Shape = harness.Plain
		f := newDevFixture(t, v)
		p := startPublishingDev(f, "OUTBOXD_LOG_LEVEL=info")
		var keys []string
		for i := range 10 {
			f.Exec("DROP TABLE outbox")
			f.DB.CreateOutbox(t, harness.Plain)
			keys = append(keys, fmt.Sprint("test-", i))
			f.CommitEvent(keys[i], 1)
			if v.IsPostgres() {
				f.WaitKey(keys[i])
			}
		}
		for _, key := range keys {
			f.WaitKey(key)
		}

		logged := len(p.Lines())
		f.Exec("DROP TABLE outbox")
		p.WaitLog(t, devStartsOver, logged)
		p.Stop(t)
		requireNoWarnings(t, p)
	})
}

// The pauses vary, so that the table vanishes at different steps of a start. That must neither end dev nor alarm its user.
//
//test:tier nightly
func TestDevSurvivesResetsWhileItStarts(t *testing.T) {
	e2e.EachParallel(t, e2e.DevServers, func(t *testing.T, v e2e.Variant) {
		f := newDevFixture(t, v)
		p := startDev(f, "OUTBOXD_LOG_LEVEL=info")
		for i := range 40 {
			f.Exec("DROP TABLE outbox")
			f.DB.CreateOutbox(t, harness.Plain)
			time.Sleep(time.Duration(i) * 4 * time.Millisecond)
		}
		f.CommitEvent("last", 1)
		f.WaitKey("last")
		p.Stop(t)
		requireNoWarnings(t, p)
	})
}

// The lock holds dev between finding the table and reading its columns, of which a dropped table has none.
func TestDevDoesNotBlameTheColumnsOfADroppedTable(t *testing.T) {
	t.Parallel()
	f := newDevFixture(t, e2e.Variant{Service: "postgres", Shape: harness.Plain})
	migration, err := f.DB.SQL().BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := migration.ExecContext(t.Context(), "LOCK pg_publication_rel"); err != nil {
		t.Fatal(err)
	}
	p := startDev(f, "OUTBOXD_LOG_LEVEL=info")
	harness.Eventually(t, "dev waits for the lock", func() bool {
		return f.QueryString("SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'relation'") != "0"
	})
	if _, err := migration.ExecContext(t.Context(), "DROP TABLE outbox"); err != nil {
		t.Fatal(err)
	}
	if err := migration.Commit(); err != nil {
		t.Fatal(err)
	}
	if line, _ := p.WaitLog(t, "waiting", 0); !strings.Contains(line.Text, "does not exist") {
		t.Errorf("dev logged %s", line.Text)
	}
	f.DB.CreateOutbox(t, harness.Plain)
	f.CommitEvent("after", 1)
	f.WaitKey("after")
	p.Stop(t)
}

// composeFragment is the service on the manual's page.
type composeFragment struct {
	Command     []string
	Environment map[string]string
	Healthcheck struct{ Test []string }
}

func readComposeFragment(t *testing.T) composeFragment {
	t.Helper()
	var file struct{ Services map[string]composeFragment }
	if err := yaml.Unmarshal([]byte(e2e.CodeBlocks(t, devPage, "Docker Compose", "yaml")[0]), &file); err != nil {
		t.Fatal(err)
	}
	return file.Services["outboxd"]
}

// TestDevWaitsForKafkaAndRefillsIt runs the manual's Compose service and its health check, with this test's addresses.
//
//test:tier nightly
func TestDevWaitsForKafkaAndRefillsIt(t *testing.T) {
	t.Parallel()
	harness.Disposable(t, "kafka")
	f := e2e.NewFixture(t, e2e.On("postgres"))
	service := readComposeFragment(t)
	for _, name := range []string{"OUTBOXD_SOURCE_URL", "OUTBOXD_KAFKA_BROKERS"} {
		service.Environment[name] = f.Env[name]
	}
	f.Env = service.Environment
	f.Env["OUTBOXD_HTTP_ADDR"] = harness.FreeAddr(t)
	healthy := func() bool {
		return harness.Start(t, f.CommandWithArgs(service.Healthcheck.Test[2:]...)).Wait(t) == 0
	}
	unhealthy := func() bool { return !healthy() }

	f.CommitEvent("existing", 1)
	harness.Ctl(t, "stop", "kafka")
	p := harness.Start(t, f.CommandWithArgs(service.Command...))
	_, line := p.WaitLog(t, devWaiting, 0)
	if healthy() {
		t.Error("healthy without Kafka")
	}
	f.Exec("ALTER TABLE outbox RENAME TO hidden") // a migration is not blocked meanwhile
	harness.Ctl(t, "start", "kafka")
	p.WaitLog(t, `"found":"table `, line)
	if healthy() {
		t.Error("healthy without a table")
	}
	f.Exec("ALTER TABLE hidden RENAME TO outbox")
	pasteWaitForDev(f)
	requireKeys(f, "existing")

	harness.AllowLoss(f.Topics...)
	harness.Ctl(t, "discard", "kafka")
	harness.Eventually(t, "the health check fails without Kafka", unhealthy)
	harness.Ctl(t, "start", "kafka")
	f.WaitKey("existing") // although no row was written
	harness.Eventually(t, "the health check succeeds again", healthy)

	// The topic exists again at the next check, so only its ID shows that it was replaced.
	f.CommitEvent("new", 1)
	f.WaitKey("new")
	harness.Never(t, "the health check fails", unhealthy)
	p.Signal(syscall.SIGSTOP)
	harness.DeleteTopic(t, f.Topics[0])
	harness.CreateTopics(t, e2e.Partitions, f.Topics[0])
	p.Signal(syscall.SIGCONT)
	f.WaitKey("existing")
	f.WaitKey("new")

	harness.Eventually(t, "the health check succeeds again", healthy)
	f.Exec("DROP TABLE outbox")
	harness.Eventually(t, "the health check fails without a table", unhealthy)
	p.Stop(t)
}

// pasteWaitForDev runs the manual's command for CI in a shell.
func pasteWaitForDev(f *e2e.Fixture) {
	f.T.Helper()
	bin := f.T.TempDir()
	if err := os.Symlink(harness.BinaryPath(f.T), filepath.Join(bin, "outboxd")); err != nil {
		f.T.Fatal(err)
	}
	shell := exec.CommandContext(f.T.Context(), "sh", "-c", e2e.CodeBlocks(f.T, devPage, "Waiting for it in CI", "sh")[0])
	shell.Env = []string{"PATH=" + bin + ":" + os.Getenv("PATH")}
	for name, value := range f.Env {
		shell.Env = append(shell.Env, name+"="+value)
	}
	if out, err := shell.CombinedOutput(); err != nil {
		f.T.Fatalf("%s: %v\n%s", shell, err, out)
	}
}
