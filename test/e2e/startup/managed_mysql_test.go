package startup

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/mysqlproxy"
)

// hostedMySQL describes a provider's server as it is created.
type hostedMySQL struct {
	service          string
	version, basedir string   // if not the real ones
	marker           string   // a variable that only this provider has
	defaults         []string // "variable = value"
	// enableBinlog is part of the fix that turns the binlog on, or "" if it starts on.
	enableBinlog string
	// setting matches the provider's way to change a variable, with its name and value.
	setting string
	// warning is a check whose fix is not applied.
	warning string
}

const (
	rdsSetting    = `^Set ([\w-]+) to (\w+) in the instance's custom DB parameter group`
	auroraSetting = `^Set ([\w-]+) to (\w+) in the custom DB cluster parameter group`
)

var hostedMySQLs = map[string]hostedMySQL{
	"RDS for MySQL": {service: "mysql-nogtid", basedir: "/rdsdbbin/mysql-8.4.2.R1/", defaults: []string{"binlog_format = MIXED", "gtid_mode = OFF_PERMISSIVE"},
		enableBinlog: "--backup-retention-period 7", setting: rdsSetting},
	"RDS for MariaDB": {service: "mariadb-defaults", basedir: "/rdsdbbin/mariadb-11.8.3.R1/", defaults: []string{"binlog_format = MIXED"},
		enableBinlog: "--backup-retention-period 7", setting: rdsSetting},
	// Many clusters never enable GTIDs, which takes two reboots.
	"Aurora": {service: "mysql-nogtid", basedir: "/rdsdbbin/oscar-8.0.mysql_aurora.3.08.2/", marker: "aurora_version", defaults: []string{"gtid_mode = OFF_PERMISSIVE"},
		enableBinlog: "Set binlog_format to ROW in the custom DB cluster", setting: auroraSetting, warning: "mysql.gtid"},
	"Cloud SQL": {service: "mysql", version: "8.4.2-google", defaults: []string{"binlog_row_metadata = MINIMAL", "binlog_expire_logs_seconds = 86400", "sync_binlog = 1"},
		enableBinlog: "--enable-bin-log", setting: `^gcloud sql instances patch INSTANCE --database-flags=(\w+)=([a-z0-9]+) `},
	// Azure is reported to refuse changes to binlog_row_metadata.
	"Azure": {service: "mysql-nogtid", marker: "azure_server_name", defaults: []string{"binlog_row_image = MINIMAL", "sync_binlog = 1"},
		setting: `^az mysql flexible-server parameter set .* --name (\w+) --value (\w+)$`, warning: "mysql.row_metadata"},
}

// masterPrivileges are those of the master user of RDS. The administrators of the other providers also have them.
const masterPrivileges = `SELECT, INSERT, UPDATE, DELETE, CREATE, DROP, RELOAD, PROCESS, REFERENCES, INDEX, ALTER, SHOW DATABASES, CREATE TEMPORARY TABLES,
	LOCK TABLES, EXECUTE, REPLICATION SLAVE, REPLICATION CLIENT, CREATE VIEW, SHOW VIEW, CREATE ROUTINE, ALTER ROUTINE, CREATE USER, EVENT, TRIGGER`

// hostedFixture is a fixture whose server imitates a provider's. The fixture's administrator stands in for the
// provider's API, and master is the customer's administrator.
type hostedFixture struct {
	*e2e.Fixture
	hostedMySQL
	master            *sql.DB
	binlogOff, reader atomic.Bool
}

func newHostedFixture(t *testing.T, provider hostedMySQL) *hostedFixture {
	harness.Exclusive(t, provider.service)
	h := &hostedFixture{Fixture: e2e.NewFixture(t, e2e.On(provider.service)), hostedMySQL: provider}
	h.execLater("PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY") // the server does not send those of another gtid_mode
	h.binlogOff.Store(provider.enableBinlog != "")
	for _, setting := range provider.defaults {
		name, value, _ := strings.Cut(setting, " = ")
		h.setGlobal(name, value)
	}
	if h.isAWS() {
		h.create("TABLE mysql.rds_configuration", "(name VARCHAR(100) PRIMARY KEY, value VARCHAR(100))")
		h.create("TABLE mysql.rds_heartbeat2", "(id INT PRIMARY KEY, value BIGINT)")
		h.create("PROCEDURE mysql.rds_set_configuration", "(n VARCHAR(30), v INT) UPDATE mysql.rds_configuration SET value = v WHERE name = n")
		h.Exec("INSERT INTO mysql.rds_configuration VALUES ('binlog retention hours', NULL)")
	}
	name := h.DB.(*harness.MySQL).Name
	h.create("USER master", "IDENTIFIED BY 'master-pw'")
	h.Exec("GRANT " + masterPrivileges + " ON *.* TO master WITH GRANT OPTION")
	h.Exec("REVOKE ALL PRIVILEGES, GRANT OPTION FROM " + name)
	var err error
	if h.master, err = sql.Open("mysql", "master:master-pw@tcp("+h.DB.Addr()+")/"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = h.master.Close() })
	throughMySQLProxy(h.Fixture, h.imitate)
	return h
}

