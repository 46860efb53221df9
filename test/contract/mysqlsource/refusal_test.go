package mysqlsource

import (
	"strings"
	"testing"

	protocol "github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/mysqlproxy"
)

// proxied returns a source that reaches the database through a proxy.
func (d testDB) proxied(t *testing.T, rules mysqlproxy.Rules) *mysql.Source {
	t.Helper()
	d.addr = mysqlproxy.Start(t, d.addr, rules)
	return newSource(t, d.config())
}

// refusing returns rules that refuse the statements that contain text.
func refusing(text string, code uint16, message string) mysqlproxy.Rules {
	return mysqlproxy.Rules{Handle: func(c *mysqlproxy.Command) *protocol.MyError {
		if strings.Contains(c.SQL, text) {
			return protocol.NewError(code, message)
		}
		return nil
	}}
}

// refusingCommand returns rules that refuse one kind of command.
func refusingCommand(command byte, code uint16, message string) mysqlproxy.Rules {
	return mysqlproxy.Rules{Handle: func(c *mysqlproxy.Command) *protocol.MyError {
		if c.Code == command {
			return protocol.NewError(code, message)
		}
		return nil
	}}
}

// replacing returns rules that replace texts in every statement.
func replacing(pairs ...string) mysqlproxy.Rules {
	replacer := strings.NewReplacer(pairs...)
	return mysqlproxy.Rules{Handle: func(c *mysqlproxy.Command) *protocol.MyError {
		c.SQL = replacer.Replace(c.SQL)
		return nil
	}}
}

// A server that can never work ends a start and fails setup and check, all with the same fix.
func TestPermanentRefusals(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, "mysql", smallTable)
	for name, c := range map[string]struct {
		rules   mysqlproxy.Rules
		id, fix string
	}{
		"Percona XtraDB Cluster": {refusing("GET_LOCK", 1105, "Percona-XtraDB-Cluster prohibits use of GET_LOCK with pxc_strict_mode = ENFORCING"), "mysql.lease", "pxc_strict_mode = 'MASTER'"},
		"MariaDB Galera":         {refusing("GET_LOCK", 1235, "This version of MariaDB doesn't yet support 'GET_LOCK in cluster (WSREP_ON=ON)'"), "mysql.lease", "Upgrade MariaDB"},
		"no GET_LOCK":            {refusing("GET_LOCK", 1305, "FUNCTION GET_LOCK does not exist"), "mysql.lease", "directly"},
		"GET_LOCK has no effect": {replacing("GET_LOCK(", "1 OR CONCAT("), "mysql.lease", "directly"},
		"unknown syntax":         {replacing("SET NAMES", "SET THE NAMES"), "mysql.reachable", "directly"},
		"unknown variable":       {replacing("@@binlog_row_image", "@@absent"), "mysql.binlog", "directly"},
		"no replication":         {refusingCommand(protocol.COM_REGISTER_SLAVE, 1047, "Unknown command"), "mysql.replication", "directly"},
		"Vitess":                 {mysqlproxy.Rules{Version: "8.0.30-Vitess"}, "mysql.reachable", "MySQL or MariaDB"},
		"PlanetScale":            {mysqlproxy.Rules{Version: "8.0.23-PlanetScale"}, "mysql.reachable", "MySQL or MariaDB"},
		"TiDB":                   {mysqlproxy.Rules{Version: "8.0.11-TiDB-v8.5.3"}, "mysql.reachable", "MySQL or MariaDB"},
		"ProxySQL query rules":   {refusing("@@log_bin", 9006, "ProxySQL Error: connection is locked to hostgroup 0 but trying to reach hostgroup 1"), "mysql.binlog", "fast_forward"},
	} {
		t.Run(name, func(t *testing.T) {
			s := d.proxied(t, c.rules)
			lease, err := s.Acquire(t.Context(), nil)
			if err == nil {
				_ = lease.Release(t.Context())
			}
			f := fault.As(err)
			if f == nil || f.Code != fault.CodeServerSetting || !strings.Contains(f.Fix.String(), c.fix) {
				t.Fatalf("acquire: %v", err)
			}
			if _, err := s.Setup(t.Context()); fault.As(err) == nil || fault.As(err).Fix.String() != f.Fix.String() {
				t.Errorf("setup: %v", err)
			}
			if r := resultOf(t, s, c.id); !hasFix([]preflight.Result{r}, f.Fix.String()) {
				t.Errorf("check %s: %+v", c.id, r)
			}
		})
	}
}

// ProxySQL keeps a session that holds a lock on one server, and recent versions forward the binlog.
func TestProxySQLIsAWarning(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, "mysql", smallTable)
	s := d.proxied(t, replacing("select @@version_comment limit 1", "SELECT '(ProxySQL)'"))
	if r := resultOf(t, s, "mysql.proxy"); r.Status != preflight.StatusWarn || !strings.Contains(strings.Join(r.FixLines(), " "), "fast_forward") {
		t.Errorf("check: %+v", r)
	}
	sourcesuite.Open(t, s, begin(t, s))
}

