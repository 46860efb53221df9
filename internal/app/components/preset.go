package components

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/preset"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/transform"
)

// suggestPreset suggests a preset, the ready-made settings for a framework's outbox, if table t looks like one.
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
	if alreadyChosen := slices.Equal(fitting.Columns, preset.Named(event.Preset).Columns); alreadyChosen {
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

	onlyKeyColumn := config.Columns{AggregateID: event.Columns.AggregateID}
	mapsMoreThanKey := event.Columns != onlyKeyColumn
	operatorHasChosen := event.Preset != "" || mapsMoreThanKey
	if operatorHasChosen || hasConventionalKey(event, mapping) {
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
