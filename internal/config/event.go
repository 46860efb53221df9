package config

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

const headersVariable = "OUTBOXD_HEADERS"

func eventVariables() []Variable {
	return append([]Variable{
		presetVariable(),
		{
			Name:        "OUTBOXD_COLUMN_ID",
			Unset:       "`id` or `event_id`",
			Description: "Column that holds the event id. Like the other columns, it may be a [field](mapping.md#fields), such as `id|uuid` or `headers:$.id`.",
			kind:        column(func(c *Config) *string { return &c.Columns.ID }),
		},
		{
			Name:        "OUTBOXD_COLUMN_ROW_ID",
			Unset:       "the event id's column; for an id in a JSON member, `id` or `event_id`",
			Description: "Column that identifies a row in messages and commands, and for purging and marking.",
			kind:        describedText("a column name", func(c *Config) *string { return &c.Columns.RowID }),
		},
		{
			Name:        "OUTBOXD_COLUMN_AGGREGATE_ID",
			Unset:       "`aggregate_id` or `aggregateid`",
			Description: "Column that holds the [record key](../events/records.md#columns). `none` makes the event id the key.",
			kind: kind{"a field, or none", func(c *Config, v string) error {
				if strings.HasPrefix(v, "payload:") && !memberPath.MatchString(v) {
					return errors.New("has an unsupported JSONPath: use only .name and ['name']")
				}
				c.Columns.AggregateID = v
				return nil
			}},
		},
		{
			Name:        "OUTBOXD_COLUMN_AGGREGATE_TYPE",
			Unset:       "`aggregate_type` or `aggregatetype`",
			Description: "Column that holds the aggregate type, or `none`.",
			kind:        column(func(c *Config) *string { return &c.Columns.AggregateType }),
		},
		{
			Name:        "OUTBOXD_COLUMN_EVENT_TYPE",
			Unset:       "`event_type` or `type`",
			Description: "Column that holds the event type, or `none`.",
			kind:        column(func(c *Config) *string { return &c.Columns.EventType }),
		},
		{
			Name:        "OUTBOXD_COLUMN_PAYLOAD",
			Unset:       "`payload`",
			Description: "Column that holds the record value.",
			kind:        column(func(c *Config) *string { return &c.Columns.Payload }),
		},
		{
			Name:        "OUTBOXD_COLUMN_TIMESTAMP",
			Unset:       "none: the commit time",
			Description: "Column that holds the record timestamp, or `none`. It can be a date, a timestamp, or a Unix time in s, ms, µs or ns. NULL means the commit time. Kafka may delete a record with an [old time](mapping.md#old-timestamps) at once.",
			kind:        optionalColumn(func(c *Config) *string { return &c.Columns.Timestamp }),
		},
		{
			Name:        "OUTBOXD_COLUMN_TIMESTAMP_ZONE",
			Unset:       "for record timestamps, UTC if that is the server's zone, and otherwise required; for creation times, the server's zone, with a warning",
			Description: "[Time zone](mapping.md#time-zones) of a record timestamp or creation time whose column has none, such as `UTC`, `Asia/Tokyo` or `+09:00`.",
			kind:        timeZone(func(c *Config) **time.Location { return &c.TimestampZone }),
		},
		{
			Name:        "OUTBOXD_COLUMN_HEADERS",
			Unset:       "none",
			Description: "Column that holds [headers as JSON](../events/records.md#headers). `none` stops outboxd from suggesting a column.",
			kind:        optionalColumn(func(c *Config) *string { return &c.Columns.Headers }),
		},
		{
			Name:        "OUTBOXD_COLUMN_TRACE",
			Unset:       "`traceparent` or `tracingspancontext`",
			Description: "Column for the [`traceparent` header](../events/records.md#tracing). It does not turn that header on.",
			kind:        column(func(c *Config) *string { return &c.Columns.Trace }),
		},
		{
			Name:        "OUTBOXD_COLUMN_SCHEMA_VERSION",
			Unset:       "none",
			Description: "Integer column that holds the version of the value schema, or `none`. As in Debezium, it applies only to `connect-json-schema` with a column placed in the envelope.",
			kind:        optionalColumn(func(c *Config) *string { return &c.Columns.SchemaVersion }),
		},
		{
			Name:        "OUTBOXD_COLUMN_PLACEMENT",
			Unset:       "none",
			Description: "List of further columns to publish, each as `COLUMN:PLACE[:ALIAS]`, or `none`. The place is a `header`, the `envelope` of a format whose value is an object, or the `partition`, in which NULL means partitioning by key. `NAME:header=VALUE` adds a [constant header](../events/records.md#headers).",
			kind: parsed("a list of column:header|envelope|partition[:alias] and name:header=value, or none",
				func(c *Config) *[]Placement { return &c.Placement }, parsePlacement),
		},
		{
			Name:        "OUTBOXD_ON_MISSING_COLUMN",
			Default:     "fail",
			Description: "Whether to `fail` if a column in `OUTBOXD_COLUMN_PLACEMENT` does not exist, or `ignore` it.",
			kind:        choice(func(c *Config) *string { return &c.OnMissingColumn }, []string{"fail", "ignore"}),
		},
		{
			Name:        headersVariable,
			Default:     "id,eventType,aggregateType",
			Description: "List of [record headers](../events/records.md#headers), or `none`. `NAME:ALIAS` renames one. With several tables or a pattern, the default also has `source`, which is `/NAME/TABLE`, unless a column supplies that header. The others are `position` (`TRANSACTION#INDEX`), `traceparent`, and `debezium-context` for the three headers that Debezium 3 puts on every record.",
			kind: parsed("a list of id, eventType, aggregateType, position, source, each with an optional :ALIAS, and traceparent, debezium-context; or none",
				func(c *Config) *[]Header { return &c.Headers }, parseHeaders),
		},
		{
			Name:        "OUTBOXD_HEADER_FORMAT",
			Default:     "raw",
			Description: "Encoding of header values. `raw` is the database's text. The others match Kafka Connect's SimpleHeaderConverter (`connect`) or JsonConverter (`connect-json`, `connect-json-schema`).",
			kind:        choice(func(c *Config) *string { return &c.HeaderFormat }, []string{"raw", "connect", "connect-json", "connect-json-schema"}),
		},
		{
			Name:        "OUTBOXD_TOPIC",
			Default:     "outbox.event.{aggregate_type}",
			Description: "Topic name, in which `{aggregate_type}`, `{event_type}`, `{schema}`, `{table}` and `{column:NAME}` are replaced. If the table has no aggregate type column, the default is `outbox.event.{table}`.",
			kind: parsed("text with {aggregate_type}, {event_type}, {schema}, {table}, {column:NAME}",
				func(c *Config) *string { return &c.Topic }, parseTopic),
		},
		{
			Name:  "OUTBOXD_TOPIC_ROUTE_BY",
			Unset: "the aggregate type column",
			Description: "Column whose value is rewritten into the topic name, as in Debezium, or `{table}` to rewrite the table's name. " +
				"The `OUTBOXD_TOPIC_ROUTE_` variables are an alternative to `OUTBOXD_TOPIC`.",
			kind: column(func(c *Config) *string { return &c.Route.By }),
		},
		{
			Name:        "OUTBOXD_TOPIC_ROUTE_REGEX",
			Unset:       "`(?<routedByValue>.*)`",
			Description: "RE2 pattern that must match the whole value. A value that does not match is used as the topic unchanged.",
			kind:        text(func(c *Config) *string { return &c.Route.Regex }),
		},
		{
			Name:        "OUTBOXD_TOPIC_ROUTE_REPLACEMENT",
			Unset:       "`outbox.event.${routedByValue}`",
			Description: "Replacement for the match, in Java syntax: `$1`, `${name}`, and `\\` to escape a character.",
			kind:        text(func(c *Config) *string { return &c.Route.Replacement }),
		},
		{
			Name:        "OUTBOXD_PAYLOAD_FORMAT",
			Default:     "raw",
			Description: "Encoding of the record value. `raw` is the payload's bytes, and `envelope` a JSON object with the id, types, time and payload. `cloudevents` and `cloudevents-json` are CloudEvents 1.0 in binary and structured mode. `connect-json` and `connect-json-schema` match Kafka Connect's JsonConverter without and with schemas. `avro` and `json-schema` use the [Schema Registry](../events/schema-registry.md).",
			kind: choice(func(c *Config) *string { return &c.PayloadFormat }, []string{
				"raw", "envelope", "cloudevents", "cloudevents-json", "connect-json", "connect-json-schema", "avro", "json-schema",
			}),
		},
		{
			Name:        "OUTBOXD_KEY_FORMAT",
			Default:     "raw",
			Description: "Encoding of the record key, which determines the partition. `raw` is the aggregate id's text or bytes. `connect-json` and `connect-json-schema` match JsonConverter.",
			kind:        choice(func(c *Config) *string { return &c.KeyFormat }, []string{"raw", "connect-json", "connect-json-schema"}),
		},
		{
			Name:        "OUTBOXD_EXPAND_JSON",
			Default:     "false",
			Description: "In the `envelope`, `cloudevents` and `connect-json` formats and their variants, treat a text payload that is a JSON object or array as JSON, and not as a string. `connect-json-schema` then infers its schema as Debezium does.",
			kind:        boolean(func(c *Config) *bool { return &c.ExpandJSON }),
		},
		{
			Name:  "OUTBOXD_TOPIC_PREFIX",
			Unset: "the connector name",
			Description: "Debezium's `topic.prefix`, used in the `debezium-context` headers and in schema names. " +
				"It cannot be set per table.",
			kind: text(func(c *Config) *string { return &c.TopicPrefix }),
		},
		{
			Name:    "OUTBOXD_TOMBSTONE_ON_EMPTY",
			Default: "false",
			Description: "Publish a NULL or blank text payload as a tombstone. " +
				"If `false`, NULL is rejected and `''` is a zero-length value.",
			kind: boolean(func(c *Config) *bool { return &c.TombstoneOnEmpty }),
		},
		{
			Name:        "OUTBOXD_FILTER_BY",
			Unset:       "none: every row is an event",
			Description: "Column that decides [whether a row is an event](../events/frameworks.md#rows-that-are-not-events), or `none`. It must not change after the insert. A filter cannot be combined with purging or marking.",
			kind:        optionalColumn(func(c *Config) *string { return &c.Filter.By }),
		},
		{
			Name:        "OUTBOXD_FILTER_REGEX",
			Unset:       "required with `OUTBOXD_FILTER_BY`",
			Description: "RE2 pattern that must match that column's whole value. NULL counts as the empty string.",
			kind:        text(func(c *Config) *string { return &c.Filter.Regex }),
		},
		{
			Name:        "OUTBOXD_ON_NULL_KEY",
			Default:     "reject",
			Description: "What to do if the aggregate id is NULL: `reject` the event, use the event `id` as the key, or send a `null` key.",
			kind:        choice(func(c *Config) *string { return &c.OnNullKey }, []string{"reject", "id", "null"}),
		},
	}, schemaVariables()...)
}

