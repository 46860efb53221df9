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
	undo     string // a statement that keeps the cause from later cases
	settings []string
	exit     int      // defaults to 2
	texts    []string // the error code, then substrings of the last log line
}

// requireStartupFailures runs the cases in turn on one database. Each has its own environment and working directory.
func requireStartupFailures(shared *e2e.Fixture, cases []startupFailure) {
	for _, c := range cases {
		shared.T.Run(c.name, func(t *testing.T) {
			f := shared.CopyWith()
			f.T, f.Dir = t, t.TempDir()
			if c.prepare != nil {
				c.prepare(f)
			}
			if c.undo != "" {
				defer f.Exec(c.undo)
			}
			e2e.RequireExit(t, f.Start(c.settings...), cmp.Or(c.exit, 2), c.texts...)
		})
	}
}

// useMissingDatabase points the source URL at a database that does not exist, and returns its name.
func useMissingDatabase(f *e2e.Fixture) string {
	url := f.Env["OUTBOXD_SOURCE_URL"]
	slash := strings.LastIndexByte(url, '/')
	absent := strings.Replace(url[slash+1:], "test_", "absent_", 1)
	f.Env["OUTBOXD_SOURCE_URL"] = url[:slash+1] + absent
	return absent
}

// commonStartupFailures are the configuration errors that stop the first start on every database.
func commonStartupFailures() []startupFailure {
	return []startupFailure{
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
	}
}

func TestStartupErrorsOnPostgres(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres"))
	database := e2e.DatabaseName(f.DB)
	requireStartupFailures(f, append(commonStartupFailures(), []startupFailure{
		{name: "no such database", prepare: func(f *e2e.Fixture) { useMissingDatabase(f) }, texts: []string{"config_invalid", "absent_"}},
		{name: "no replication privilege", prepare: func(f *e2e.Fixture) {
			f.Exec("GRANT ALL ON DATABASE " + database + " TO norights")
			f.Exec("GRANT SELECT ON outbox TO norights")
			f.Env["OUTBOXD_SOURCE_URL"] = f.DB.URL("norights")
		}, texts: []string{"grant_missing", "REPLICATION"}},
		{name: "no SELECT privilege", prepare: func(f *e2e.Fixture) {
			f.Exec("ALTER TABLE outbox OWNER TO postgres")
		}, undo: "ALTER TABLE outbox OWNER TO cdc", texts: []string{"grant_missing", "GRANT SELECT", "outbox"}},
		{name: "table owned by another role", prepare: func(f *e2e.Fixture) {
			f.Exec("ALTER TABLE outbox OWNER TO postgres")
			f.Exec("GRANT SELECT ON outbox TO cdc")
		}, undo: "ALTER TABLE outbox OWNER TO cdc", texts: []string{"grant_missing", "PUBLICATION"}},
		{name: "auto-setup off", settings: []string{"OUTBOXD_AUTO_SETUP=false"}, texts: []string{"setup_needed", "CREATE PUBLICATION"}},
		{name: "publication of another table", prepare: func(f *e2e.Fixture) {
			f.Exec("CREATE TABLE other (id INT)")
			f.Exec("CREATE PUBLICATION taken FOR TABLE other")
			f.Env["OUTBOXD_POSTGRES_PUBLICATION"] = "taken"
		}, undo: "DROP PUBLICATION taken", texts: []string{"name_taken", "taken"}},
		{name: "slot of another database", prepare: func(f *e2e.Fixture) {
			other := harness.NewPostgres(f.T, f.DB.Service())
			other.Exec(f.T, "SELECT pg_create_logical_replication_slot($1, 'pgoutput')", other.Name)
			f.Env["OUTBOXD_POSTGRES_SLOT"] = other.Name
		}, texts: []string{"name_taken", "test_"}},
		{name: "slot of another plugin", prepare: func(f *e2e.Fixture) {
			f.Exec("SELECT pg_create_logical_replication_slot($1, 'test_decoding')", database)
			f.Env["OUTBOXD_POSTGRES_SLOT"] = database
		}, texts: []string{"name_taken", "test_decoding"}},
	}...))
}

