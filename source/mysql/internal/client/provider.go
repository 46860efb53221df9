package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/fault"
)

// Provider is the service that hosts the server. It determines how settings are changed: no provider allows SET GLOBAL.
type Provider string

// The recognized providers.
const (
	ProviderSelfManaged Provider = ""
	ProviderRDS         Provider = "RDS"
	ProviderAurora      Provider = "Aurora"
	ProviderCloudSQL    Provider = "Cloud SQL"
	ProviderAzure       Provider = "Azure"
)

// IsAWS reports whether p is RDS or Aurora.
func (p Provider) IsAWS() bool { return p == ProviderRDS || p == ProviderAurora }

// detectProvider identifies the provider from the server itself, because its address may be a tunnel or an alias.
func detectProvider(version, basedir string, variables map[string]string) Provider {
	switch {
	case variables["aurora_version"] != "":
		return ProviderAurora
	case strings.HasPrefix(basedir, "/rdsdbbin"):
		return ProviderRDS
	case strings.Contains(version, "-google"):
		return ProviderCloudSQL
	case strings.Contains(version, "-azure"), variables["azure_server_name"] != "":
		return ProviderAzure
	}
	return ProviderSelfManaged
}

// SetVariable returns instructions for changing a server variable permanently.
func (v *Server) SetVariable(name, value string) fault.Advice {
	switch v.Provider {
	case ProviderRDS, ProviderAurora:
		return v.setParameter(name, value)
	case ProviderCloudSQL: // whose flags take values in lower case
		return fault.Run("", fmt.Sprintf("gcloud sql instances patch INSTANCE --database-flags=%s=%s # add the flags that are already set: this replaces them all", name, strings.ToLower(value)))
	case ProviderAzure:
		return fault.Run("", fmt.Sprintf("az mysql flexible-server parameter set --resource-group GROUP --server-name SERVER --name %s --value %s", name, value))
	}
	quoted := value
	if _, err := strconv.Atoi(value); err != nil {
		quoted = "'" + value + "'"
	}
	if v.MariaDB {
		return fault.SQL("", fmt.Sprintf("SET GLOBAL %s = %s; -- and %[1]s = %[3]s under [mysqld] in its configuration file", name, quoted, value))
	}
	return fault.SQL("", fmt.Sprintf("SET PERSIST %s = %s", name, quoted))
}

// setParameter is SetVariable for a parameter group of RDS or Aurora.
func (v *Server) setParameter(name, value string) fault.Advice {
	group := "the instance's custom DB parameter group"
	instance := "the instance"
	if v.Provider == ProviderAurora {
		group = "the custom DB cluster parameter group"
		instance = "the writer"
	}
	switch name { // AWS spells these two differently
	case "gtid_mode":
		name = "gtid-mode"
	case "binlog_order_commits":
		value = map[string]string{"ON": "1", "OFF": "0"}[value]
	}
	return fault.Do("Set %s to %s in %s, and reboot %s if its status is pending-reboot.", name, value, group, instance)
}

// EnableGTIDsFix returns the remaining steps to gtid_mode=ON. The mode changes only one step at a time.
func (v *Server) EnableGTIDsFix() fault.Advice {
	steps := []fault.Advice{
		v.SetVariable("enforce_gtid_consistency", "WARN"),
		fault.Do("Wait until the application has run its usual workload, and change any statement that the error log reports as violating GTID consistency. The next step rejects those."),
		v.SetVariable("enforce_gtid_consistency", "ON"),
	}
	if v.gtidModeName == "OFF" {
		steps = append(steps, v.SetVariable("gtid_mode", "OFF_PERMISSIVE"))
	}
	if v.gtidModeName != "ON_PERMISSIVE" {
		steps = append(steps, v.SetVariable("gtid_mode", "ON_PERMISSIVE"))
	}
	return fault.Join(fault.Join(steps...),
		fault.Do("Wait until no transaction without a GTID remains (the status variable Ongoing_anonymous_transaction_count is 0), and the replicas and any running outboxd have caught up."),
		v.SetVariable("gtid_mode", "ON"))
}

// enableBinlogFix returns instructions for enabling the binlog.
func (v *Server) enableBinlogFix() fault.Advice {
	switch v.Provider {
	case ProviderRDS:
		return fault.Run("", "aws rds modify-db-instance --db-instance-identifier INSTANCE --backup-retention-period 7 --apply-immediately # automated backups enable the binlog; this causes an outage")
	case ProviderAurora:
		return v.SetVariable("binlog_format", "ROW")
	case ProviderCloudSQL:
		return fault.Run("", "gcloud sql instances patch INSTANCE --enable-bin-log # needs automated backups, and restarts the instance")
	case ProviderAzure:
		return fault.Do("Point OUTBOXD_SOURCE_URL at the primary of a Flexible Server, whose binlog is always on.")
	}
	return fault.Do("Start the server with --log-bin.")
}

// LogUpdatesFix returns instructions for reading from a server that logs replicated changes.
func (v *Server) LogUpdatesFix() fault.Advice {
	fix := fault.Do("Point OUTBOXD_SOURCE_URL at the primary.")
	if v.Provider == ProviderSelfManaged {
		fix = fault.Join(fix, fault.Do("Or set %s = ON in this server's configuration and restart it.", v.LogUpdatesVariable()))
	}
	return fix
}

// The host names that AWS assigns to endpoints.
var (
	rdsProxyHost = regexp.MustCompile(`(?i)\.proxy-\w+\.[\w.-]*\brds\.[\w.-]*\bamazonaws\.com`)
	// auroraWriterHost does not match cluster-ro-… or cluster-custom-…, because \w excludes the hyphen.
	auroraWriterHost = regexp.MustCompile(`(?i)\.cluster-\w+\.[\w.-]*\brds\.[\w.-]*\bamazonaws\.com`)
)

func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	return host
}

// errAuroraFailover is retried: the DNS record of the cluster endpoint lags behind a failover.
var errAuroraFailover = errors.New("the Aurora cluster endpoint leads to a reader instance, which has no binlog")

// auroraReaderError returns the error for a session on addr that has reached an Aurora reader.
func auroraReaderError(addr string) error {
	if auroraWriterHost.MatchString(hostOf(addr)) {
		return errAuroraFailover
	}
	const fix = "Use the cluster (writer) endpoint in OUTBOXD_SOURCE_URL, not the reader endpoint or an instance endpoint."
	return fault.Config(fault.CodeServerSetting, fix, nil,
		"the server is an Aurora reader instance, and only the writer has a binlog")
}

// Proxy names the session-sharing proxy that q is connected to, or returns "". Whether outboxd works through it depends
// on its version and rules.
func (q *Session) Proxy(ctx context.Context) (name, fix string) {
	if rdsProxyHost.MatchString(hostOf(q.Addr)) {
		return "RDS Proxy", "Use the instance endpoint, or Aurora's cluster endpoint, in OUTBOXD_SOURCE_URL."
	}
	// ProxySQL itself responds to exactly this text. If the session has failed, its next statement reports that.
	if comment, _ := q.QueryValue(ctx, "select @@version_comment limit 1"); strings.Contains(comment, "ProxySQL") {
		return "ProxySQL", fixProxySQL
	}
	return "", ""
}

const fixProxySQL = "List the database servers themselves in OUTBOXD_SOURCE_URL, or set fast_forward = 1 for this user in ProxySQL's mysql_users."
