package routing

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/preset"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/tenant"
	"github.com/outboxd/outboxd/transform"
)

// TableValidator returns a function that validates an outbox table against the column mapping and passes the
// resulting mapping to report.
func TableValidator(c *config.Config, report func(transform.Mapping)) (func(*source.Table) error, error) {
	return PolledTableValidator(c, func(*config.Config, *source.Table) bool { return false }, report)
}

// PolledTableValidator is TableValidator for a start, which reports a mapping before it has compared a poller's records.
// It suggests no key for a table that may have a poller, because the comparison may find another.
func PolledTableValidator(c *config.Config, mayHavePoller func(*config.Config, *source.Table) bool, report func(transform.Mapping)) (func(*source.Table) error, error) {
	router, err := NewRouter(c) // not shared: the engine's router runs on another goroutine
	if err != nil {
		return nil, err
	}
	return func(t *source.Table) error {
		mapping, err := router.Describe(t)
		if f := fault.As(err); f != nil {
			f.SetFix(TenantAdvice(c, t, f.Fix.Advice()))
		}
		if event, prefix := c.EventOf(t.Schema, t.Name); err == nil && lacksKey(event, t, &mapping) {
			mapping.Warning = strings.TrimSpace(missingKeyWarning(prefix, t) + " " + mapping.Warning)
		}
		suggestPreset(c, t, &mapping, err) // adds to the fault's fix or to the mapping's warning
		if err != nil {
			return err
		}
		suggestColumns(c, router, t, &mapping, mayHavePoller)
		report(mapping)
		return nil
	}, nil
}

// Warning returns the warning that TableValidator reports for t, or "".
func Warning(c *config.Config, t *source.Table) (warning string) {
	if validate, err := TableValidator(c, func(m transform.Mapping) { warning = m.Warning }); err == nil {
		_ = validate(t) // an unusable table has no warning
	}
	return warning
}

// suggestPreset suggests a preset if table t looks like the outbox of its framework.
//
// mapping and mappingErr are the results of Router.Describe, and suggestPreset modifies them. If the table is unusable,
// the suggestion goes into the fix of mappingErr. Otherwise it goes into mapping.Warning, unless the operator has
// already chosen a preset or mapped the table's columns.
func suggestPreset(c *config.Config, t *source.Table, mapping *transform.Mapping, mappingErr error) {
	event, prefix := c.EventOf(t.Schema, t.Name)
	fitting, found := preset.Match(t)
	if !found {
		return
	}
	if slices.Equal(fitting.Columns, preset.Named(event.Preset).Columns) { // it is already chosen
		return
	}

	setting := prefix + "PRESET=" + fitting.Name
	if sharesSettings(c, prefix) {
		setting += " (for this table alone, give it an alias in OUTBOXD_TABLES and use OUTBOXD_TABLE_ALIAS_PRESET)"
	}
	if alternatives := preset.Variants(fitting); len(alternatives) > 0 {
		setting += ", or " + strings.Join(alternatives, " or ")
	}

	if f := fault.As(mappingErr); f != nil {
		suggestion := fault.Do("Table %s looks like the outbox of %s: set %s. Otherwise:", t, fitting.Framework, setting)
		f.SetFix(suggestion, f.Fix.Advice())
		return
	}

	mapsMoreThanKey := event.Columns != config.Columns{AggregateID: event.Columns.AggregateID}
	if event.Preset != "" || mapsMoreThanKey || hasConventionalKey(event, mapping) {
		return
	}
	suggestion := fmt.Sprintf("Table %s looks like the outbox of %s: for the records that its consumers expect, set %s; to keep the current records, set %sPRESET=none.",
		t, fitting.Framework, setting, prefix)
	mapping.Warning = strings.TrimSpace(suggestion + " " + mapping.Warning)
}

// sharesSettings reports whether changing a table's variables, which begin with prefix, may affect other tables.
func sharesSettings(c *config.Config, prefix string) bool {
	return prefix == config.Prefix && len(c.Tables) > 1
}

