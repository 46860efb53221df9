package admin

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/prereq"
)

// warnIf returns a warning with found and fix if the condition holds, and otherwise a pass that says ok.
func warnIf(condition bool, id, ok, found string, fix ...fault.Advice) preflight.Result {
	if condition {
		return preflight.Warn(id, found, fix...)
	}
	return preflight.OK(id, ok)
}

// forProduction shortens a warning that a server gets with its own defaults, and so every new user. The text of check
// then has one line, and `outboxd help ID` has the statements. Fix keeps them for scripts. On a hosted server the steps
// stay, because they differ from those in the help.
func forProduction(server *client.Server, r preflight.Result) preflight.Result {
	if r.Status == preflight.StatusWarn && server.Provider == client.ProviderSelfManaged {
		r.StepsInHelp = true
	}
	return r
}

// checkSettings only warns, as do the other checks of settings: outboxd runs with them, but with weaker guarantees.
// wantsFile is set if OUTBOXD_MYSQL_POSITION asks for a file and offset.
func checkSettings(server *client.Server, wantsFile bool) []preflight.Result {
	rowMetadata := warnIf(server.RowMetadata != "FULL", "mysql.row_metadata",
		"the binlog includes column names",
		fmt.Sprintf("binlog_row_metadata is %s, so an unusual migration of the outbox can stop publishing", server.RowMetadata),
		rowMetadataFix(server))

	rowImage := warnIf(!server.LogsFullRows(), "mysql.row_image",
		"the binlog includes all columns of a row",
		fmt.Sprintf("binlog_row_image is %q: columns that an INSERT does not name are missing from the binlog",
			server.RowImage),
		server.SetVariable("binlog_row_image", "FULL"))

	return []preflight.Result{forProduction(server, rowMetadata), rowImage, checkGTIDs(server, wantsFile)}
}

func checkGTIDs(server *client.Server, wantsFile bool) preflight.Result {
	if wantsFile { // the operator has accepted what a failover then costs
		return preflight.Caveat(prereq.GTIDCheck, "OUTBOXD_MYSQL_POSITION asks for a file and offset, so a failover needs a recovery")
	}
	return forProduction(server, warnIf(!server.GTIDMode, prereq.GTIDCheck,
		"GTIDs are on",
		"gtid_mode is not ON, so publishing cannot continue by itself after a failover",
		server.EnableGTIDsFix(),
		fault.Do("If this connector has run before, its checkpoint must then be converted. The next check shows how.")))
}

func rowMetadataFix(server *client.Server) fault.Advice {
	fix := server.SetVariable("binlog_row_metadata", "FULL")
	if server.Provider == client.ProviderAzure {
		fix = fault.Join(fix, fault.Do("If Azure refuses that change, let outboxd catch up before you alter an outbox table with sql_log_bin=0."))
	}
	return fix
}

// checkSync reports whether the binlog survives a crash of the host. It has no result if the setting is unknown.
func checkSync(ctx context.Context, q *client.Session) []preflight.Result {
	value, err := q.QueryValue(ctx, "SELECT @@global.sync_binlog")
	if err != nil {
		return nil
	}
	server := q.Server()
	changeable := server.Provider != client.ProviderAurora
	return []preflight.Result{forProduction(server, warnIf(value != "1" && changeable, "mysql.sync_binlog",
		"each commit is on disk before it is published",
		fmt.Sprintf("sync_binlog is %s, so a crash of the host can lose rows whose events were already published", value),
		server.SetVariable("sync_binlog", "1")))}
}

const retentionCheck = "mysql.binlog_retention"

// minRetention lets outboxd be down overnight.
const minRetention = 24 * time.Hour

// checkRetention reports how long the server keeps its binlog.
func checkRetention(ctx context.Context, q *client.Session) preflight.Result {
	if q.Server().Provider.IsAWS() { // which ignores binlog_expire_logs_seconds
		const query = "SELECT value FROM mysql.rds_configuration WHERE name = 'binlog retention hours'"
		hours, err := q.QueryValue(ctx, query)
		return rdsRetention(q.Server(), hours, err)
	}
	seconds, err := q.QueryValue(ctx, "SELECT @@global.binlog_expire_logs_seconds")
	return serverRetention(q.Server(), seconds, err)
}

