package components

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/config"
)

// ComparisonACLs are the operations on the event topics that verify and recover need. Without DescribeConfigs they
// cannot rule out that compaction has removed a record.
const ComparisonACLs = "Read DescribeConfigs"

// EventSettings returns the settings of each table that has its own, and the common ones unless nothing uses them.
func EventSettings(c *config.Config) (all []config.Event) {
	for _, override := range c.TableOverrides {
		all = append(all, override.Event)
	}
	if len(all) == 0 || len(all) < len(c.Tables) || c.Postgres.MessagePrefix != "" {
		all = append(all, c.Event)
	}
	return all
}

// EventResources returns the names that ACLs need to cover all event topics. A name that ends in * is a prefix.
func EventResources(c *config.Config) []string {
	var names []string
	for _, e := range EventSettings(c) {
		names = append(names, eventResource(e))
	}
	slices.Sort(names)
	names = slices.Compact(names)
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return slices.ContainsFunc(names, func(other string) bool { return other != name && kafkaconn.Covers(other, name) })
	})
}

func eventResource(e config.Event) string {
	template := e.Topic
	switch {
	case e.Route.Regex != "": // a value that it does not match becomes the topic
		return "*"
	case e.Route != (config.Route{}):
		template = e.Route.Replacement
	}
	template = cmp.Or(template, "outbox.event.{}")
	if varying := strings.IndexAny(template, `{$\`); varying >= 0 {
		return template[:varying] + "*"
	}
	return template
}

// EventShortfalls returns what the connector lacks of the space-separated operations on its event topics.
func EventShortfalls(ctx context.Context, c *config.Config, operations string) (all []*kafkaconn.Shortfall, _ error) {
	for _, name := range EventResources(c) {
		s, err := KafkaConn(c).FindShortfall(ctx, operations, name, c.Checkpoint.Topic, c.DeadLetterTopic)
		if err != nil {
			return nil, err
		}
		if s != nil {
			all = append(all, s)
		}
	}
	return all, nil
}