// hasConventionalKey reports whether an aggregate id column was found although none is configured. The table then
// follows the default conventions rather than a framework's layout.
func hasConventionalKey(e *config.Event, m *transform.Mapping) bool {
	return e.Columns.AggregateID == "" && m.AggregateID != ""
}

// RouteFunc is the type of transform.Router.Route.
type RouteFunc = func(rows []source.Row, dst []sink.Message) ([]sink.Message, error)

// WithTenantAdvice returns route with advice that suits a single tenant.
//
// All tenants of a pattern share its variables. When the router rejects a tenant's row, it advises changing one of
// those, such as OUTBOXD_COLUMN_PAYLOAD, which would break the other tenants. The new advice is to list the tenant
// under an alias, as in t1=t1.outbox, and to set OUTBOXD_TABLE_T1_COLUMN_PAYLOAD instead.
func WithTenantAdvice(c *config.Config, route RouteFunc) RouteFunc {
	if !c.HasPatterns() {
		return route
	}
	return func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
		routed, err := route(rows, dst)
		if refusal, ok := errors.AsType[*sink.Refusal](err); ok {
			// The router has appended one message for each row before the rejected one.
			rejected := rows[len(routed)-len(dst)].Table
			const lead = "The other tenants share this table's settings, so give it its own"
			if own, ok := ownSettings(c, rejected, lead, refusal.FullAdvice()); ok {
				refusal.Fix, refusal.Advice = "", own
			}
		}
		return routed, err
	}
}

// TenantAdvice adapts the router's fix for table t. For a tenant the result offers both its own settings and the
// original fix, because it is unknown whether the other tenants have the same problem.
func TenantAdvice(c *config.Config, t *source.Table, fix fault.Advice) fault.Advice {
	const lead = "If only this tenant differs, make its table like the others, or give it its own settings"
	own, ok := ownSettings(c, t, lead, fix)
	if !ok {
		return fix
	}
	return fault.Join(own, fault.Do("If all tenants are like it:"), fix.Fix.Advice())
}

// ownSettings returns advice to give t an alias, which begins with lead, and then fix with the variables of that alias.
// It returns false if t is no tenant or fix names no variable.
func ownSettings(c *config.Config, t *source.Table, lead string, fix fault.Advice) (fault.Advice, bool) {
	name := t.TableName
	listedByName := slices.ContainsFunc(c.Tables, func(entry config.Table) bool {
		return !entry.IsPattern() && entry.Matches(name)
	})
	if listedByName || !c.IsTenant(t.String()) {
		return fault.Advice{}, false
	}
	_, sharedPrefix := c.EventOf(t.Schema, t.Name)
	if !strings.Contains(fix.String(), sharedPrefix) {
		return fault.Advice{}, false
	}

	own := config.Table{Schema: t.Schema, Name: t.Name, Alias: aliasFor(t)}
	listed := tenant.Quote(t.TableName)
	steps := fault.Do("%s: put %s=%s first in OUTBOXD_TABLES%s.", lead, own.Alias, listed, tenant.KeepQuotes(listed))
	if sharedPrefix != config.Prefix { // the pattern has an alias
		steps = fault.Join(steps, fault.Do("Repeat each %s variable with the prefix %s.", sharedPrefix, own.VariablePrefix()))
	}
	renamed := fix.Fix.Advice().Map(strings.NewReplacer(sharedPrefix, own.VariablePrefix()).Replace)
	return fault.Join(steps, renamed), true
}

var notInAlias = regexp.MustCompile(`[^a-z0-9]+`)

// aliasFor derives an alias from a table's name. It keeps the end of a long one, where tenants usually differ.
func aliasFor(t *source.Table) string {
	const maxLength = 40
	alias := notInAlias.ReplaceAllString(strings.ToLower(t.String()), "_")
	return alias[max(0, len(alias)-maxLength):]
}
