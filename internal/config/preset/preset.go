// Package preset holds the event settings for the outbox tables of common frameworks, and recognizes those tables.
//
// A preset is only data, and each of its settings is one that a user could set. To add a framework, add an entry to All, a case to
// test/e2e/records/preset_test.go and a section to docs/events/frameworks.md.
package preset

import (
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
)

// Preset supplies the defaults for one framework's outbox table.
type Preset struct {
	Name      string // the value of OUTBOXD_PRESET
	Framework string
	// Columns identify the framework's table, ignoring case and underscores. They are empty if it has only the
	// conventional ones.
	Columns []string
	// TableHas is part of the table's name. It distinguishes presets that have the same Columns.
	TableHas string
	// Settings maps event variables, without the OUTBOXD_ prefix, to their values.
	Settings map[string]string
	// RouteDefaults are like Settings, but apply only if the user has set some OUTBOXD_TOPIC_ROUTE_ variable. They
	// supply the remaining ones.
	RouteDefaults map[string]string
	// HostIDs means that the framework's integer ids begin with the number of a host, and not with a time.
	HostIDs bool
	// OrderedIDs means that its text ids begin with a time and a counter, so they order rows with one creation time.
	OrderedIDs bool
	Delay      Delay // zero if the framework's table has no delayed messages
}

// Delay says where a framework records that a message is to be sent later.
type Delay struct {
	// Column has the time at which the message is due. With Member it has a JSON object instead, whose member is that
	// time or the delay.
	Column, Member string
	InHeaders      bool   // Member belongs to the object's member Headers
	Created        string // the column with the time from which the delay counts; "" if the due time has a zone
}

var watermillDelay = Delay{Column: "metadata", Member: "_watermill_delayed_until"}

