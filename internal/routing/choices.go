package routing

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/preset"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/tenant"
	"github.com/outboxd/outboxd/transform"
)

// A Choice is a setting that a table needs before its first start, because the default probably makes wrong records.
// Once consumers have those, changing the setting moves their events.
type Choice struct {
	Table *source.Table
	Found string
	Fix   fault.Advice
	// Variable is the setting's global name, and Default is the value that keeps the default's records.
	Variable, Default string
}

// A PollerKey says what is known of the key that a poller gives a table's records. The value is that of
// OUTBOXD_COLUMN_AGGREGATE_ID, or "" if no comparison has found it.
type PollerKey func(*source.Table) (value string, mayHavePoller bool)

// OpenChoices returns the choices of the tables in starting, which are some or all of the connector's usable tables.
// Tables that one setting would suit have one choice between them.
func OpenChoices(c *config.Config, all, starting []*source.Table, pollerKey PollerKey) (open []Choice) {
	router, err := NewRouter(c)
	if err != nil {
		return nil // the tables could not have been validated
	}
	var fixes []string
	alike := map[string][]Choice{} // by their steps
	for _, t := range starting {
		for _, choice := range choicesOf(c, router, t, pollerKey) {
			fix := choice.Fix.String()
			if alike[fix] == nil {
				fixes = append(fixes, fix)
			}
			alike[fix] = append(alike[fix], choice)
		}
	}
	for _, fix := range fixes {
		open = append(open, scoped(c, all, alike[fix])...)
	}
	return open
}

func choicesOf(c *config.Config, router *transform.Router, t *source.Table, pollerKey PollerKey) (choices []Choice) {
	event, prefix := c.EventOf(t.Schema, t.Name)
	mapping, err := router.Describe(t)
	if err != nil {
		return nil
	}
	printed := map[string]bool{} // one statement can make the server send several columns
	for _, column := range router.UnsentDefaults(t) {
		fix := column.Fix.String()
		if printed[fix] {
			column.Fix = fault.Advice{}
		}
		printed[fix] = true
		choices = append(choices, unsentChoice(prefix, t, column))
	}
	if hasPreset(event) {
		return choices
	}
	asksForKey := slices.ContainsFunc(choices, func(choice Choice) bool { return choice.Variable == config.Prefix+keyVariable })
	key, mayHavePoller := pollerKey(t)
	if lacksKey(event, t, &mapping) && !asksForKey {
		choices = append(choices, keyChoice(prefix, t, key, mayHavePoller))
	}
	// A topic that outboxd does not create is either intended, or its absence stops the first event.
	if c.PublishesToKafka() && c.Kafka.CreateTopics && hasDefaultTopic(c, event, prefix) {
		used, _ := router.UsedColumns(t)
		if columns := topicColumns(t, used); len(columns) > 0 {
			choices = append(choices, topicChoice(prefix, t, mapping.Topic, columns))
		}
	}

	if fitting, found := preset.Match(t); found && event.Preset == "" && key == "" {
		suggestion := fault.Do("If it is the outbox of %s, set %sPRESET=%s. Otherwise:", fitting.Framework, prefix, fitting.Name)
		for i := range choices {
			choices[i].Fix = fault.Join(suggestion, choices[i].Fix)
		}
	}
	return choices
}

// unsentChoice is for a column that looks as if it were published, but is not.
func unsentChoice(prefix string, t *source.Table, column transform.UnsentDefault) Choice {
	return Choice{
		Table: t,
		Found: fmt.Sprintf("column %q of table %s would be the %s, but the server does not send it, because it is %s",
			column.Name, t, column.Role, column.Reason),
		Fix:      fault.Join(column.Fix, fault.Do("To publish the events without %q, set %s.", column.Name, cmdline.Setting(column.Variable, column.Instead))),
		Variable: config.Prefix + strings.TrimPrefix(column.Variable, prefix),
		Default:  column.Instead,
	}
}

func hasPreset(e *config.Event) bool { return e.Preset != "" && e.Preset != config.None }

// lacksKey reports whether the event id is the key of t's records, although nobody has chosen that. A preset does choose
// it, and a logical message has no columns to choose from.
func lacksKey(e *config.Event, t *source.Table, m *transform.Mapping) bool {
	return m.AggregateID == "" && e.Columns.AggregateID == "" && !hasPreset(e) && t.Schema != ""
}

// missingKeyWarning is for a table that lacksKey. Its first start has been made, or is about to be refused.
func missingKeyWarning(prefix string, t *source.Table) string {
	return fmt.Sprintf("Table %s has no aggregate id column (aggregate_id, aggregateid): the event id is the key, so events of one aggregate may be consumed out of order. Set %s to %s, or to none if this is intended.",
		t, prefix+keyVariable, possibleKeys(t))
}

func possibleKeys(t *source.Table) string {
	names := make([]string, len(t.Columns))
	for i, column := range t.Columns {
		names[i] = column.Name
	}
	return fmt.Sprintf("one of its columns (%s) or to a member of the payload, such as $.order_id", strings.Join(names, ", "))
}

