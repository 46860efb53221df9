package client

import (
	"context"
	"errors"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
)

// FixConnectDirectly is the fix for a server that lacks a feature of every supported one.
const FixConnectDirectly = "point OUTBOXD_SOURCE_URL directly at a MySQL or MariaDB server, not at a proxy or a compatible product; if it already is, report this error"

// rejectProduct refuses products that speak MySQL's protocol but serve no binlog, by the version in their greeting.
func rejectProduct(version string) error {
	for _, product := range [...]string{"Vitess", "PlanetScale", "TiDB"} {
		if strings.Contains(strings.ToLower(version), strings.ToLower(product)) {
			fix := "use a MySQL or MariaDB server, or " + product + "'s own change data capture"
			return fault.Config(fault.CodeServerSetting, fix, nil,
				"the server is %s, which outboxd does not support: it needs MySQL's binlog and locks", product)
		}
	}
	return nil
}

const fixProxySQL = "list the database servers themselves in OUTBOXD_SOURCE_URL, or set fast_forward = 1 for this user in ProxySQL's mysql_users"

// Proxy names the session-sharing proxy that q is connected to, or returns "". Whether outboxd works through it depends
// on its version and rules.
func (q *Session) Proxy(ctx context.Context) (name, fix string) {
	if rdsProxyHost.MatchString(hostOf(q.Addr)) {
		return "RDS Proxy", "use the instance endpoint, or Aurora's cluster endpoint, in OUTBOXD_SOURCE_URL"
	}
	// ProxySQL itself responds to exactly this text. If the session has failed, its next statement reports that.
	if comment, _ := q.QueryValue(ctx, "select @@version_comment limit 1"); strings.Contains(comment, "ProxySQL") {
		return "ProxySQL", fixProxySQL
	}
	return "", ""
}

// errHostgroupLocked is ProxySQL's error for a statement that its rules route away from the session's server.
const errHostgroupLocked = 9006

// explainUnsupported returns a fault if err says that the server lacks or forbids a feature, and otherwise err.
func explainUnsupported(err error) error {
	var my *mysql.MyError
	if !errors.As(err, &my) {
		return err
	}
	says := func(text string) bool { return strings.Contains(my.Message, text) }
	switch my.Code {
	case mysql.ER_UNKNOWN_ERROR: // also sent for temporary failures
		if says("pxc_strict_mode") {
			const fix = "SET GLOBAL pxc_strict_mode = 'MASTER'; -- on every node and in its configuration file; Percona intends this mode for clusters that write to one node"
			return fault.Config(fault.CodeServerSetting, fix, err,
				"Percona XtraDB Cluster forbids a statement that outboxd needs")
		}
	case errHostgroupLocked:
		if says("locked to hostgroup") {
			return fault.Config(fault.CodeServerSetting, fixProxySQL, err,
				"ProxySQL's query rules route the statements of one session to different servers")
		}
	case mysql.ER_UNKNOWN_COM_ERROR:
		if !says("WSREP") { // with that word it comes from a Galera node that is not ready, and is temporary
			return unsupportedError(err)
		}
	case mysql.ER_NOT_SUPPORTED_YET:
		if says("_LOCK in cluster") {
			return fault.Config(fault.CodeServerSetting, "upgrade MariaDB to the latest release of its series", err,
				"this MariaDB release forbids GET_LOCK in a Galera cluster, and the lease needs it")
		}
		return unsupportedError(err)
	case mysql.ER_PARSE_ERROR, mysql.ER_UNKNOWN_SYSTEM_VARIABLE, mysql.ER_SP_DOES_NOT_EXIST,
		mysql.ER_UNKNOWN_TABLE, mysql.ER_UNSUPPORTED_PS, mysql.ER_WRONG_VALUE_FOR_VAR,
		mysql.ER_INCORRECT_GLOBAL_LOCAL_VAR, mysql.ER_VARIABLE_IS_READONLY:
		return unsupportedError(err)
	}
	return err
}

func unsupportedError(err error) error {
	return fault.Config(fault.CodeServerSetting, FixConnectDirectly, err,
		"the server does not support a request that outboxd needs")
}
