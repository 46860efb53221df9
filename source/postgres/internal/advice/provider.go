package advice

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// Provider describes a managed Postgres service, so that error messages can give advice that works there. The zero
// value is a self-managed server.
type Provider struct {
	Name string
	// Network says what commonly prevents a connection.
	Network string
	// Direct says how to bypass the service's connection pooler.
	Direct string
	// SlotLoss is a sentence, without its period, on when the service loses or removes a slot.
	SlotLoss string

	signature   string   // an SQL condition that holds on its servers, and needs no privileges
	hosts       []string // one of them is part of each host name
	sharesHosts bool     // another provider has the same hosts, so the signature must hold too
	pooler      string   // part of the host names of its poolers

	admin       string            // the most privileged user
	replication string            // how to let role %s replicate
	set         string            // how to set parameter %s to %s
	restart     string            // follows set if the parameter needs a restart
	special     map[string]string // replaces set and restart for some parameters
	access      string            // what to check in place of pg_hba.conf
}

// SignaturesSQL returns an expression for the names of the providers whose signature the server has, joined by commas.
func SignaturesSQL() string {
	cases := make([]string, len(providers))
	for i, p := range providers {
		cases[i] = fmt.Sprintf("CASE WHEN %s THEN %s END", p.signature, pgsql.Literal(p.Name))
	}
	return "pg_catalog.concat_ws(',', " + strings.Join(cases, ", ") + ")"
}

// DetectProvider returns the provider of a server. matches is the server's value of SignaturesSQL, or "" without a
// connection. The host name takes precedence, because a restored dump brings the roles of its origin along.
func DetectProvider(host, matches string) Provider {
	matched := strings.Split(matches, ",")
	for _, p := range providers {
		if p.serves(host) && (!p.sharesHosts || slices.Contains(matched, p.Name)) {
			return p
		}
	}
	for _, p := range providers {
		if slices.Contains(matched, p.Name) {
			return p
		}
	}
	return Provider{}
}

// serves reports whether host looks like one of the provider's host names.
func (p Provider) serves(host string) bool {
	host = strings.ToLower(host)
	return slices.ContainsFunc(p.hosts, func(part string) bool { return strings.Contains(host, part) })
}

// IsPooler reports whether host is the name of a provider's connection pooler.
func IsPooler(host string) bool {
	p := DetectProvider(host, "")
	return p.pooler != "" && strings.Contains(strings.ToLower(host), p.pooler)
}

// Managed reports whether the server belongs to a managed service.
func (p Provider) Managed() bool { return p.Name != "" }

// Set explains how to change a server parameter that needs no restart. value is a number, a size or a keyword.
func (p Provider) Set(name, value string) string {
	return p.change(name, value, "; SELECT pg_reload_conf()", "")
}

// SetAndRestart is Set for a parameter that needs a restart.
func (p Provider) SetAndRestart(name, value string) string {
	return p.change(name, value, ", then restart the server", p.restart)
}

// change explains how to change a parameter. The suffixes say how the change takes effect on each kind of server.
func (p Provider) change(name, value, selfManagedSuffix, managedSuffix string) string {
	if !p.Managed() {
		isNumber := strings.Trim(value, "0123456789") == ""
		if !isNumber {
			value = pgsql.Literal(value)
		}
		return fmt.Sprintf("ALTER SYSTEM SET %s = %s%s", name, value, selfManagedSuffix)
	}
	if special := p.special[name]; special != "" {
		return special
	}
	return fmt.Sprintf(p.set, name, value) + managedSuffix
}

// GrantReplication explains how to let a role replicate.
func (p Provider) GrantReplication(role string) string {
	if !p.Managed() {
		return fmt.Sprintf("as a superuser: "+alterRole, pgsql.Quote(role))
	}
	return fmt.Sprintf(p.replication, pgsql.Quote(role))
}

// BypassRowSecurity explains how to let a role see all rows. A table's owner does, unless row-level security is forced.
// Whether a service's administrator may grant BYPASSRLS depends on the service and the server's version.
func (p Provider) BypassRowSecurity(role string) string {
	if !p.Managed() {
		return fmt.Sprintf("as a superuser: ALTER ROLE %s BYPASSRLS; without a superuser: GRANT the table's owner TO %[1]s", pgsql.Quote(role))
	}
	return fmt.Sprintf("as %s: ALTER ROLE %s BYPASSRLS; if that is denied: GRANT the table's owner TO %[2]s", p.admin, pgsql.Quote(role))
}

// AccessRules names what, besides credentials, decides whether a user may log in.
func (p Provider) AccessRules() string {
	if !p.Managed() {
		return "the server's pg_hba.conf"
	}
	return p.access
}

const (
	rdsSignature   = "pg_catalog.to_regrole('rds_replication') IS NOT NULL"
	rdsReplication = "as the master user: GRANT rds_replication TO %s"
	rdsAccess      = "that the role is not a member of rds_iam, unless OUTBOXD_SOURCE_AUTH is aws-iam"
	rdsNetwork     = "the instance's security group must admit this host"
	alterRole      = "ALTER ROLE %s REPLICATION"
)

var rdsHosts = []string{".rds.amazonaws.com"}

// providers lists the managed services in order of precedence, for a server that has several signatures.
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
		access:   rdsAccess,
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
		access:   rdsAccess,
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
