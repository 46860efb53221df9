package advice

// This file lists the managed Postgres services: how to recognize each, and how to word a fix for it. A signature is an
// SQL condition that holds on the service's servers. Provider documents the other fields.

const (
	rdsSignature   = "pg_catalog.to_regrole('rds_replication') IS NOT NULL"
	rdsReplication = "as the master user: GRANT rds_replication TO %s"
	rdsNetwork     = "the instance's security group must admit this host"
	alterRole      = "ALTER ROLE %s REPLICATION"
)

var rdsHosts = []string{".rds.amazonaws.com"}

// providers is in the order of precedence, for a server that has several signatures.
var providers = []Provider{
	{
		Name:        "Amazon Aurora",
		signature:   rdsSignature + " AND pg_catalog.to_regproc('aurora_version') IS NOT NULL",
		hosts:       rdsHosts,
		sharesHosts: true,
		admin:       "the master user",
		replication: rdsReplication,
		set:         "set %s to %s in the custom DB cluster parameter group",
		restart:     ", then reboot the writer instance",
		special: map[string]string{
			"wal_level": "set rds.logical_replication to 1 in a custom DB cluster parameter group, then reboot the writer instance",
		},
		access:   "that the role is not a member of rds_iam, unless OUTBOXD_SOURCE_AUTH is aws-iam",
		Network:  rdsNetwork,
		Direct:   "use the cluster's writer endpoint instead of the RDS Proxy endpoint",
		SlotLoss: "On Aurora, a major version upgrade can require dropping the slot",
	},
	{
		Name:        "Amazon RDS",
		signature:   rdsSignature,
		hosts:       rdsHosts,
		pooler:      ".proxy-",
		admin:       "the master user",
		replication: rdsReplication,
		set:         "set %s to %s in the custom DB parameter group (the DB cluster parameter group of a Multi-AZ cluster)",
		restart:     ", then reboot the instance",
		special: map[string]string{
			"wal_level": "set rds.logical_replication to 1 in a custom DB parameter group (the DB cluster parameter group of a Multi-AZ cluster), then reboot the instance",
		},
		access:   "that the role is not a member of rds_iam, unless OUTBOXD_SOURCE_AUTH is aws-iam",
		Network:  rdsNetwork,
		Direct:   "use the instance or writer endpoint instead of the RDS Proxy endpoint",
		SlotLoss: "On RDS, a major version upgrade can require dropping the slot, and a promoted read replica has only failover slots (PostgreSQL 17)",
	},
	{
		Name:        "Cloud SQL",
		signature:   "pg_catalog.to_regrole('cloudsqlsuperuser') IS NOT NULL",
		hosts:       []string{".sql.goog", "/cloudsql/"},
		admin:       "a member of cloudsqlsuperuser",
		replication: "as a member of cloudsqlsuperuser, such as postgres: " + alterRole,
		set:         "set the database flag %s to %s (Edit > Flags in the Cloud SQL console)",
		restart:     ", which restarts the instance",
		special: map[string]string{
			"wal_level": "set the database flag cloudsql.logical_decoding to on (Edit > Flags in the Cloud SQL console), which restarts the instance",
		},
		access:   "the instance's SSL mode",
		Network:  "connect through the Cloud SQL Auth Proxy, a private IP or an authorized network",
		Direct:   "use the instance's port 5432 instead of a connection pool",
		SlotLoss: "On Cloud SQL, do not expect the slot on a restored instance or a promoted replica",
	},
	{
		Name:        "Azure Database for PostgreSQL",
		signature:   "pg_catalog.to_regrole('azure_pg_admin') IS NOT NULL",
		hosts:       []string{".postgres.database.azure.com"},
		admin:       "the server's admin user",
		replication: "as the server's admin user: " + alterRole,
		set:         "set the server parameter %s to %s (Server parameters in the Azure portal)",
		restart:     ", then restart the server",
		special: map[string]string{
			"max_slot_wal_keep_size": "add storage: max_slot_wal_keep_size is read-only on Azure",
		},
		access:   "the server's firewall rules",
		Network:  "the server's firewall rules or virtual network must admit this host",
		Direct:   "use port 5432 instead of the built-in PgBouncer's 6432",
		SlotLoss: "Azure drops an inactive slot when storage is nearly full, and a failover loses the slot unless it is synchronized: on PostgreSQL 17 and later set OUTBOXD_POSTGRES_FAILOVER_SLOT=true and the server parameters sync_replication_slots and hot_standby_feedback; before 17, enable pg_failover_slots",
	},
	{
		Name:        "Neon",
		signature:   "pg_catalog.to_regrole('neon_superuser') IS NOT NULL",
		hosts:       []string{".neon.tech"},
		pooler:      "-pooler.",
		admin:       "a member of neon_superuser",
		replication: "use a role that was created in the Neon Console, CLI or API instead of %s: only those may replicate",
		set:         "ask Neon support to set %s to %s",
		special: map[string]string{
			"wal_level": "enable Settings > Logical Replication in the Neon Console, which restarts the project's computes",
		},
		access:   "the project's IP Allow list",
		Network:  "the project's IP Allow list, if it has one, must admit this host",
		Direct:   "remove -pooler from the host name",
		SlotLoss: "Neon removes a slot that has been inactive for about 40 hours, and restoring a branch removes its slots",
	},
	{
		Name:        "Supabase",
		signature:   "pg_catalog.to_regrole('supabase_admin') IS NOT NULL",
		hosts:       []string{".supabase.co"},
		pooler:      ".pooler.", // also matches .supabase.com
		admin:       "postgres",
		replication: "as postgres: " + alterRole,
		set:         "run `supabase postgres-config update --experimental --config %s=%s` for the project",
		restart:     ", which restarts the database",
		special: map[string]string{
			"wal_level": "ask Supabase support to restore wal_level = logical, which is its default",
		},
		access:   "the project's network restrictions",
		Network:  "the direct host has only an IPv6 address unless the project has the IPv4 add-on",
		Direct:   "use the direct connection, db.PROJECT.supabase.co:5432, which needs IPv6 or the IPv4 add-on",
		SlotLoss: "Supabase sets max_slot_wal_keep_size, so a long stop can invalidate the slot, and a project upgrade requires dropping it",
	},
}
