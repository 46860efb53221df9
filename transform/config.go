package transform

import (
	"time"

	"github.com/outboxd/outboxd/sink"
)

// NullKey says what happens to a row whose aggregate id is NULL.
type NullKey string

// The values of OUTBOXD_ON_NULL_KEY. The zero value is NullKeyReject.
const (
	NullKeyReject NullKey = "reject" // reject the row
	NullKeyID     NullKey = "id"     // use the event ID as the key
	NullKeyNull   NullKey = "null"   // send no key; the record may go to any partition
)

// Config controls how rows are converted. The zero value selects every default.
type Config struct {
	Filter  Filter
	Columns Columns
	// Memory, which may be nil, has the columns that earlier events have used. Every table must have the same.
	Memory *Memory
	// TimestampZone is the zone of Columns.Timestamp values that have none. If nil, UTC is assumed.
	TimestampZone *time.Location
	// Headers lists the record headers. An empty list, or exactly id, eventType and aggregateType, sends whichever of
	// those three the table has columns for. Any other list requires every column. A single entry named None sends no
	// headers.
	Headers []Header
	// AddSource adds the source header to each record that gets no header of that name otherwise.
	AddSource    bool
	HeaderFormat Format // raw, connect, connect-json, connect-json-schema
	Placement    []Placement
	// ConstantHeaders follow the placed headers in every record. HeaderFormat encodes each value as a string.
	ConstantHeaders []sink.Header
	// IgnoreMissing skips Placement entries whose column does not exist.
	IgnoreMissing bool
	// Topic is a template with the placeholders {aggregate_type}, {event_type}, {schema}, {table} and {column:NAME}. ""
	// and outbox.event.{aggregate_type} mean outbox.event.{table} for a table without an aggregate type column.
	Topic string
	// Route replaces Topic unless it is zero.
	Route         Route
	PayloadFormat Format
	// Subject is the template of the schema's subject in FormatAvro and FormatJSONSchema. It has Topic's placeholders
	// and {topic}. "" means {topic}-value.
	Subject string
	// Schemas encodes values in those formats. If it is nil, the value is the payload, for the caller to encode.
	Schemas   SchemaEncoder
	KeyFormat Format // raw, connect-json, connect-json-schema
	// ExpandJSON treats text that holds a JSON object or array as JSON, in formats that distinguish JSON from a string.
	// FormatConnectJSONSchema infers its schema.
	ExpandJSON bool
	// TombstoneOnEmpty turns a NULL or blank text payload into a tombstone.
	// Otherwise NULL is rejected and the empty string is a zero-length value.
	TombstoneOnEmpty bool
	NullKey          NullKey

	Name        string // connector name, used in the source header and CloudEvents attribute
	Connector   string // postgres, mysql or mariadb; determines how type names are interpreted
	TopicPrefix string // Debezium's topic.prefix, used in schema names and headers; "": Name
	Alias       string // the value of Message.Table; "": schema.table
	Variables   string // prefix of the variable names in errors; "": OUTBOXD_
}

// Table is a Config for one table.
type Table struct {
	Schema string // "": any
	Name   string
	Config
}

func (c *Config) mysql() bool { return c.Connector == "mysql" || c.Connector == "mariadb" }
