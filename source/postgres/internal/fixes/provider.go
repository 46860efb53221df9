package fixes

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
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
	// SlotLoss is a sentence on when the service loses or removes a slot.
	SlotLoss string

	signature   string   // an SQL condition that holds on its servers, and needs no privileges
	hosts       []string // one of them is part of each host name
	sharesHosts bool     // another provider has the same hosts, so the signature must hold too
	pooler      string   // part of the host names of its poolers

	admin       string                         // the most privileged user
	replication func(role string) fault.Advice // lets the role, whose name is quoted, replicate
	set         string                         // a sentence, without its period, on how to set parameter %s to %s
	setCommand  string                         // the shell command that set introduces, which then takes the %s, or ""
	restart     string                         // follows set if the parameter needs a restart
	special     map[string]string              // replaces set and restart for some parameters
	access      string                         // what to check in place of pg_hba.conf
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
func (p Provider) Set(name, value string) fault.Advice {
	if p.Managed() {
		return p.setOnService(name, value, "")
	}
	return fault.SQL("", alterSystem(name, value), "SELECT pg_reload_conf()")
}

// SetList is Set for a list of names. ALTER SYSTEM would take one literal with commas for one name.
func (p Provider) SetList(name string, values []string) fault.Advice {
	if p.Managed() {
		return p.setOnService(name, strings.Join(values, ","), "")
	}
	return fault.SQL("", fmt.Sprintf("ALTER SYSTEM SET %s = %s", name, pgsql.Literals(values)), "SELECT pg_reload_conf()")
}

// SetAndRestart is Set for a parameter that needs a restart.
func (p Provider) SetAndRestart(name, value string) fault.Advice {
	if p.Managed() {
		return p.setOnService(name, value, p.restart)
	}
	return fault.Join(fault.SQL("", alterSystem(name, value)), fault.Do("Then restart the server."))
}

// Raise explains how to raise a parameter of a managed server, whose new value the operator must choose.
func (p Provider) Raise(name string) fault.Advice {
	if p.setCommand != "" { // a command with a gap cannot be pasted
		return fault.Do("Use `%s` with a larger size.", fmt.Sprintf(p.setCommand, name, "SIZE"))
	}
	return p.setOnService(name, "a larger size", "")
}

func alterSystem(name, value string) string {
	if strings.Trim(value, "0123456789") != "" { // it is not a number
		value = pgsql.Literal(value)
	}
	return fmt.Sprintf("ALTER SYSTEM SET %s = %s", name, value)
}

// setOnService explains how to change a parameter of a managed server. restart continues the sentence.
func (p Provider) setOnService(name, value, restart string) fault.Advice {
	switch {
	case p.special[name] != "":
		return fault.Do("%s", p.special[name])
	case p.setCommand != "":
		return fault.Run(p.set+restart+":", fmt.Sprintf(p.setCommand, name, value))
	}
	return fault.Do("%s%s.", fmt.Sprintf(p.set, name, value), restart)
}

// GrantReplication explains how to let a role replicate.
func (p Provider) GrantReplication(role string) fault.Advice {
	if p.Managed() {
		return p.replication(pgsql.Quote(role))
	}
	return alterRoleAs("a superuser")(pgsql.Quote(role))
}

// BypassRowSecurity explains how to let a role see all rows. A table's owner does, unless row-level security is forced.
// Whether a service's administrator may grant BYPASSRLS depends on the service and the server's version.
func (p Provider) BypassRowSecurity(role string) fault.Advice {
	return fault.Join(
		fault.SQL("As "+cmp.Or(p.admin, "a superuser")+":", "ALTER ROLE "+pgsql.Quote(role)+" BYPASSRLS"),
		fault.Do("If you cannot, grant the table's owner to %s instead.", pgsql.Quote(role)))
}

// AccessRules names what, besides credentials, decides whether a user may log in.
func (p Provider) AccessRules() string {
	if !p.Managed() {
		return "the server's pg_hba.conf"
	}
	return p.access
}

const (
	rdsSignature = "pg_catalog.to_regrole('rds_replication') IS NOT NULL"
	rdsAccess    = "that the role is not a member of rds_iam, unless OUTBOXD_SOURCE_AUTH is aws-iam"
	rdsNetwork   = "the instance's security group must admit this host"
)

var rdsHosts = []string{".rds.amazonaws.com"}

func rdsReplication(role string) fault.Advice {
	return fault.SQL("As the master user:", "GRANT rds_replication TO "+role)
}

func alterRoleAs(admin string) func(role string) fault.Advice {
	return func(role string) fault.Advice {
		return fault.SQL("As "+admin+":", "ALTER ROLE "+role+" REPLICATION")
	}
}

func neonReplication(role string) fault.Advice {
	return fault.Do("Use a role that was created in the Neon Console, CLI or API instead of %s: only those may replicate.", role)
}

