package routing

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// ComparisonACLs are the operations on the event topics that verify and recover need. Without DescribeConfigs they
// cannot rule out that compaction has removed a record.
const ComparisonACLs = "Read DescribeConfigs"

// EventSettings returns all settings by which rows become events: those of each table that overrides the common
// settings, and then the common settings, unless nothing uses them.
func EventSettings(c *config.Config) (all []config.Event) {
	for _, override := range c.TableOverrides {
		all = append(all, override.Event)
	}
	everyTableHasItsOwn := len(all) > 0 && len(all) >= len(c.Tables)
	publishesLogMessages := c.Postgres.MessagePrefix != "" // they have no table, and use the common settings
	if !everyTableHasItsOwn || publishesLogMessages {
		all = append(all, c.Event)
	}
	return all
}

// EventResources returns the names that ACLs need to cover all event topics. A name that ends in * is a prefix.
func EventResources(c *config.Config) []string {
	var names []string
	for _, e := range EventSettings(c) {
		names = append(names, EventResource(e))
	}
	return withoutRedundant(names)
}

// GrantedResources is EventResources for printed ACLs. It has topics in place of kafkaconn.AnyTopic, which would cover
// the whole cluster, and then sets byName.
func GrantedResources(c *config.Config, topics []string) (names []string, byName bool) {
	for _, e := range EventSettings(c) {
		if name := EventResource(e); name != kafkaconn.AnyTopic {
			names = append(names, name)
		} else {
			names, byName = append(names, topics...), true
		}
	}
	return withoutRedundant(names), byName
}

func withoutRedundant(names []string) []string {
	slices.Sort(names)
	names = slices.Compact(names)

	// "outbox.event.*" makes "outbox.event.audit" redundant.
	coveredByAnother := func(name string) bool {
		return slices.ContainsFunc(names, func(other string) bool {
			return other != name && kafkaconn.Covers(other, name)
		})
	}
	return slices.DeleteFunc(slices.Clone(names), coveredByAnother)
}

// EventResource returns the topic of e if it is fixed, and otherwise its fixed beginning followed by *.
func EventResource(e config.Event) string {
	template := e.Topic
	switch {
	case e.Route.Regex != "": // a value that the regex does not match becomes the topic, so any topic is possible
		return kafkaconn.AnyTopic
	case e.Route != (config.Route{}):
		template = e.Route.Replacement
	}
	template = cmp.Or(template, "outbox.event.{}")
	// A placeholder begins with { or $, and an escape with a backslash.
	if varying := strings.IndexAny(template, `{$\`); varying >= 0 {
		return template[:varying] + "*"
	}
	return template
}

// TopicPattern returns the name of e's topics, with * for each part that varies: "outbox.event.{aggregate_type}" gives
// "outbox.event.*". If a route derives the topic with a regular expression, the route's replacement is used instead.
func TopicPattern(e config.Event) string {
	template := e.Topic
	if e.Route != (config.Route{}) {
		template = strings.ReplaceAll(e.Route.Replacement, `\`, "") // a backslash only escapes the next character
	}
	// A placeholder is {name}, ${name} or $1.
	placeholder := regexp.MustCompile(`\$?\{[^}]*\}|\$\d+`)
	return placeholder.ReplaceAllString(cmp.Or(template, "outbox.event.*"), "*")
}

// EventShortfalls returns the ACLs that the connector lacks on its event topics. operations is a list such as
// "Read Write".
func EventShortfalls(ctx context.Context, c *config.Config, cluster kafkaconn.Cluster, operations string) ([]*kafkaconn.Shortfall, error) {
	var all []*kafkaconn.Shortfall
	for _, name := range EventResources(c) {
		shortfall, err := cluster.FindShortfall(ctx, operations, name, c.IsStateTopic)
		if err != nil {
			return nil, err
		}
		if shortfall != nil {
			all = append(all, shortfall)
		}
	}
	return all, nil
}