// All returns the presets, sorted by name.
func All() []Preset {
	return []Preset{
		{
			Name:      "active-outbox",
			Framework: "Rails active_outbox",
			Columns:   []string{"identifier", "event", "payload", "aggregate", "aggregate_identifier"},
			Settings: map[string]string{
				"COLUMN_ID":             "identifier",
				"COLUMN_AGGREGATE_ID":   "aggregate_identifier",
				"COLUMN_AGGREGATE_TYPE": "aggregate",
				"COLUMN_EVENT_TYPE":     "event",
				"COLUMN_PAYLOAD":        "payload|unquote|json", // on MySQL the document is stored as a JSON string
				"TOPIC":                 "outbox.event.{column:aggregate|classname}",
			},
		},
		{
			Name:      "cap",
			Framework: "DotNetCore.CAP",
			Columns:   []string{"Id", "Name", "Content", "Retries", "Added", "StatusName"},
			HostIDs:   true,
			Delay:     Delay{Column: "Content", Member: "cap-delaytime", InHeaders: true, Created: "Added"},
			Settings: map[string]string{
				"COLUMN_AGGREGATE_ID": "Content:$.Headers['cap-kafka-key']|nonempty",
				"ON_NULL_KEY":         "id",
				"COLUMN_PAYLOAD":      "Content:$.Value|verbatim",
				"COLUMN_HEADERS":      "Content:$.Headers",
				"HEADERS":             "id:cap-msg-id",
				"TOPIC":               "{column:Name}",
			},
		},
		{
			Name:      "django",
			Framework: "django-outbox-pattern",
			Columns:   []string{"id", "destination", "body", "headers", "added"},
			Settings: map[string]string{
				"COLUMN_PAYLOAD":          "body",
				"COLUMN_HEADERS":          "headers",
				"TOPIC_ROUTE_BY":          "destination",
				"TOPIC_ROUTE_REGEX":       `.*/([^/]+)`,
				"TOPIC_ROUTE_REPLACEMENT": "$1",
			},
		},
		{
			Name:      "efcore",
			Framework: "Entity Framework Core",
			Columns:   []string{"Id", "Type", "Content"},
			Settings:  map[string]string{"COLUMN_PAYLOAD": "Content"},
		},
		{
			Name:       "eventuate",
			Framework:  "Eventuate Tram",
			Columns:    []string{"id", "destination", "headers", "payload", "published"},
			OrderedIDs: true,
			Settings: map[string]string{
				"COLUMN_ID":           "headers:$.ID",
				"COLUMN_AGGREGATE_ID": "headers:$.PARTITION_ID",
				"ON_NULL_KEY":         "id",
				"PAYLOAD_FORMAT":      "connect-json",
				"COLUMN_PLACEMENT":    "headers|json:envelope:headers",
				"TOPIC":               "{column:destination}",
			},
		},
		{
			Name:      "hibernate",
			Framework: "Hibernate",
			Settings:  map[string]string{"COLUMN_ID": "id|uuid", "COLUMN_AGGREGATE_ID": "aggregate_id|uuid"},
		},
		{
			Name:      "laravel",
			Framework: "Laravel",
			Settings:  map[string]string{"TOPIC": "outbox.event.{column:aggregate_type|classname}"},
		},
		{
			Name:      "masstransit",
			Framework: "MassTransit",
			Columns:   []string{"SequenceNumber", "MessageId", "MessageType", "Body", "OutboxId"},
			Delay:     Delay{Column: "EnqueueTime", Created: "SentTime"},
			Settings: map[string]string{
				"COLUMN_ID":        "MessageId",
				"COLUMN_ROW_ID":    "SequenceNumber",
				"COLUMN_PAYLOAD":   "Body:$.message",
				"COLUMN_HEADERS":   "Body:$.headers",
				"HEADERS":          "id:MessageId",
				"COLUMN_PLACEMENT": "CorrelationId:header:CorrelationId,ConversationId:header:ConversationId,InitiatorId:header:InitiatorId",
				"TOPIC":            "{column:MessageType|urn}",
			},
			RouteDefaults: map[string]string{
				"TOPIC_ROUTE_BY":          "MessageType",
				"TOPIC_ROUTE_REGEX":       `urn:message:([^:;]+):([^;]+).*`,
				"TOPIC_ROUTE_REPLACEMENT": "$1.$2",
			},
		},
		{
			Name:      "modulith",
			Framework: "Spring Modulith",
			Columns:   []string{"id", "listener_id", "event_type", "serialized_event"},
			Settings: map[string]string{
				"FILTER_BY":               "listener_id", // an event has one row for each listener
				"FILTER_REGEX":            `(?i).*externaliz[^.(]*\(.*`,
				"COLUMN_PAYLOAD":          "serialized_event",
				"HEADERS":                 "id,eventType:__TypeId__",
				"TOPIC_ROUTE_BY":          "event_type",
				"TOPIC_ROUTE_REGEX":       `.*\.([^.]+)\.(?:[^.]*\$)?([^.$]+)`,
				"TOPIC_ROUTE_REPLACEMENT": "$1.$2",
			},
		},
		{
			Name:      "prisma",
			Framework: "Prisma",
			Settings:  map[string]string{"COLUMN_EVENT_TYPE": "eventType"},
		},
		{
			Name:      "quarkus",
			Framework: "Quarkus",
			Settings:  map[string]string{"COLUMN_ID": "id|uuid"},
		},
		{
			Name:      "symfony",
			Framework: "Symfony Messenger",
			Columns:   []string{"id", "body", "headers", "queue_name"},
			Delay:     Delay{Column: "available_at", Created: "created_at"},
			Settings: map[string]string{
				"COLUMN_PAYLOAD": "body",
				"COLUMN_HEADERS": "headers",
				"TOPIC":          "{column:queue_name}",
			},
		},
		{
			Name:      "watermill",
			Framework: "Watermill",
			Columns:   []string{"offset", "uuid", "payload", "metadata"},
			Delay:     watermillDelay,
			Settings: map[string]string{
				"COLUMN_ID":               "uuid",
				"COLUMN_ROW_ID":           "offset",
				"TOMBSTONE_ON_EMPTY":      "true",
				"COLUMN_HEADERS":          "metadata",
				"HEADERS":                 "id:_watermill_message_uuid",
				"TOPIC_ROUTE_BY":          "{table}",
				"TOPIC_ROUTE_REGEX":       `watermill_(.+)`,
				"TOPIC_ROUTE_REPLACEMENT": "$1",
			},
		},
		{
			Name:      "watermill-forwarder",
			Framework: "Watermill's Forwarder",
			Columns:   []string{"offset", "uuid", "payload", "metadata"},
			Delay:     watermillDelay,
			TableHas:  "forwarder",
			Settings: map[string]string{
				"COLUMN_ID":          "payload:$.uuid",
				"COLUMN_ROW_ID":      "offset",
				"TOMBSTONE_ON_EMPTY": "true",
				"COLUMN_PAYLOAD":     "payload:$.payload|base64",
				"COLUMN_HEADERS":     "payload:$.metadata",
				"HEADERS":            "id:_watermill_message_uuid",
				"TOPIC":              "{column:payload:$.destination_topic}",
			},
		},
	}
}

// Names returns the names of all presets.
func Names() []string {
	var names []string
	for _, p := range All() {
		names = append(names, p.Name)
	}
	return names
}

// Named returns the preset called name, or the zero Preset.
func Named(name string) Preset {
	all := All()
	if i := slices.IndexFunc(all, func(p Preset) bool { return p.Name == name }); i >= 0 {
		return all[i]
	}
	return Preset{}
}

// Match returns the most specific preset that fits t.
func Match(t *source.Table) (best Preset, found bool) {
	for _, p := range All() {
		if p.fits(t) && p.specificity() > best.specificity() {
			best = p
			found = true
		}
	}
	return best, found
}

// fits reports whether t has all of the preset's columns, and a name that contains TableHas.
func (p *Preset) fits(t *source.Table) bool {
	for _, name := range p.Columns {
		if !slices.ContainsFunc(t.Columns, func(c source.Column) bool { return creation.Fold(c.Name) == creation.Fold(name) }) {
			return false
		}
	}
	return strings.Contains(creation.Fold(t.Name), p.TableHas)
}

// specificity counts the conditions of fits. A preset without any fits every table, so Match never returns it.
func (p *Preset) specificity() int {
	conditions := len(p.Columns)
	if p.TableHas != "" {
		conditions++
	}
	return conditions
}

// Variants describes the other presets for a table with p's columns.
func Variants(p Preset) (variants []string) {
	for _, other := range All() {
		if other.Name != p.Name && slices.Equal(other.Columns, p.Columns) {
			variants = append(variants, other.Name+" for "+other.Framework)
		}
	}
	return variants
}
