package components

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/preset"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/transform"
)

// TableValidator returns a function that validates an outbox table against the column mapping and passes the
// resulting mapping to report.
func TableValidator(c *config.Config, report func(transform.Mapping)) (func(*source.Table) error, error) {
	router, err := NewRouter(c) // not shared: the engine's router runs on another goroutine
	if err != nil {
		return nil, err
	}
	return func(t *source.Table) error {
		mapping, err := router.Describe(t)
		if f := fault.As(err); f != nil {
			f.Fix = TenantAdvice(c, t, f.Fix)
		}
		suggestPreset(c, t, &mapping, err) // adds to the fault's fix or to the mapping's warning
		if err != nil {
			return err
		}
		suggestColumns(c, router, t, &mapping)
		report(mapping)
		return nil
	}, nil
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
		f.Fix = fmt.Sprintf("Table %s looks like the outbox of %s: set %s. Otherwise: %s",
			t, fitting.Framework, setting, f.Fix)
		return
	}

	mapsMoreThanKey := event.Columns != config.Columns{AggregateID: event.Columns.AggregateID}
	if event.Preset != "" || mapsMoreThanKey || hasConventionalKey(event, mapping) {
		return
	}
	suggestion := fmt.Sprintf("table %s looks like the outbox of %s: for the records that its consumers expect, set %s; to keep the current records, set %sPRESET=none",
		t, fitting.Framework, setting, prefix)
	mapping.Warning = strings.TrimSuffix(suggestion+"; "+mapping.Warning, "; ")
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

// likelyRole is a part of a Kafka record, such as its key, with the column names that outbox tables often use for it.
// outboxd selects none of these names by default, so it can only suggest the setting that would.
type likelyRole struct {
	purpose string   // completes "to use it …"
	setting string   // without its prefix, such as OUTBOXD_; %s is the column
	names   []string // in lower case and without underscores, the most specific first
	// isOpen reports whether the role is still vacant: neither a setting nor a default has given it a column.
	isOpen func(e *config.Event, m *transform.Mapping) bool
}

func likelyRoles() []likelyRole {
	return []likelyRole{
		{
			purpose: "as the topic",
			setting: "TOPIC='{column:%s}'",
			names:   []string{"topic", "topicname", "kafkatopic", "destinationtopic", "targettopic", "destination"},
			isOpen: func(e *config.Event, _ *transform.Mapping) bool {
				return e.Topic == "outbox.event.{aggregate_type}" && e.Route.Regex == ""
			},
		},
		{
			purpose: "as the key",
			setting: "COLUMN_AGGREGATE_ID=%s",
			names: []string{
				"partitionkey", "messagekey", "kafkakey", "eventkey", "orderingkey", "key",
				"aggregateidentifier", "entityid",
			},
			isOpen: func(e *config.Event, m *transform.Mapping) bool {
				return e.Columns.AggregateID == "" && m.AggregateID == ""
			},
		},
		{
			purpose: "as the event type",
			setting: "COLUMN_EVENT_TYPE=%s",
			names:   []string{"eventname", "messagetype", "messagename", "typename"},
			isOpen: func(e *config.Event, m *transform.Mapping) bool {
				return e.Columns.EventType == "" && m.EventType == ""
			},
		},
		{
			purpose: "for headers, if it holds a JSON object",
			setting: "COLUMN_HEADERS=%s",
			names:   []string{"headers", "kafkaheaders", "messageheaders", "eventheaders", "metadata"},
			isOpen:  func(e *config.Event, _ *transform.Mapping) bool { return e.Columns.Headers == "" },
		},
	}
}