// serverRetention evaluates the result of a query for binlog_expire_logs_seconds.
func serverRetention(server *client.Server, text string, err error) preflight.Result {
	seconds, parseErr := strconv.ParseInt(text, 10, 64)
	if err != nil || parseErr != nil {
		return preflight.Warn(retentionCheck, "the binlog retention could not be determined", fault.SQL("", "SHOW VARIABLES LIKE '%expire_logs%'"))
	}

	const week = 7 * 24 * 60 * 60
	keepLonger := server.SetVariable("binlog_expire_logs_seconds", strconv.Itoa(week))
	retention := time.Duration(seconds) * time.Second
	onAzure := server.Provider == client.ProviderAzure
	switch {
	case seconds == 0 && onAzure:
		found := "binlog_expire_logs_seconds is 0, so Azure purges the binlog as soon as it has no reader"
		return preflight.Warn(retentionCheck, found, keepLonger)
	case seconds == 0:
		return preflight.OK(retentionCheck, "the server keeps its binlog until it is purged manually")
	case retention < minRetention:
		found := fmt.Sprintf("the server keeps its binlog for %s: events that it purges while outboxd is stopped are lost", retention)
		return preflight.Warn(retentionCheck, found, keepLonger)
	case onAzure:
		found := fmt.Sprintf("the server keeps its binlog for %s, unless Azure's accelerated logs are enabled", retention)
		return preflight.Caveat(retentionCheck, found)
	}
	return preflight.OK(retentionCheck, fmt.Sprintf("the server keeps its binlog for %s", retention))
}

// rdsRetention evaluates the result of a query for "binlog retention hours", which is "" if unset.
func rdsRetention(server *client.Server, text string, err error) preflight.Result {
	keepLonger := fault.SQL("", "CALL mysql.rds_set_configuration('binlog retention hours', 168)")
	hours, parseErr := strconv.Atoi(text)
	switch {
	case err != nil:
		found := fmt.Sprintf("this user cannot read \"binlog retention hours\"; unless it is set, %s purges binlogs that outboxd has not read", server.Provider)
		grant := fmt.Sprintf("GRANT SELECT ON mysql.rds_configuration TO %s;", server.QuotedAccount())
		return preflight.Warn(retentionCheck, found, fault.SQL("", grant))
	case parseErr != nil:
		found := fmt.Sprintf("\"binlog retention hours\" is not set, so %s purges the binlog as soon as it can",
			server.Provider)
		return preflight.Warn(retentionCheck, found, keepLonger)
	case time.Duration(hours)*time.Hour < minRetention:
		found := fmt.Sprintf("%s keeps the binlog for %d hours: events that it purges while outboxd is stopped are lost",
			server.Provider, hours)
		return preflight.Warn(retentionCheck, found, keepLonger)
	}
	return preflight.OK(retentionCheck, fmt.Sprintf("%s keeps the binlog for %d hours", server.Provider, hours))
}

// checkCluster reports whether standbys and failover work in a multi-primary cluster. hosts is the number in the URL.
func checkCluster(server *client.Server, hosts int) []preflight.Result {
	cluster := server.Cluster
	if !cluster.MultiPrimary {
		return nil
	}
	nodes := cmp.Or(cluster.Size, 2) // a cluster of unknown size is taken to have at least two
	allHosts := warnIf(hosts < nodes, "mysql.cluster_hosts",
		fmt.Sprintf("the lease is checked on all %d hosts of the URL", hosts),
		"the source URL omits nodes of a multi-primary cluster: two instances on different nodes could both publish",
		fault.Do("List every node in OUTBOXD_SOURCE_URL (mysql://user@node1,node2,node3/database), or run only one instance."))
	if !server.MariaDB {
		return []preflight.Result{allHosts}
	}

	domain := "1000" // any that differs from the node's own
	if cluster.LocalDomain == domain {
		domain = "1001"
	}
	sharedGTIDs := warnIf(!cluster.SharedGTIDs, "mysql.galera_gtid",
		"this node uses cluster-wide GTIDs",
		"wsrep_gtid_mode is OFF or wsrep_gtid_domain_id equals gtid_domain_id: if the nodes' GTIDs drift apart, outboxd stops instead of failing over",
		fault.Do("Make these changes on every node, while nothing writes."),
		server.SetVariable("wsrep_gtid_domain_id", domain),
		server.SetVariable("wsrep_gtid_mode", "ON"))
	return []preflight.Result{allHosts, sharedGTIDs}
}
