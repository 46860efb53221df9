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
		if !p.serves(host) {
			continue
		}
		if !p.sharesHosts || slices.Contains(matched, p.Name) {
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
	return fmt.Sprintf("as %s: ALTER ROLE %s BYPASSRLS; if that is denied: GRANT the table's owner TO %[2]s",
		p.admin, pgsql.Quote(role))
}

// AccessRules names what, besides credentials, decides whether a user may log in.
func (p Provider) AccessRules() string {
	if !p.Managed() {
		return "the server's pg_hba.conf"
	}
	return p.access
}
