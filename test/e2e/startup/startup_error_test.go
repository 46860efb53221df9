package startup

import (
	"cmp"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// startupFailure is a test case in which the first start fails.
type startupFailure struct {
	name     string
	prepare  func(f *e2e.Fixture)
	settings []string
	exit     int      // defaults to 2
	texts    []string // the error code, then substrings of the last log line
}

func (c startupFailure) run(t *testing.T, v e2e.Variant) {
	t.Run(c.name+"/"+v.Service, func(t *testing.T) {
		t.Parallel()
		f := e2e.NewFixture(t, v)
		if c.prepare != nil {
			c.prepare(f)
		}
		e2e.RequireExit(t, f.Start(c.settings...), cmp.Or(c.exit, 2), c.texts...)
	})
}

// useMissingDatabase points the source URL at a database that does not exist, and returns its name.
func useMissingDatabase(f *e2e.Fixture) string {
	url := f.Env["OUTBOXD_SOURCE_URL"]
	slash := strings.LastIndexByte(url, '/')
	absent := strings.Replace(url[slash+1:], "test_", "absent_", 1)
	f.Env["OUTBOXD_SOURCE_URL"] = url[:slash+1] + absent
	return absent
}

// These configuration errors stop the first start on every database.
func TestStartupErrorsOnEveryDatabase(t *testing.T) {
	t.Parallel()
	for _, c := range []startupFailure{
		{name: "wrong password", settings: []string{"OUTBOXD_SOURCE_PASSWORD=wrong"}, texts: []string{"access_denied"}},
		{name: "no such user", settings: []string{"OUTBOXD_SOURCE_USER=nobody-here"}, texts: []string{"access_denied"}},
		{name: "no such table", settings: []string{"OUTBOXD_TABLES=orders_outbox"}, texts: []string{"table_missing", "orders_outbox"}},
		{name: "unusable columns", prepare: func(f *e2e.Fixture) {
			f.Exec("CREATE TABLE letters (id INT PRIMARY KEY, body TEXT)")
			if f.IsPostgres() {
				f.Exec("ALTER TABLE letters OWNER TO cdc")
			}
		}, settings: []string{"OUTBOXD_TABLES=letters"}, texts: []string{"table_unusable", "letters"}},
		{name: "a view", prepare: func(f *e2e.Fixture) {
			f.Exec("CREATE VIEW seen AS SELECT * FROM outbox")
		}, settings: []string{"OUTBOXD_TABLES=seen"}, texts: []string{"table_unusable", "seen"}},
		{name: "resume without a checkpoint", settings: []string{"OUTBOXD_START=resume"}, exit: 3, texts: []string{"position_lost"}},
	} {
		for _, v := range e2e.AllDatabases(2) {
			c.run(t, v)
		}
	}
}

func TestStartupErrorsOnPostgres(t *testing.T) {
	t.Parallel()
	postgres := func(f *e2e.Fixture) *harness.Postgres { return f.DB.(*harness.Postgres) }
	for _, c := range []startupFailure{
		{name: "no such database", prepare: func(f *e2e.Fixture) { useMissingDatabase(f) }, texts: []string{"config_invalid", "absent_"}},
		{name: "no replication privilege", prepare: func(f *e2e.Fixture) {
			f.Exec("GRANT ALL ON DATABASE " + postgres(f).Name + " TO norights")
			f.Exec("GRANT SELECT ON outbox TO norights")
			f.Env["OUTBOXD_SOURCE_URL"] = f.DB.URL("norights")
		}, texts: []string{"grant_missing", "REPLICATION"}},
		{name: "table owned by another role", prepare: func(f *e2e.Fixture) {
			f.Exec("ALTER TABLE outbox OWNER TO postgres")
			f.Exec("GRANT SELECT ON outbox TO cdc")
		}, texts: []string{"grant_missing", "PUBLICATION"}},
		{name: "no SELECT privilege", prepare: func(f *e2e.Fixture) {
			f.Exec("ALTER TABLE outbox OWNER TO postgres")
		}, texts: []string{"grant_missing", "GRANT SELECT", "outbox"}},
		{name: "slot of another database", prepare: func(f *e2e.Fixture) {
			other := harness.NewPostgres(f.T, f.DB.Service())
			other.Exec(f.T, "SELECT pg_create_logical_replication_slot($1, 'pgoutput')", other.Name)
			f.Env["OUTBOXD_POSTGRES_SLOT"] = other.Name
		}, texts: []string{"name_taken", "test_"}},
		{name: "slot of another plugin", prepare: func(f *e2e.Fixture) {
			postgres(f).Exec(f.T, "SELECT pg_create_logical_replication_slot($1, 'test_decoding')", postgres(f).Name)
			f.Env["OUTBOXD_POSTGRES_SLOT"] = postgres(f).Name
		}, texts: []string{"name_taken", "test_decoding"}},
		{name: "publication of another table", prepare: func(f *e2e.Fixture) {
			f.Exec("CREATE TABLE other (id INT)")
			f.Exec("CREATE PUBLICATION taken FOR TABLE other")
			f.Env["OUTBOXD_POSTGRES_PUBLICATION"] = "taken"
		}, texts: []string{"name_taken", "taken"}},
		{name: "auto-setup off", settings: []string{"OUTBOXD_AUTO_SETUP=false"}, texts: []string{"setup_needed", "CREATE PUBLICATION"}},
	} {
		c.run(t, e2e.On("postgres"))
	}
}

func TestStartupErrorsOnMySQL(t *testing.T) {
	t.Parallel()
	account := func(f *e2e.Fixture) string { return f.DB.(*harness.MySQL).Name }
	for _, c := range []startupFailure{
		{name: "no such database", prepare: func(f *e2e.Fixture) {
			f.Exec("GRANT SELECT ON " + useMissingDatabase(f) + ".* TO " + account(f))
		}, texts: []string{"table_missing", "absent_"}},
		{name: "no privileges", prepare: func(f *e2e.Fixture) {
			f.Env["OUTBOXD_SOURCE_URL"] = f.DB.URL("norights")
		}, texts: []string{"grant_missing", "GRANT SELECT", "outbox", "norights"}},
		{name: "no SELECT privilege", prepare: func(f *e2e.Fixture) {
			f.Exec("REVOKE SELECT ON " + account(f) + ".* FROM " + account(f))
			f.Exec("CREATE TABLE other (id INT)")
			f.Exec("GRANT SELECT ON other TO " + account(f))
		}, texts: []string{"grant_missing", "GRANT SELECT", "outbox"}},
		{name: "no replication privilege", prepare: func(f *e2e.Fixture) {
			f.Exec("REVOKE REPLICATION SLAVE ON *.* FROM " + account(f))
		}, texts: []string{"grant_missing", "GRANT REPLICATION SLAVE ON *.* TO", "test_"}},
		{name: "no privilege to read the binlog position", prepare: func(f *e2e.Fixture) {
			privilege := "REPLICATION CLIENT"
			if strings.HasPrefix(f.Service, "mariadb") {
				privilege = "BINLOG MONITOR"
			}
			f.Exec("REVOKE " + privilege + " ON *.* FROM " + account(f))
		}, texts: []string{"grant_missing", "GRANT ", " ON *.* TO"}},
		{name: "GTIDs required but off", prepare: func(f *e2e.Fixture) {
			f.Env["OUTBOXD_MYSQL_POSITION"] = "gtid"
		}, texts: []string{"server_setting", "gtid_mode"}},
		{name: "missing CA file", prepare: func(f *e2e.Fixture) {
			f.Env["OUTBOXD_SOURCE_URL"] += "?ssl-mode=VERIFY_CA&ssl-ca=absent.pem"
		}, texts: []string{"config_invalid", "absent.pem"}},
	} {
		for _, service := range []string{"mysql-nogtid", "mariadb"} {
			if c.name != "GTIDs required but off" || service == "mysql-nogtid" {
				c.run(t, e2e.On(service))
			}
		}
	}
}

// A supervisor restarts outboxd until the migrations have run, so the refused starts must leave nothing in its way.
func TestStartBeforeMigrationsNamesThem(t *testing.T) {
	e2e.EachParallel(t, e2e.AllDatabases(0), func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		if _, err := f.DB.SQL().ExecContext(t.Context(), "DROP TABLE outbox"); err != nil {
			t.Fatal(err)
		}
		noDatabase, err := url.Parse(f.DB.URL("cdc"))
		if err != nil {
			t.Fatal(err)
		}
		noDatabase.Path += "_absent"
		settings := []string{"OUTBOXD_TABLES=outbox", "OUTBOXD_TABLES=absent.outbox", "OUTBOXD_SOURCE_URL=" + noDatabase.String()}
		if !v.IsPostgres() { // the server admits that a database is missing only to a user with a grant on it
			noDatabase.User = url.UserPassword("cdc", "cdc-pw")
			settings = append(settings, "OUTBOXD_SOURCE_URL="+noDatabase.String())
		}
		for _, setting := range settings {
			p := f.Start(setting)
			if code := p.Wait(t); code != fault.ExitConfig {
				t.Errorf("%s: exit code %d, want %d", setting, code, fault.ExitConfig)
			}
			e2e.RequireText(t, p.Log(), "application's migrations", true)
		}

		f.DB.CreateOutbox(t, v.Shape)
		p := f.StartActive()
		f.Commit(10)
		f.Finish(p, "after the migrations", 0)
	})
}

