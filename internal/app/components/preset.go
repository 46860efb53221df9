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

// suggestPreset adds the preset that fits t to the result of mapping it: to the fix of an error, or to the warning of a
// table that works, unless the operator has already chosen a preset or mapped its columns.
func suggestPreset(c *config.Config, t *source.Table, m *transform.Mapping, err error) {
	e, prefix := c.EventOf(t.Schema, t.Name)
	p, found := preset.Match(t)
	if !found || slices.Equal(p.Columns, preset.Named(e.Preset).Columns) {
		return
	}
	setting := prefix + "PRESET=" + p.Name
	if prefix == config.Prefix && len(c.Tables) > 1 {
		setting += " (for this table alone, give it an alias in OUTBOXD_TABLES and use OUTBOXD_TABLE_ALIAS_PRESET)"
	}
	if alternatives := preset.Variants(p); len(alternatives) > 0 {
		setting += ", or " + strings.Join(alternatives, " or ")
	}
	if f := fault.As(err); f != nil {
		f.Fix = fmt.Sprintf("Table %s looks like the outbox of %s: set %s. Otherwise: %s", t, p.Framework, setting, f.Fix)
		return
	}
	if e.Preset == "" && !hasConventionalKey(e, m) && e.Columns == (config.Columns{AggregateID: e.Columns.AggregateID}) {
		suggestion := fmt.Sprintf("table %s looks like the outbox of %s: for the records that its consumers expect, set %s; to keep the current records, set %sPRESET=none",
			t, p.Framework, setting, prefix)
		m.Warning = strings.TrimSuffix(suggestion+"; "+m.Warning, "; ")
	}
}

// hasConventionalKey reports whether the table has an aggregate id column of its own, and thus no framework's layout.
func hasConventionalKey(e *config.Event, m *transform.Mapping) bool {
	return e.Columns.AggregateID == "" && m.AggregateID != ""
}
