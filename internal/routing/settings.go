package routing

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/tenant"
	"github.com/outboxd/outboxd/transform"
)

// Today describes how the configuration publishes a row, so that package evidence can tell the rows that were published
// in another way. clusterID may be nil.
func Today(c *config.Config, clusterID func(context.Context) (string, error)) evidence.Today {
	today := evidence.Today{
		Settings:        func(t *source.Table) evidence.Settings { return settingsOf(c, t) },
		Place:           func(table string) string { return describePlace(c, table) },
		Columns:         newColumnMemory(c),
		Printed:         c.Prints(),
		UpdatesIntended: c.IgnoresUpdates(),
	}
	if c.PublishesToKafka() {
		today.Brokers = c.Kafka.Brokers
		today.ClusterID = clusterID
	}
	return today
}

// describePlace names the settings that decide a table's topic and key.
func describePlace(c *config.Config, table string) string {
	name := tenant.Split(table)
	e, _ := c.EventOf(name.Schema, name.Name)
	topic, key := "the default topic", "the default key column"
	if template := cmp.Or(e.Route.Replacement, e.Topic); template != "" {
		topic = fmt.Sprintf("topic %q", template)
	}
	if column := e.Columns.AggregateID; column != "" {
		key = fmt.Sprintf("key column %q", column)
	}
	if e.KeyFormat != "raw" {
		key += " as " + e.KeyFormat
	}
	if column := e.Columns.ID; column != "" {
		return fmt.Sprintf("%s, %s and id column %q", topic, key, column)
	}
	return topic + " and " + key
}

// settingsOf returns the zero value for a table that cannot be published.
//
// The result is stored, so it must stay the same in later releases. It has the columns that were found rather than the
// variables, so that spelling out a default changes nothing, and has them by their first names. It omits what no comparison
// looks at, such as most headers.
func settingsOf(c *config.Config, t *source.Table) evidence.Settings {
	m, err := Describe(c, t)
	if err != nil {
		return evidence.Settings{}
	}
	e, _ := c.EventOf(t.Schema, t.Name)
	settings := evidence.Settings{Place: hashOf(placeOf(e, &m)), IDAt: cmp.Or(e.IDLocation(), config.None), Format: hashOf(formatOf(e, &m))}
	if m.DefaultTopic {
		settings.TopicBy = evidence.DefaultBy(m.AggregateType)
	}
	if m.DefaultKey {
		settings.KeyBy = evidence.DefaultBy(m.AggregateID)
	}
	if i := t.Column(m.Payload); i >= 0 {
		settings.Payload = evidence.TypeOf(t.Columns[i])
	}
	return settings
}

// placeOf lists what decides a record's topic, key and id.
func placeOf(e *config.Event, m *transform.Mapping) []any {
	topic := strings.NewReplacer("{aggregate_type}", "{column:"+m.Original[transform.RoleAggregateType]+"}",
		"{event_type}", "{column:"+m.Original[transform.RoleEventType]+"}").Replace(m.Topic)
	return []any{topic, e.Route.By, e.Route.Regex, e.Route.Replacement, m.Original[transform.RoleAggregateID], e.KeyFormat, m.Original[transform.RoleID]}
}

// formatOf lists what decides a record's value.
func formatOf(e *config.Event, m *transform.Mapping) []any {
	format := []any{e.PayloadFormat, m.Original[transform.RolePayload], e.ExpandJSON, e.TombstoneOnEmpty}
	if e.PayloadFormat == "envelope" || e.PayloadFormat == "cloudevents-json" {
		format = append(format, m.Original[transform.RoleAggregateType], m.Original[transform.RoleEventType], e.Columns.SchemaVersion, e.Columns.Trace)
	}
	for _, p := range e.Placement {
		if p.Place == "envelope" {
			format = append(format, p.Column, p.Alias)
		}
	}
	return format
}

func hashOf(values []any) string {
	sum := sha256.Sum256(fmt.Appendln(nil, values...))
	return base64.RawURLEncoding.EncodeToString(sum[:6])
}
