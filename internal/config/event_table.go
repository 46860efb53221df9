package config

import (
	"strings"

	"github.com/outboxd/outboxd/internal/contract/tenant"
)

// loadTableOverrides loads the overrides of each table that has an alias. It returns their
// variable definitions, a renamed copy of the event section for each table.
func (l *loader) loadTableOverrides() []Variable {
	var vars []Variable
	for _, patterns := range []bool{false, true} { // the first match applies, and a name takes precedence
		for _, t := range l.c.Tables {
			if t.Alias != "" && t.IsPattern() == patterns {
				vars = append(vars, l.loadTable(t)...)
			}
		}
	}
	return vars
}

// loadTable takes each event setting from the table's variable, the global variable, the preset or the default, in
// that order. The table's topic or route replaces the whole global route.
func (l *loader) loadTable(t Table) (vars []Variable) {
	prefix := t.VariablePrefix()
	topic, route := l.topicStyle(prefix)
	var c Config
	for _, v := range eventVariables() {
		global := v.Name
		if global == "OUTBOXD_TOPIC_PREFIX" { // cannot be overridden per table
			continue
		}
		v.Name = prefix + strings.TrimPrefix(global, Prefix)
		vars = append(vars, v)
		if s, ok := l.find(&v); ok {
			l.apply(&c, &v, s)
			continue
		}
		inherited, ok := l.settings[global]
		routedByTable := isRouteVariable(global) && (topic || route)
		if !ok || inherited.fromPreset() || routedByTable {
			if s, ok := l.presetSetting(c.Preset, global, prefix, Prefix); ok {
				l.apply(&c, &v, s)
				continue
			}
			inherited.value = v.Default
		}
		if inherited.value != "" {
			_ = v.set(&c, inherited.value) // it was validated with the global variable
		}
	}
	if topic && route {
		l.rejectTopicConflict(prefix)
	}
	l.c.TableOverrides = append(l.c.TableOverrides, TableOverride{Table: t, Event: c.Event})
	return vars
}

// EventOf returns the event settings of a table and the prefix of the variables that change them.
func (c *Config) EventOf(schema, name string) (e *Event, prefix string) {
	for i := range c.TableOverrides {
		if o := &c.TableOverrides[i]; o.Table.Matches(tenant.Name{Schema: schema, Name: name}) {
			return &o.Event, o.Table.VariablePrefix()
		}
	}
	return &c.Event, Prefix
}