func schemaVariables() []Variable {
	return []Variable{
		{
			Name:        "OUTBOXD_SCHEMA_SUBJECT",
			Default:     "{topic}-value",
			Description: "[Subject](../events/schema-registry.md#choosing-the-schema) whose schema encodes the payload. It can contain `{topic}` and the placeholders of `OUTBOXD_TOPIC`.",
			kind:        describedText("text with {topic} and the placeholders of OUTBOXD_TOPIC", func(c *Config) *string { return &c.Schema.Subject }),
		},
		{
			Name:        "OUTBOXD_SCHEMA_VERSION",
			Default:     "latest",
			Description: "Number of the subject's version to use. `latest` is the newest one that the payload fits.",
			kind: kind{"latest, or a version number", func(c *Config, v string) error {
				if strings.EqualFold(v, "latest") {
					c.Schema.Version = 0
					return nil
				}
				n, err := strconv.ParseUint(v, 10, 31) // a version is a positive int32
				if err != nil || n == 0 {
					return errors.New("is not a version")
				}
				c.Schema.Version = int(n)
				return nil
			}},
		},
	}
}

// memberPath matches a JSONPath into the payload, such as payload:$.order['the id']|uuid. Package transform validates
// the contents of quoted names.
var memberPath = regexp.MustCompile(`^payload:\$(\.[^.\[\]'"\s]+|\['([^'\\]|\\.)*'\]|\["([^"\\]|\\.)*"\])+(\|.+)?$`)

