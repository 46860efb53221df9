package e2e

import (
	"cmp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// startupFailure is a test case in which the first start fails.
type startupFailure struct {
	name     string
	prepare  func(f *fixture)
	settings []string
	exit     int      // defaults to 2
	texts    []string // the error code, then substrings of the last log line
}

func (c startupFailure) run(t *testing.T, v variant) {
	t.Run(c.name+"/"+v.service, func(t *testing.T) {
		t.Parallel()
		f := newFixture(t, v)
		if c.prepare != nil {
			c.prepare(f)
		}
		requireExit(t, f.start(c.settings...), cmp.Or(c.exit, 2), c.texts...)
	})
}

// useMissingDatabase points the source URL at a database that does not exist, and returns its name.
func (f *fixture) useMissingDatabase() string {
	url := f.env["OUTBOXD_SOURCE_URL"]
	slash := strings.LastIndexByte(url, '/')
	absent := strings.Replace(url[slash+1:], "test_", "absent_", 1)
	f.env["OUTBOXD_SOURCE_URL"] = url[:slash+1] + absent
	return absent
}

// These configuration errors stop the first start on every database.
func TestStartupErrorsOnEveryDatabase(t *testing.T) {
	t.Parallel()
	for _, c := range []startupFailure{
		{name: "wrong password", settings: []string{"OUTBOXD_SOURCE_PASSWORD=wrong"}, texts: []string{"access_denied"}},
		{name: "no such user", settings: []string{"OUTBOXD_SOURCE_USER=nobody-here"}, texts: []string{"access_denied"}},
		{name: "no such table", settings: []string{"OUTBOXD_TABLES=orders_outbox"}, texts: []string{"table_missing", "orders_outbox"}},
		{name: "unusable columns", prepare: func(f *fixture) {
			f.exec("CREATE TABLE letters (id INT PRIMARY KEY, body TEXT)")
			if f.isPostgres() {
				f.exec("ALTER TABLE letters OWNER TO cdc")
			}
		}, settings: []string{"OUTBOXD_TABLES=letters"}, texts: []string{"table_unusable", "letters"}},
		{name: "a view", prepare: func(f *fixture) {
			f.exec("CREATE VIEW seen AS SELECT * FROM outbox")
		}, settings: []string{"OUTBOXD_TABLES=seen"}, texts: []string{"table_unusable", "seen"}},
		{name: "resume without a checkpoint", settings: []string{"OUTBOXD_START=resume"}, exit: 3, texts: []string{"position_lost"}},
	} {
		for _, v := range allDatabases(2) {
			c.run(t, v)
		}
	}
}

func TestStartupErrorsOnPostgres(t *testing.T) {
	t.Parallel()
	postgres := func(f *fixture) *harness.Postgres { return f.db.(*harness.Postgres) }
	for _, c := range []startupFailure{
		{name: "no such database", prepare: func(f *fixture) { f.useMissingDatabase() }, texts: []string{"config_invalid", "absent_"}},
		{name: "no replication privilege", prepare: func(f *fixture) {
			f.exec("GRANT ALL ON DATABASE " + postgres(f).Name + " TO norights")
			f.exec("GRANT SELECT ON outbox TO norights")
			f.env["OUTBOXD_SOURCE_URL"] = f.db.URL("norights")
		}, texts: []string{"grant_missing", "REPLICATION"}},
		{name: "table owned by another role", prepare: func(f *fixture) {
			f.exec("ALTER TABLE outbox OWNER TO postgres")
			f.exec("GRANT SELECT ON outbox TO cdc")
		}, texts: []string{"grant_missing", "PUBLICATION"}},
		{name: "no SELECT privilege", prepare: func(f *fixture) {
			f.exec("ALTER TABLE outbox OWNER TO postgres")
		}, texts: []string{"grant_missing", "GRANT SELECT", "outbox"}},
		{name: "slot of another database", prepare: func(f *fixture) {
			other := harness.NewPostgres(f.t, f.db.Service())
			other.Exec(f.t, "SELECT pg_create_logical_replication_slot($1, 'pgoutput')", other.Name)
			f.env["OUTBOXD_POSTGRES_SLOT"] = other.Name
		}, texts: []string{"name_taken", "test_"}},
		{name: "slot of another plugin", prepare: func(f *fixture) {
			postgres(f).Exec(f.t, "SELECT pg_create_logical_replication_slot($1, 'test_decoding')", postgres(f).Name)
			f.env["OUTBOXD_POSTGRES_SLOT"] = postgres(f).Name
		}, texts: []string{"name_taken", "test_decoding"}},
		{name: "publication of another table", prepare: func(f *fixture) {
			f.exec("CREATE TABLE other (id INT)")
			f.exec("CREATE PUBLICATION taken FOR TABLE other")
			f.env["OUTBOXD_POSTGRES_PUBLICATION"] = "taken"
		}, texts: []string{"name_taken", "taken"}},
		{name: "auto-setup off", settings: []string{"OUTBOXD_AUTO_SETUP=false"}, texts: []string{"setup_needed", "CREATE PUBLICATION"}},
	} {
		c.run(t, on("postgres"))
	}
}

func TestStartupErrorsOnMySQL(t *testing.T) {
	t.Parallel()
	account := func(f *fixture) string { return f.db.(*harness.MySQL).Name }
	for _, c := range []startupFailure{
		{name: "no such database", prepare: func(f *fixture) {
			f.exec("GRANT SELECT ON " + f.useMissingDatabase() + ".* TO " + account(f))
		}, texts: []string{"table_missing", "absent_"}},
		{name: "no privileges", prepare: func(f *fixture) {
			f.env["OUTBOXD_SOURCE_URL"] = f.db.URL("norights")
		}, texts: []string{"grant_missing", "GRANT SELECT", "outbox", "norights"}},
		{name: "no SELECT privilege", prepare: func(f *fixture) {
			f.exec("REVOKE SELECT ON " + account(f) + ".* FROM " + account(f))
			f.exec("CREATE TABLE other (id INT)")
			f.exec("GRANT SELECT ON other TO " + account(f))
		}, texts: []string{"grant_missing", "GRANT SELECT", "outbox"}},
		{name: "no replication privilege", prepare: func(f *fixture) {
			f.exec("REVOKE REPLICATION SLAVE ON *.* FROM " + account(f))
		}, texts: []string{"grant_missing", "GRANT REPLICATION SLAVE ON *.* TO", "test_"}},
		{name: "no privilege to read the binlog position", prepare: func(f *fixture) {
			privilege := "REPLICATION CLIENT"
			if strings.HasPrefix(f.service, "mariadb") {
				privilege = "BINLOG MONITOR"
			}
			f.exec("REVOKE " + privilege + " ON *.* FROM " + account(f))
		}, texts: []string{"grant_missing", "GRANT ", " ON *.* TO"}},
		{name: "GTIDs required but off", prepare: func(f *fixture) {
			f.env["OUTBOXD_MYSQL_POSITION"] = "gtid"
		}, texts: []string{"server_setting", "gtid_mode"}},
		{name: "missing CA file", prepare: func(f *fixture) {
			f.env["OUTBOXD_SOURCE_URL"] += "?ssl-mode=VERIFY_CA&ssl-ca=absent.pem"
		}, texts: []string{"config_invalid", "absent.pem"}},
	} {
		for _, service := range []string{"mysql-nogtid", "mariadb"} {
			if c.name != "GTIDs required but off" || service == "mysql-nogtid" {
				c.run(t, on(service))
			}
		}
	}
}
