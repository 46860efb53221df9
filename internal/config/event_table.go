package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// loadTableOverrides loads the overrides of each table that has an alias. It returns the definitions of their
// variables: for each table, a copy of the event variables with the table's prefix.
func (l *loader) loadTableOverrides() []Variable {
	// EventOf uses the first override that matches, so tables that are named exactly must come before patterns.
	var named, patterns []Table
	for _, table := range l.c.Tables {
		if table.Alias == "" {
			continue
		}
		if table.IsPattern() {
			patterns = append(patterns, table)
		} else {
			named = append(named, table)
		}
	}

	var vars []Variable
	for _, table := range slices.Concat(named, patterns) {
		vars = append(vars, l.loadTable(table)...)
	}
	return vars
}

// loadTable adds a table's settings to Config.TableOverrides, and returns the definitions of its variables. It takes
// each setting from the first of these that has it:
//
//  1. The table's variable, such as OUTBOXD_TABLE_ORDERS_TOPIC.
//  2. The global variable, such as OUTBOXD_TOPIC, if the user has set it.
//  3. The preset that applies to the table.
//  4. The variable's default.
//
// If the table has its own template or any part of a route, it inherits no part of the global route.
func (l *loader) loadTable(table Table) (vars []Variable) {
	prefix := table.VariablePrefix()
	hasTopic, hasRoute := l.topicStyle(prefix)

	var scratch Config // variables set fields of a Config; only its Event is kept
	for _, v := range eventVariables() {
		globalName := v.Name
		if globalName == "OUTBOXD_TOPIC_PREFIX" { // cannot be overridden per table
			continue
		}
		v.Name = prefix + strings.TrimPrefix(globalName, Prefix)
		vars = append(vars, v)

		if own, ok := l.find(&v); ok {
			l.apply(&scratch, &v, own)
			continue
		}

		replacedByTable := (hasTopic || hasRoute) && isRouteVariable(globalName)
		if value, ok := l.explicitValue(globalName); ok && !replacedByTable {
			setValidated(&scratch, &v, value)
		} else if fromPreset, ok := l.presetSetting(scratch.Preset, globalName, prefix, Prefix); ok {
			l.apply(&scratch, &v, fromPreset)
		} else {
			setValidated(&scratch, &v, v.Default)
			if globalName == headersVariable {
				scratch.AddSource = l.c.hasSeveralTables()
			}
		}
	}

	if hasTopic && hasRoute {
		l.rejectTopicConflict(prefix)
	}
	l.c.TableOverrides = append(l.c.TableOverrides, TableOverride{Table: table, Event: scratch.Event})
	return vars
}

// explicitValue returns the value that the user has given a global variable. A value that the global preset has
// supplied does not count, because a table may have another preset.
func (l *loader) explicitValue(name string) (value string, ok bool) {
	global, isSet := l.settings[name]
	return global.value, isSet && !global.fromPreset()
}

// setValidated sets v in c, unless value is empty. It reports no error, because value is the default or the global
// value, which is validated with the global variable.
func setValidated(c *Config, v *Variable, value string) {
	if value != "" {
		_ = v.set(c, value)
	}
}

// EventOf returns the event settings of a table and the prefix of the variables that change them.
func (c *Config) EventOf(schema, name string) (e *Event, prefix string) {
	for i := range c.TableOverrides {
		if o := &c.TableOverrides[i]; o.Table.Matches(source.TableName{Schema: schema, Name: name}) {
			return &o.Event, o.Table.VariablePrefix()
		}
	}
	return &c.Event, Prefix
}

// WithEvent returns a copy of c in which all tables have the event settings of one, with some variables changed. values
// has them by their global names.
func (c *Config) WithEvent(schema, name string, values map[string]string) (*Config, error) {
	event, _ := c.EventOf(schema, name)
	changed := *c
	changed.Event, changed.TableOverrides = *event, nil
	for _, v := range eventVariables() {
		if value, ok := values[v.Name]; ok {
			if err := v.set(&changed, value); err != nil {
				return nil, fmt.Errorf("%s %w", v.Name, err)
			}
			changed.values = append(slices.Clip(changed.values), Value{Name: v.Name, Value: value, Origin: "environment"})
		}
	}
	for _, o := range c.TableOverrides { // a table keeps its alias, and with it the names of its variables
		o.Event = changed.Event
		changed.TableOverrides = append(changed.TableOverrides, o)
	}
	return &changed, nil
}

// HeaderAlias returns the name that an entry of OUTBOXD_HEADERS has in a record, or "" if there is no such entry.
func (e *Event) HeaderAlias(name string) string {
	for _, h := range e.Headers {
		if h.Name == name {
			return h.Alias
		}
	}
	return ""
}

// IDLocation returns where a record has its event's id, as header:NAME or json:$.path, or "" if it has none.
func (e *Event) IDLocation() string {
	switch alias := e.HeaderAlias("id"); {
	case alias != "":
		return "header:" + alias
	case len(e.Headers) == 0: // the default headers
		return "header:id"
	case e.PayloadFormat == "cloudevents":
		return "header:ce_id"
	case e.PayloadFormat == "envelope" || e.PayloadFormat == "cloudevents-json":
		return "json:$.id"
	}
	return ""
}