// throughMySQLProxy sends the connector's commands through handle.
func throughMySQLProxy(f *e2e.Fixture, handle func(*mysqlproxy.Command) *mysql.MyError) {
	proxy := mysqlproxy.Start(f.T, f.DB.Addr(), mysqlproxy.Rules{Handle: handle})
	f.Env["OUTBOXD_SOURCE_URL"] = strings.Replace(f.Env["OUTBOXD_SOURCE_URL"], f.DB.Addr(), proxy, 1)
}

func (h *hostedFixture) isAWS() bool { return h.basedir != "" }

// imitate substitutes the variables that a running server cannot change.
func (h *hostedFixture) imitate(c *mysqlproxy.Command) *mysql.MyError {
	if h.version != "" {
		c.Replace("@@version,", "'"+h.version+"',")
	}
	if h.basedir != "" {
		c.Replace("@@basedir", "'"+h.basedir+"'")
	}
	if h.marker != "" && strings.HasPrefix(c.SQL, "SHOW GLOBAL VARIABLES") && strings.Contains(c.SQL, h.marker) {
		c.SQL = "SELECT '" + h.marker + "', 'set' UNION SELECT 'binlog_row_metadata', @@binlog_row_metadata"
	}
	if h.binlogOff.Load() || h.reader.Load() {
		c.Replace("@@log_bin", "0")
	}
	if h.reader.Load() {
		c.Replace("@@global.innodb_read_only", "1")
	}
	return nil
}

// execLater runs a statement when the test ends.
func (h *hostedFixture) execLater(statement string) {
	h.T.Cleanup(func() {
		if _, err := h.DB.SQL().ExecContext(context.Background(), statement); err != nil {
			h.T.Errorf("%s: %v", statement, err)
		}
	})
}

func (h *hostedFixture) create(object, definition string) {
	h.T.Helper()
	h.Exec("CREATE " + object + " " + definition)
	h.execLater("DROP " + object)
}

// setGlobal changes a variable until the test ends, and makes the application reconnect.
func (h *hostedFixture) setGlobal(name, value string) {
	h.T.Helper()
	before := h.QueryString("SELECT @@global." + name)
	h.Exec("SET GLOBAL " + name + " = " + value)
	h.execLater("SET GLOBAL " + name + " = " + before)
	h.DB.SQL().SetMaxIdleConns(0)
	h.DB.SQL().SetMaxIdleConns(20)
}

// problems runs check and returns its failures and warnings about the database.
func (h *hostedFixture) problems() (results []preflight.JSON) {
	h.T.Helper()
	p := harness.Start(h.T, h.CommandWithArgs("check", "--json"))
	p.Wait(h.T)
	if err := json.Unmarshal([]byte(p.Stdout()), &results); err != nil {
		h.T.Fatalf("check printed %q: %v", p.Stdout(), err)
	}
	return slices.DeleteFunc(results, func(r preflight.JSON) bool {
		return r.Status == preflight.StatusOK || r.ID == h.warning || !strings.HasPrefix(r.ID, "mysql.") && !strings.HasPrefix(r.ID, "table.")
	})
}

// follow applies one printed fix with only the means that the provider's customer has.
func (h *hostedFixture) follow(fix string) {
	h.T.Helper()
	h.T.Logf("fix: %s", fix)
	switch setting := regexp.MustCompile(h.setting).FindStringSubmatch(fix); {
	case h.binlogOff.Load() && strings.Contains(fix, h.enableBinlog):
		h.binlogOff.Store(false)
	case setting != nil:
		h.setGlobal(strings.ReplaceAll(setting[1], "-", "_"), setting[2])
	case strings.HasPrefix(fix, "Wait until"), strings.HasPrefix(fix, "If this connector has run before"):
	default:
		if _, err := h.master.ExecContext(h.T.Context(), fix); err != nil {
			h.T.Fatalf("%s: %v", fix, err)
		}
	}
}

