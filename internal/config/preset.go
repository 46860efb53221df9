package config

import (
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/config/preset"
)

// presetOrigin, followed by a preset's name, is the origin of a setting that the preset has supplied.
const presetOrigin = "preset:"

// presetVariable describes OUTBOXD_PRESET, which must be loaded before the other event variables.
func presetVariable() Variable {
	return Variable{
		Name:        "OUTBOXD_PRESET",
		Unset:       "none",
		Description: "Defaults that fit a [framework's outbox table](../events/frameworks.md). `none` stops outboxd from suggesting a preset.",
		kind:        choice(func(c *Config) *string { return &c.Preset }, append(preset.Names(), None)),
	}
}

func (s setting) fromPreset() bool { return strings.HasPrefix(s.origin, presetOrigin) }

// presetSetting returns the named preset's value for an event variable, if it has one that applies.
//
// A topic template and a route exclude each other. If the user has set one, the preset must not supply the other.
// prefixes say where to look for the user's choice: for a table, first under its own prefix and then under the global
// one.
func (l *loader) presetSetting(name, variable string, prefixes ...string) (setting, bool) {
	var topic, route bool
	for _, prefix := range prefixes {
		topic, route = l.topicStyle(prefix)
		if topic || route {
			break
		}
	}
	if (topic && isRouteVariable(variable)) || (route && variable == Prefix+"TOPIC") {
		return setting{}, false
	}

	p := preset.Named(name)
	key := strings.TrimPrefix(variable, Prefix)
	value, ok := p.Settings[key]
	if !ok && route { // these defaults only complete a route that the user has set in part
		value, ok = p.RouteDefaults[key]
	}
	if !ok {
		return setting{}, false
	}
	return setting{name: variable, value: value, origin: presetOrigin + name}, true
}

// topicStyle reports whether a topic template and a route are set with the given prefix.
func (l *loader) topicStyle(prefix string) (topic, route bool) {
	isSet := func(name string) bool {
		_, ok := l.lookUp(prefix + name)
		return ok
	}
	routeVariables := []string{"TOPIC_ROUTE_BY", "TOPIC_ROUTE_REGEX", "TOPIC_ROUTE_REPLACEMENT"}
	return isSet("TOPIC"), slices.ContainsFunc(routeVariables, isSet)
}

func isRouteVariable(name string) bool { return strings.HasPrefix(name, Prefix+"TOPIC_ROUTE_") }