// suggestColumns adds to mapping.Warning the settings that would publish the unused columns of a usable table, if their
// names suggest a role. The settings are never applied unasked, because that would change the records.
//
// Nothing is suggested if the operator has chosen a preset, even "none". Nor is anything suggested if a preset fits the
// table, because suggestPreset handles that case.
func suggestColumns(c *config.Config, router *transform.Router, t *source.Table, mapping *transform.Mapping) {
	event, prefix := c.EventOf(t.Schema, t.Name)
	if _, isFramework := preset.Match(t); isFramework || event.Preset != "" {
		return
	}
	used, err := router.UsedColumns(t)
	if err != nil {
		return
	}

	var sentences []string
	for _, role := range likelyRoles() {
		column := role.columnOf(t)
		if column != "" && !slices.Contains(used, column) && role.isOpen(event, mapping) {
			setting := prefix + fmt.Sprintf(role.setting, column)
			sentences = append(sentences, fmt.Sprintf("column %q of table %s is not published; to use it %s, set %s",
				column, t, role.purpose, setting))
		}
	}
	if len(sentences) == 0 {
		return
	}

	if sharesSettings(c, prefix) {
		sentences = append(sentences,
			"for this table alone, give it an alias in OUTBOXD_TABLES and write OUTBOXD_TABLE_ALIAS_ for OUTBOXD_")
	}
	sentences = append(sentences, "to keep the current records, set "+prefix+"PRESET=none", mapping.Warning)
	mapping.Warning = strings.TrimSuffix(strings.Join(sentences, "; "), "; ") // the old warning may be empty
}

// columnOf returns the name of the table's best column for the role, or "".
func (r likelyRole) columnOf(t *source.Table) string {
	for _, name := range r.names {
		for _, column := range t.Columns {
			if strings.EqualFold(strings.ReplaceAll(column.Name, "_", ""), name) {
				return column.Name
			}
		}
	}
	return ""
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
			if own, ok := ownSettings(c, rejected, refusal.Fix); ok {
				refusal.Fix = "The other tenants share this table's settings, so give it its own: " + own
			}
		}
		return routed, err
	}
}

// TenantAdvice adapts the router's fix for table t. For a tenant the result offers both its own settings and the
// original fix, because it is unknown whether the other tenants have the same problem.
func TenantAdvice(c *config.Config, t *source.Table, fix string) string {
	own, ok := ownSettings(c, t, fix)
	if !ok {
		return fix
	}
	return "If only this tenant differs, make its table like the others, or give it its own settings: " + own +
		" If all tenants are like it: " + fix
}

// ownSettings returns advice to give t an alias, followed by fix with the variables of that alias. It returns false if
// t is no tenant or fix names no variable.
func ownSettings(c *config.Config, t *source.Table, fix string) (string, bool) {
	name := tenant.Name{Schema: t.Schema, Name: t.Name}
	listedByName := slices.ContainsFunc(c.Tables, func(entry config.Table) bool {
		return !entry.IsPattern() && entry.Matches(name)
	})
	if listedByName || !c.IsTenant(t.String()) {
		return "", false
	}
	_, sharedPrefix := c.EventOf(t.Schema, t.Name)
	if !strings.Contains(fix, sharedPrefix) {
		return "", false
	}

	own := config.Table{Schema: t.Schema, Name: t.Name, Alias: aliasFor(t)}
	advice := fmt.Sprintf("put %s=%s.%s first in OUTBOXD_TABLES. ",
		own.Alias, quoteForTables(t.Schema), quoteForTables(t.Name))
	if sharedPrefix != config.Prefix { // the pattern has an alias
		advice += fmt.Sprintf("Repeat each %s variable with the prefix %s. ", sharedPrefix, own.VariablePrefix())
	}
	// The router's fix may refer to the table's columns as "them", which is unclear after the sentences added above.
	fix = strings.ReplaceAll(fix, "to one of them", "to one of the table's columns")
	return advice + strings.ReplaceAll(fix, sharedPrefix, own.VariablePrefix()), true
}

var notInAlias = regexp.MustCompile(`[^a-z0-9]+`)

// aliasFor derives an alias from a table's name. It keeps the end of a long one, where tenants usually differ.
func aliasFor(t *source.Table) string {
	const maxLength = 40
	alias := notInAlias.ReplaceAllString(strings.ToLower(t.String()), "_")
	return alias[max(0, len(alias)-maxLength):]
}

var plainName = regexp.MustCompile(`^[a-z0-9_]+$`)

// quoteForTables writes a name as OUTBOXD_TABLES expects it on every database.
func quoteForTables(name string) string {
	if plainName.MatchString(name) {
		return name
	}
	return `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
}