// The server fails to read an event for one connection, and has no difficulty with the next.
func TestUnreadableBinlogIsConfirmed(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, "mysql", smallTable)
	s := d.proxied(t, refusingCommand(protocol.COM_BINLOG_DUMP_GTID, 1236, "bogus data in log event"))
	if _, err := readUntilError(t, sourcesuite.Open(t, s, begin(t, s))); err == nil || fault.As(err) != nil {
		t.Errorf("got %v, want an error that is retried", err)
	}
}

func TestOperatorsSyntaxErrorIsNotBlamedOnTheServer(t *testing.T) {
	t.Parallel()
	const typo = "absent(id) ="
	c := newDatabase(t, "mysql", "CREATE TABLE outbox (id BIGINT PRIMARY KEY, aggregate_id VARCHAR(255), payload JSON)").config()
	c.Snapshot.Where = typo
	s := newSource(t, c)
	closeViewOnCleanup(t, s)
	_, beginErr := s.Begin(t.Context(), database.First{Mode: source.StartSnapshot})
	_, listErr := sourcesuite.List(t, s, database.Listing{Where: typo})
	for _, err := range []error{beginErr, listErr} {
		if !fault.Is(err, fault.CodeConfig) || strings.Contains(err.Error(), fault.CodeServerSetting) {
			t.Errorf("got %v, want only %s", err, fault.CodeConfig)
		}
	}
}

// These errors have the numbers of permanent ones.
func TestTemporaryRefusalsAreRetried(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, "mysql", smallTable)
	for message, code := range map[string]uint16{
		"WSREP has not yet prepared node for application use":                          1047,
		"The last transaction was aborted due to Zero Downtime Restart. Please retry.": 1105,
	} {
		_, err := d.proxied(t, refusing("GET_LOCK", code, message)).Acquire(t.Context(), nil)
		if err == nil || fault.As(err) != nil {
			t.Errorf("%s: %v", message, err)
		}
	}
}

func TestRefusedDumpIsNotRetried(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, "mysql", smallTable)
	s := d.proxied(t, refusingCommand(protocol.COM_BINLOG_DUMP_GTID, 1235, "command not supported"))
	if _, err := readUntilError(t, sourcesuite.Open(t, s, begin(t, s))); !fault.Is(err, fault.CodeServerSetting) {
		t.Errorf("got %v, want %s", err, fault.CodeServerSetting)
	}
}

func TestCheckLeavesTheLeaseAlone(t *testing.T) {
	t.Parallel()
	each(t, narrowed(flavors, "mysql"), func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		lease, err := newSource(t, d.config()).Acquire(t.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = lease.Release(t.Context()) }()
		if r := resultOf(t, newSource(t, d.config()), "mysql.lease"); r.ID == "" || r.Status != preflight.StatusOK || !lease.Valid() {
			t.Errorf("check: %+v; the lease is valid: %t", r, lease.Valid())
		}
	})
}

// Azure requires TLS by default.
func TestRequiredSecureTransport(t *testing.T) {
	t.Parallel()
	exclusive(t, "mysql")
	d := newDatabase(t, "mysql", smallTable)
	user := d.newAccount(t, "")
	d.session(t).setGlobal(t, "require_secure_transport", "ON")
	_, err := newSource(t, user.config(d, true, "ssl-mode=DISABLED")).Acquire(t.Context(), nil)
	if f := fault.As(err); f == nil || !strings.Contains(f.Fix.String(), "ssl-mode=REQUIRED") {
		t.Errorf("without TLS: %v", err)
	}
	begin(t, newSource(t, user.config(d, true, "")))
}

func TestUnsupportedAuthenticationPluginIsNotRetried(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, "mariadb", smallTable)
	user := d.newAccount(t, "")
	d.session(t, "SET sql_log_bin = 0").exec(t, "ALTER USER "+user.name+" IDENTIFIED VIA mysql_old_password USING '0123456789abcdef'")
	for _, s := range []*mysql.Source{newSource(t, user.config(d, true, "ssl-mode=DISABLED")), d.proxied(t, mysqlproxy.Rules{AuthPlugin: "parsec"})} {
		if _, err := s.Acquire(t.Context(), nil); !fault.Is(err, fault.CodeAccessDenied) || !strings.Contains(err.Error(), "authentication plugin") {
			t.Errorf("got %v, want %s", err, fault.CodeAccessDenied)
		}
	}
}

// MySQL with Galera, unlike MariaDB, needs log_replica_updates to log the other nodes' writes.
func TestWarnsOfMySQLGaleraNodeWithoutLogUpdates(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, "mysql", smallTable)
	s := d.proxied(t, mysqlproxy.Rules{Handle: func(c *mysqlproxy.Command) *protocol.MyError {
		c.Replace("@@global.log_slave_updates", "0")
		if strings.Contains(c.SQL, "'wsrep_") {
			c.SQL = "SELECT 'wsrep_provider', 'libgalera_smm.so' UNION SELECT 'wsrep_ready', 'ON' UNION SELECT 'wsrep_cluster_state_uuid', UUID()"
		}
		return nil
	}})
	if r := resultOf(t, s, "mysql.replica"); r.Status != preflight.StatusWarn {
		t.Errorf("check: %+v", r)
	}
}