func TestWrongKindOfServerIsNamed(t *testing.T) {
	t.Parallel()
	for _, service := range []string{"mysql", "mariadb"} {
		t.Run(service, func(t *testing.T) {
			f := e2e.NewFixture(t, e2e.On(service))
			for _, mode := range []string{"disable", "prefer", "require"} {
				p := f.Start("OUTBOXD_SOURCE_URL=postgres://cdc@" + f.DB.Addr() + "/shop?sslmode=" + mode)
				e2e.RequireExit(t, p, 2, "config_invalid", "is MySQL or MariaDB", "mysql://")
			}
		})
	}
	t.Run("postgres", func(t *testing.T) {
		f := e2e.NewFixture(t, e2e.On("postgres"))
		f.Start("OUTBOXD_SOURCE_URL=mysql://cdc@"+f.DB.Addr()+"/shop").WaitLog(t, "PostgreSQL needs postgres://", 0)
	})
}

func TestSetupBlamesItsOwnURL(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres"))
	for url, code := range map[string]string{
		"postgres://cdc@" + f.DB.Addr() + "/postgres": "access_denied",
		f.DB.URL("cdc") + "_absent":                   "config_invalid",
		f.DB.URL("cdc") + "?no_such_setting=1":        "config_invalid",
	} {
		c := f.Command("OUTBOXD_SETUP_URL=" + url)
		c.Args = []string{"setup", "--yes"}
		p := harness.Start(t, c)
		e2e.RequireExit(t, p, 2, code, "OUTBOXD_SETUP_URL")
		if strings.Contains(p.Log(), "OUTBOXD_SOURCE_") {
			t.Errorf("the error names a variable of the source: %s", p.Log())
		}
	}
}

func TestOversizedEventPrintsTheCommandsThatPublishIt(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.Env["OUTBOXD_KAFKA_COMPRESSION"] = "none"
	p := f.StartActive()
	f.CommitEvent("large", 2_000_000)
	e2e.RequireExit(t, p, 4, "event_refused", "the limit is 1 MiB", "outboxd skip --id")
	fix := regexp.MustCompile("`(kafka-configs.sh [^`]+)`.*? (OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=\\w+)").FindStringSubmatch(p.Log())
	if fix == nil {
		t.Fatal("the error lacks the command or the setting")
	}
	harness.RunKafkaCommand(t, fix[1])
	f.Start(fix[2])
	f.WaitDelivered()
}