// providers lists the managed services in order of precedence, for a server that has several signatures.
var providers = []Provider{
	{
		Name:        "Amazon Aurora",
		signature:   rdsSignature + " AND pg_catalog.to_regproc('aurora_version') IS NOT NULL",
		hosts:       rdsHosts,
		sharesHosts: true,
		admin:       "the master user",
		replication: rdsReplication,
		set:         "Set %s to %s in the custom DB cluster parameter group",
		restart:     ", then reboot the writer instance",
		special: map[string]string{
			"wal_level": "Set rds.logical_replication to 1 in a custom DB cluster parameter group, then reboot the writer instance.",
		},
		access:   rdsAccess,
		Network:  rdsNetwork,
		Direct:   "use the cluster's writer endpoint instead of the RDS Proxy endpoint",
		SlotLoss: "On Aurora, a major version upgrade can require dropping the slot.",
	},
	{
		Name:        "Amazon RDS",
		signature:   rdsSignature,
		hosts:       rdsHosts,
		pooler:      ".proxy-",
		admin:       "the master user",
		replication: rdsReplication,
		set:         "Set %s to %s in the custom DB parameter group (the DB cluster parameter group of a Multi-AZ cluster)",
		restart:     ", then reboot the instance",
		special: map[string]string{
			"wal_level": "Set rds.logical_replication to 1 in a custom DB parameter group (the DB cluster parameter group of a Multi-AZ cluster), then reboot the instance.",
		},
		access:   rdsAccess,
		Network:  rdsNetwork,
		Direct:   "use the instance or writer endpoint instead of the RDS Proxy endpoint",
		SlotLoss: "On RDS, a major version upgrade can require dropping the slot, and a promoted read replica has only failover slots (PostgreSQL 17).",
	},
	{
		Name:        "Cloud SQL",
		signature:   "pg_catalog.to_regrole('cloudsqlsuperuser') IS NOT NULL",
		hosts:       []string{".sql.goog", "/cloudsql/"},
		admin:       "a member of cloudsqlsuperuser",
		replication: alterRoleAs("a member of cloudsqlsuperuser, such as postgres"),
		set:         "Set the database flag %s to %s (Edit > Flags in the Cloud SQL console)",
		restart:     ", which restarts the instance",
		special: map[string]string{
			"wal_level": "Set the database flag cloudsql.logical_decoding to on (Edit > Flags in the Cloud SQL console), which restarts the instance.",
		},
		access:   "the instance's SSL mode",
		Network:  "connect through the Cloud SQL Auth Proxy, a private IP or an authorized network",
		Direct:   "use the instance's port 5432 instead of a connection pool",
		SlotLoss: "On Cloud SQL, do not expect the slot on a restored instance or a promoted replica.",
	},
	{
		Name:        "Azure Database for PostgreSQL",
		signature:   "pg_catalog.to_regrole('azure_pg_admin') IS NOT NULL",
		hosts:       []string{".postgres.database.azure.com"},
		admin:       "the server's admin user",
		replication: alterRoleAs("the server's admin user"),
		set:         "Set the server parameter %s to %s (Server parameters in the Azure portal)",
		restart:     ", then restart the server",
		special: map[string]string{
			"max_slot_wal_keep_size": "Add storage: max_slot_wal_keep_size is read-only on Azure.",
		},
		access:   "the server's firewall rules",
		Network:  "the server's firewall rules or virtual network must admit this host",
		Direct:   "use port 5432 instead of the built-in PgBouncer's 6432",
		SlotLoss: "Azure drops an inactive slot when storage is nearly full, and a failover loses the slot unless it is synchronized: on PostgreSQL 17 and later set OUTBOXD_POSTGRES_FAILOVER_SLOT=true and the server parameters sync_replication_slots and hot_standby_feedback; before 17, enable pg_failover_slots.",
	},
	{
		Name:        "Neon",
		signature:   "pg_catalog.to_regrole('neon_superuser') IS NOT NULL",
		hosts:       []string{".neon.tech"},
		pooler:      "-pooler.",
		admin:       "a member of neon_superuser",
		replication: neonReplication,
		set:         "Ask Neon support to set %s to %s",
		special: map[string]string{
			"wal_level": "Enable Settings > Logical Replication in the Neon Console, which restarts the project's computes.",
		},
		access:   "the project's IP Allow list",
		Network:  "the project's IP Allow list, if it has one, must admit this host",
		Direct:   "remove -pooler from the host name",
		SlotLoss: "Neon removes a slot that has been inactive for about 40 hours, and restoring a branch removes its slots.",
	},
	{
		Name:        "Supabase",
		signature:   "pg_catalog.to_regrole('supabase_admin') IS NOT NULL",
		hosts:       []string{".supabase.co"},
		pooler:      ".pooler.", // also matches .supabase.com
		admin:       "postgres",
		replication: alterRoleAs("postgres"),
		set:         "Run this command for the project",
		setCommand:  "supabase postgres-config update --experimental --config %s=%s",
		restart:     ", which restarts the database",
		special: map[string]string{
			"wal_level": "Ask Supabase support to restore wal_level = logical, which is its default.",
		},
		access:   "the project's network restrictions",
		Network:  "the direct host has only an IPv6 address unless the project has the IPv4 add-on",
		Direct:   "use the direct connection, db.PROJECT.supabase.co:5432, which needs IPv6 or the IPv4 add-on",
		SlotLoss: "Supabase sets max_slot_wal_keep_size, so a long stop can invalidate the slot, and a project upgrade requires dropping it.",
	},
}