// The built-in headers. Each of headerGroups expands to several headers.
var (
	headerNames  = []string{"id", "eventType", "aggregateType", "position", "source"}
	headerGroups = []string{"traceparent", "debezium-context"}
)

// parseHeaders parses NAME[:ALIAS][,…] or "none".
func parseHeaders(s string) ([]Header, error) {
	if keyword(s, None) == None {
		return []Header{{Name: None}}, nil
	}
	var headers []Header
	seen := map[string]bool{}
	for p := range strings.SplitSeq(s, ",") {
		name, alias, renamed := strings.Cut(strings.TrimSpace(p), ":")
		name = keyword(name, slices.Concat(headerNames, headerGroups)...)
		if !renamed {
			alias = name
		}
		group := slices.Contains(headerGroups, name)
		switch {
		case group && renamed:
			return nil, fmt.Errorf("cannot rename %s, which expands to several headers", name)
		case !group && !slices.Contains(headerNames, name):
			return nil, fmt.Errorf("has the unknown header %q", name)
		case !validHeaderName(alias):
			return nil, fmt.Errorf("has an invalid alias for header %s", name)
		case seen[alias]:
			return nil, fmt.Errorf("has the header %q twice", alias)
		}
		seen[alias] = true
		headers = append(headers, Header{Name: name, Alias: alias})
	}
	return headers, nil
}

// validHeaderName refuses spaces and ASCII control characters.
func validHeaderName(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r == 0x7f })
}

var placeholders = []string{"aggregate_type", "event_type", "schema", "table"}

// parseTopic validates the syntax of a topic template, and returns it with its placeholders in lower case.
// Expanded names are validated per event.
func parseTopic(s string) (string, error) {
	var b strings.Builder
	for {
		open := strings.IndexAny(s, "{}") // s is the part that has not been copied to b yet
		if open < 0 {
			return b.String() + s, nil
		}
		name, rest, closed := strings.Cut(s[open+1:], "}")
		if s[open] == '}' || !closed {
			return "", errors.New("has an unmatched brace")
		}
		if word, field, _ := strings.Cut(name, ":"); strings.EqualFold(word, "column") && field != "" {
			name = "column:" + field
		} else {
			name = keyword(name, placeholders...)
			if !slices.Contains(placeholders, name) {
				return "", fmt.Errorf("has the unknown placeholder {%s}", name)
			}
		}
		b.WriteString(s[:open] + "{" + name + "}")
		s = rest
	}
}