// heartbeat writes as RDS does every few minutes: in statement format, whatever binlog_format is.
func (h *hostedFixture) heartbeat() {
	h.T.Helper()
	conn, err := h.DB.SQL().Conn(h.T.Context())
	if err != nil {
		h.T.Fatal(err)
	}
	defer conn.Close()
	insert := "INSERT INTO mysql.rds_heartbeat2(id, value) values (1, 2) ON DUPLICATE KEY UPDATE value = value + 1"
	if strings.HasPrefix(h.DB.Service(), "mariadb") {
		insert = "SET STATEMENT max_statement_time=60 FOR " + insert
	}
	for _, statement := range []string{"SET binlog_format = STATEMENT", insert, "SET binlog_format = ROW"} {
		if _, err := conn.ExecContext(h.T.Context(), statement); err != nil {
			h.T.Fatalf("%s: %v", statement, err)
		}
	}
}

// From a provider's defaults and a user without privileges, the printed fixes lead to a clean check, and then every
// command works. Nobody has SUPER. The commands' privileges differ only between MySQL and MariaDB, so the usual cases
// try them on RDS, which offers both.
//
//test:tier nightly
func TestHostedMySQLNeedsOnlyPrintedFixes(t *testing.T) {
	t.Parallel()
	for name, provider := range hostedMySQLs {
		if provider.setting == rdsSetting && harness.ExtraCases() {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHostedFixture(t, provider)
			h.WithTopics()
			h.Env["OUTBOXD_START"], h.Env["OUTBOXD_PURGE_AFTER"] = "snapshot", "7d" // check then requires the privileges for purge
			followed := map[string]bool{}
			for problems := h.problems(); len(problems) > 0; problems = h.problems() {
				for _, r := range problems {
					key := fmt.Sprint(r.Fix)
					if followed[key] {
						t.Fatalf("the fix did not help: %+v", r)
					}
					followed[key] = true
					for _, fix := range r.Fix {
						h.follow(fix)
					}
				}
			}
			delete(h.Env, "OUTBOXD_PURGE_AFTER")
			h.Run(0, "setup", "--yes")

			h.CommitOld("before", 10)
			p := h.StartActive()
			h.WaitDelivered()
			if h.isAWS() {
				h.heartbeat()
			}
			h.CommitOld("streamed", 10)
			h.WaitDelivered()
			p.Stop(t)
			if n := e2e.CountWarnings(p, "statement"); n > 0 {
				t.Errorf("%d warnings about the heartbeat:\n%s", n, p.Log())
			}

			if provider.setting != rdsSetting && !harness.ExtraCases() {
				h.RequireDelivered(name, h.CommittedEvents(), 0)
				return
			}

			h.CommitOld("purged", 10)
			h.LosePosition()
			e2e.RequireExit(t, h.Start(), 3, "position_lost", "outboxd recover")
			h.RecoverJSON(0, map[string]int{"delivered": 20, "fromTable": 10})
			h.Verify(0)
			h.RequireDelivered(name, h.CommittedEvents(), 0)
			h.RequirePurge(30, e2e.RowCounts{})
		})
	}
}

// A reader reports log_bin as off, although the cluster's parameters are right.
func TestAuroraReaderIsRefused(t *testing.T) {
	t.Parallel()
	h := &hostedFixture{Fixture: e2e.NewFixture(t, e2e.On("mysql")), hostedMySQL: hostedMySQLs["Aurora"]}
	h.reader.Store(true)
	throughMySQLProxy(h.Fixture, h.imitate)
	e2e.RequireExit(t, h.Start(), 2, "server_setting", "Aurora reader", "cluster (writer) endpoint")
}

// The proxy forbids GET_LOCK as Percona XtraDB Cluster does, until check has printed the right statement.
func TestPerconaClusterNeedsMasterMode(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).WithTopics()
	var master atomic.Bool
	throughMySQLProxy(f, func(c *mysqlproxy.Command) *mysql.MyError {
		if strings.Contains(c.SQL, "GET_LOCK") && !master.Load() {
			return mysql.NewError(1105, "Percona-XtraDB-Cluster prohibits use of GET_LOCK with pxc_strict_mode = ENFORCING")
		}
		return nil
	})
	e2e.RequireExit(t, f.Start(), 2, "server_setting", "GET_LOCK", "pxc_strict_mode = 'MASTER'")
	master.Store(strings.HasPrefix(f.RequireFix(f.Run(2, "check"), "mysql.lease"), "SET GLOBAL pxc_strict_mode = 'MASTER';"))
	f.Run(0, "check")
	f.DeliverAndStop(10)
}
