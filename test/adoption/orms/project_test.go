package orms

import (
	"bytes"
	"context"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	ormsPage = "events/orms.md"
	devPage  = "start/development.md"
)

func TestMain(m *testing.M) { harness.Main(m) }

// orm describes a project. name is its heading in the manual.
type orm struct {
	name, language string
	scenario       string // the command that runs the program
	orders         string // the aggregates' table
	publication    string // the migration that creates it
	migrateDown    string
}

var (
	django     = orm{"Django", "python", "python scenario.py", "shop_order", "shop/migrations/0002_outboxd.py", "python manage.py migrate shop zero"}
	sqlAlchemy = orm{"SQLAlchemy", "python", "python scenario.py", "orders", "migrations/versions/0002_outboxd.py", "alembic downgrade base"}
	knex       = orm{"Knex", "node", "node scenario.ts", "orders", "migrations/0002_outbox.ts", "npx knex migrate:rollback --all"}
)

// each runs a test with a new project for each of the ORMs, on Postgres and on MySQL.
func each(t *testing.T, orms []orm, test func(*testing.T, *project)) {
	t.Parallel()
	for _, o := range orms {
		for _, service := range []string{"postgres", "mysql"} {
			t.Run(o.name+"/"+service, func(t *testing.T) {
				t.Parallel()
				test(t, newProject(t, o, service))
			})
		}
	}
}

// project is an application with the manual's code, and its database.
type project struct {
	orm
	t        *testing.T
	db       harness.Database
	database string
	admin    url.URL // of the server
	dir      string
	env      map[string]string
}

func newProject(t *testing.T, o orm, service string) *project {
	t.Helper()
	tool := harness.Output(t, "../../support/services/ctl", "tool", "orms-"+o.language)
	p := &project{orm: o, t: t, db: harness.NewDatabase(t, service), dir: t.TempDir()}
	p.admin = parseURL(t, harness.RequireEnv(t, "OUTBOXD_TEST_"+strings.ToUpper(service)))
	p.database = parseURL(t, p.db.URL("cdc")).Path[1:]
	p.env = map[string]string{
		"PATH":               tool + "/bin:" + os.Getenv("PATH"),
		"HOME":               t.TempDir(),
		"DATABASE_URL":       p.adminURL(p.database),
		"npm_config_offline": "true",
	}
	harness.Output(t, "./assemble", strings.ToLower(o.name), p.dir)
	if o.language == "node" {
		p.run("ln -s " + tool + "/node_modules " + tool + "/package.json .")
	}
	return p
}

func parseURL(t *testing.T, text string) url.URL {
	t.Helper()
	u, err := url.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return *u
}

func (p *project) isPostgres() bool { return p.db.Service() == "postgres" }

func (p *project) adminURL(database string) string {
	u := p.admin
	u.Path = "/" + database
	return u.String()
}

// generateMigrations follows the manual, and returns its command that applies the migrations.
func (p *project) generateMigrations() (migrate string) {
	p.t.Helper()
	commands := e2e.CodeBlocks(p.t, ormsPage, p.name, "sh")
	if len(commands) == 1 { // the migration is written by hand
		return commands[0]
	}
	p.run("mv " + p.publication + " later")
	p.run(commands[0])
	if p.isPostgres() {
		p.run("mv later " + p.publication)
	}
	return commands[1]
}

// start starts a shell script in the project. wait returns its output.
func (p *project) start(script string) (wait func() (string, error)) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.t.Context(), harness.Patience)
	cmd := exec.CommandContext(ctx, "sh", "-ec", script)
	cmd.Dir = p.dir
	for name, value := range p.env {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	if err := cmd.Start(); err != nil {
		cancel()
		p.t.Fatal(err)
	}
	return func() (string, error) {
		defer cancel()
		err := cmd.Wait()
		return output.String(), err
	}
}

func (p *project) run(script string) {
	p.t.Helper()
	if output, err := p.start(script)(); err != nil {
		p.t.Fatalf("%s: %v\n%s", script, err, output)
	}
}

func (p *project) exec(statement string) {
	p.t.Helper()
	if _, err := p.db.SQL().Exec(statement); err != nil {
		p.t.Fatalf("%s: %v", statement, err)
	}
}

// startDev starts `outboxd dev` with its output in the file that the project's tests read.
func (p *project) startDev(database string, settings ...string) *harness.Process {
	p.t.Helper()
	p.env["EVENTS"] = filepath.Join(p.t.TempDir(), "events")
	p.run(`touch "$EVENTS"`)
	env := map[string]string{"OUTBOXD_SOURCE_URL": p.adminURL(database), "OUTBOXD_LOG_LEVEL": "info"}
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		env[name] = value
	}
	args := []string{"-c", `exec "$0" dev >>"$1"`, harness.BinaryPath(p.t), p.env["EVENTS"]}
	return harness.Start(p.t, harness.Command{Binary: "/bin/sh", Args: args, Env: env})
}

func (p *project) printedEvents() string {
	p.t.Helper()
	events, err := os.ReadFile(p.env["EVENTS"])
	if err != nil {
		p.t.Fatal(err)
	}
	return string(events)
}
