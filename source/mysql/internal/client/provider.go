package client

import (
	"fmt"
	"strconv"
	"strings"
)

// Provider is the service that hosts the server. It determines how settings are changed.
type Provider string

// The recognized providers.
const (
	ProviderSelfManaged Provider = ""
	ProviderRDS         Provider = "Amazon RDS or Aurora"
	ProviderCloudSQL    Provider = "Google Cloud SQL"
	ProviderAzure       Provider = "Azure Database for MySQL"
)

func detectProvider(version, basedir string) Provider {
	switch {
	case strings.HasPrefix(basedir, "/rdsdbbin"):
		return ProviderRDS
	case strings.Contains(version, "-google"):
		return ProviderCloudSQL
	case strings.Contains(version, "-azure"):
		return ProviderAzure
	}
	return ProviderSelfManaged
}

// SetVariable returns instructions for changing a server variable permanently.
func (v *Server) SetVariable(name, value string) string {
	switch {
	case v.Provider == ProviderRDS:
		return fmt.Sprintf("set %s to %s in the DB parameter group of the instance (Aurora: in the DB cluster parameter group)", name, value)
	case v.Provider == ProviderCloudSQL:
		return fmt.Sprintf("gcloud sql instances patch INSTANCE --database-flags=%s=%s # add the flags that are already set: this replaces them all", name, value)
	case v.Provider == ProviderAzure:
		return fmt.Sprintf("az mysql flexible-server parameter set --resource-group GROUP --server-name SERVER --name %s --value %s", name, value)
	}
	quoted := value
	if _, err := strconv.Atoi(value); err != nil {
		quoted = "'" + value + "'"
	}
	if v.MariaDB {
		return fmt.Sprintf("SET GLOBAL %s = %s; -- and %[1]s = %[3]s under [mysqld] in its configuration file", name, quoted, value)
	}
	return fmt.Sprintf("SET PERSIST %s = %s;", name, quoted)
}

// enableBinlogFix returns instructions for enabling the binlog.
func (v *Server) enableBinlogFix() string {
	switch v.Provider {
	case ProviderRDS:
		return "turn automated backups on (a backup retention period above 0); on Aurora set binlog_format to ROW in the DB cluster parameter group and restart the writer"
	case ProviderCloudSQL:
		return "gcloud sql instances patch INSTANCE --enable-bin-log"
	case ProviderAzure:
		return "use a Flexible Server, on which the binlog is always enabled"
	}
	return "start the server with --log-bin"
}