func keyChoice(prefix string, t *source.Table, pollerKey string, mayHavePoller bool) Choice {
	variable := prefix + keyVariable
	choice := Choice{
		Table:    t,
		Found:    fmt.Sprintf("table %s has no key column (aggregate_id, aggregateid), so the events of one aggregate could be consumed out of order", t),
		Variable: config.Prefix + keyVariable,
		Default:  config.None,
	}
	switch candidates := columnsNamed(t, keyNames); {
	case pollerKey == config.None:
		choice.Fix = fault.Run("The poller's records have no key of an aggregate either. To go on without one, set:", cmdline.Setting(variable, pollerKey))
		return choice
	case pollerKey != "":
		choice.Fix = fault.Run("To keep the poller's key, set:", cmdline.Setting(variable, pollerKey))
		return choice
	case mayHavePoller:
		choice.Fix = fault.Do("If a poller has published the table, keep the poller's key.")
	case len(candidates) == 1:
		choice.Fix = fault.Do("If column %q identifies the aggregate, set %s.", candidates[0], cmdline.Setting(variable, candidates[0]))
	}
	choice.Fix = fault.Join(choice.Fix,
		fault.Do("To keep an aggregate's events in order, set %s to %s.", variable, possibleKeys(t)),
		fault.Do("If the events need no order, set %s, which makes the event id the key.", cmdline.Setting(variable, config.None)))
	return choice
}

// hasDefaultTopic reports whether no variable names the topic of e, whose variables begin with prefix.
func hasDefaultTopic(c *config.Config, e *config.Event, prefix string) bool {
	return e.Route == config.Route{} && !c.IsSet(prefix+"TOPIC") && !c.IsSet(config.Prefix+"TOPIC")
}

// topicColumns returns the unused columns that have "topic" in their name.
func topicColumns(t *source.Table, used []string) (names []string) {
	for _, column := range t.Columns {
		if strings.Contains(creation.Fold(column.Name), "topic") && !slices.Contains(used, column.Name) {
			names = append(names, column.Name)
		}
	}
	return names
}

func topicChoice(prefix string, t *source.Table, template string, columns []string) Choice {
	var fix fault.Advice
	for _, column := range columns {
		fix = fault.Join(fix, fault.Do("If column %q names each event's topic, set %s.", column, cmdline.Setting(prefix+"TOPIC", "{column:"+column+"}")))
	}
	// This template stands for the default in every table, even in one without an aggregate type.
	const defaultTopic = "outbox.event.{aggregate_type}"
	return Choice{
		Table:    t,
		Found:    fmt.Sprintf("column %q of table %s may name the topic, but the events would go to %s, which outboxd would create", columns[0], t, template),
		Fix:      fault.Join(fix, fault.Do("To keep the default topic, set %s.", cmdline.Setting(prefix+"TOPIC", defaultTopic))),
		Variable: config.Prefix + "TOPIC",
		Default:  defaultTopic,
	}
}

// scoped merges choices that have the same steps, so that those steps change no other table. Say that orders has a key
// column, and mails is added without one. OUTBOXD_COLUMN_AGGREGATE_ID=none would take the key of orders too, so mails
// needs an alias.
func scoped(c *config.Config, all []*source.Table, alike []Choice) (merged []Choice) {
	asks := map[string]bool{}
	for _, choice := range alike {
		asks[choice.Table.String()] = true
	}
	_, prefix := c.EventOf(alike[0].Table.Schema, alike[0].Table.Name)
	others := map[config.Table]bool{} // the entries of OUTBOXD_TABLES with a table that must keep the shared settings
	for _, t := range all {
		if _, own := c.EventOf(t.Schema, t.Name); own == prefix && !asks[t.String()] {
			others[entryOf(c, t)] = true
		}
	}
	if len(others) == 0 {
		return alike[:1]
	}

	const lead = "Other tables share its settings, so give it its own"
	aliased := map[config.Table]bool{}
	for _, choice := range alike {
		switch entry := entryOf(c, choice.Table); {
		case others[entry]: // it is a tenant that differs from others of its pattern
			choice.Fix, _ = ownSettings(c, choice.Table, lead, choice.Fix)
		case aliased[entry]:
			continue
		default:
			aliased[entry] = true
			own := config.Table{Alias: aliasFor(choice.Table)}
			listed := tenant.Quote(entry.TableName)
			choice.Fix = fault.Join(fault.Do("%s: write %s=%s for it in OUTBOXD_TABLES%s.", lead, own.Alias, listed, tenant.KeepQuotes(listed)),
				choice.Fix.Map(strings.NewReplacer(prefix, own.VariablePrefix()).Replace))
		}
		merged = append(merged, choice)
	}
	return merged
}

// entryOf returns the entry of OUTBOXD_TABLES that names t, or else a pattern that matches it.
func entryOf(c *config.Config, t *source.Table) (found config.Table) {
	for _, entry := range c.Tables {
		switch {
		case !entry.Matches(t.TableName):
		case !entry.IsPattern():
			return entry
		case found == config.Table{}:
			found = entry
		}
	}
	return found
}