//test:tier nightly=mysql-nogtid
func TestStartupErrorsOnMySQL(t *testing.T) {
	e2e.EachParallel(t, e2e.VariantsOn(1, "mysql-nogtid", "mariadb"), func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v)
		account, monitor := e2e.DatabaseName(f.DB), "REPLICATION CLIENT"
		if v.Service == "mariadb" {
			monitor = "BINLOG MONITOR"
		}
		without := func(name, privilege string, texts ...string) startupFailure {
			return startupFailure{
				name:    name,
				prepare: func(f *e2e.Fixture) { f.Exec("REVOKE " + privilege + " FROM " + account) },
				undo:    "GRANT " + privilege + " TO " + account,
				texts:   append([]string{"grant_missing"}, texts...),
			}
		}
		f.Exec("CREATE TABLE other (id INT)")
		f.Exec("GRANT SELECT ON other TO " + account) // the account can then use the database without SELECT on the outbox
		cases := append(commonStartupFailures(), []startupFailure{
			{name: "no such database", prepare: func(f *e2e.Fixture) {
				f.Exec("GRANT SELECT ON " + useMissingDatabase(f) + ".* TO " + account)
			}, texts: []string{"table_missing", "absent_"}},
			{name: "no privileges", settings: []string{"OUTBOXD_SOURCE_URL=" + f.DB.URL("norights")}, texts: []string{"grant_missing", "GRANT SELECT", "outbox", "norights"}},
			without("no SELECT privilege", "SELECT ON "+account+".*", "GRANT SELECT", "outbox"),
			without("no replication privilege", "REPLICATION SLAVE ON *.*", "GRANT REPLICATION SLAVE ON *.* TO", "test_"),
			without("no privilege to read the binlog position", monitor+" ON *.*", "GRANT "+monitor+" ON *.* TO"),
			without("neither privilege", "REPLICATION SLAVE, "+monitor+" ON *.*", "GRANT REPLICATION SLAVE, "+monitor+" ON *.* TO"),
			{name: "missing CA file", prepare: func(f *e2e.Fixture) {
				f.Env["OUTBOXD_SOURCE_URL"] += "?ssl-mode=VERIFY_CA&ssl-ca=absent.pem"
			}, texts: []string{"config_invalid", "absent.pem"}},
		}...)
		for _, mode := range []string{"disable", "prefer", "require"} {
			cases = append(cases, startupFailure{
				name:     "a Postgres URL with sslmode " + mode,
				settings: []string{"OUTBOXD_SOURCE_URL=postgres://cdc@" + f.DB.Addr() + "/shop?sslmode=" + mode},
				texts:    []string{"config_invalid", "is MySQL or MariaDB", "mysql://"},
			})
		}
		if v.Service == "mysql-nogtid" {
			cases = append(cases, startupFailure{name: "GTIDs required but off", settings: []string{"OUTBOXD_MYSQL_POSITION=gtid"}, texts: []string{"server_setting", "gtid_mode"}})
		}
		requireStartupFailures(f, cases)
	})
}

// A supervisor restarts outboxd until the migrations have run, so the refused starts must leave nothing in its way.
//
//test:tier nightly=mysql
func TestStartBeforeMigrationsNamesThem(t *testing.T) {
	e2e.EachParallel(t, e2e.BothSources(0), func(t *testing.T, v e2e.Variant) {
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

func TestPostgresBehindAMySQLURLIsNamed(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres"))
	f.Start("OUTBOXD_SOURCE_URL=mysql://cdc@"+f.DB.Addr()+"/shop").WaitLog(t, "PostgreSQL needs postgres://", 0)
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

// The instance exits, which is the condition of OutboxdDown and OutboxdAbsent.
func TestOversizedEventPrintsTheCommandsThatPublishIt(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.Env["OUTBOXD_KAFKA_COMPRESSION"] = "none"
	f.EnableCommands()
	p := f.StartActive()
	f.CommitEvent("large", 2_000_000)
	e2e.RequireExit(t, p, 4, "event_refused", "the limit is 1 MiB", "outboxd skip --id")
	e2e.RequireExit(t, f.RunProcess(1, "status"), 1, "not_reached", "Start outboxd", "the fix at the end of its log")
	fix := regexp.MustCompile("`(kafka-configs.sh [^`]+)`.*? (OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=\\w+)").FindStringSubmatch(p.Log())
	if fix == nil {
		t.Fatal("the error lacks the command or the setting")
	}
	harness.RunKafkaCommand(t, fix[1])
	p = f.StartActive(fix[2])
	f.WaitDelivered()
	f.WaitMetric(p, "outboxd_up", 1)
}
