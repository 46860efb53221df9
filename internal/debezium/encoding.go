package debezium

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// A typeMode is an option that selects the encoding of one kind of column.
type typeMode struct {
	option string
	same   []string // the values that match outboxd's output, starting with Debezium's default
	kind   string   // the kind of column, for messages
}

var typeModes = []typeMode{
	{"decimal.handling.mode", []string{"precise"}, "decimal numbers"},
	{"time.precision.mode", []string{"adaptive", "adaptive_time_microseconds"}, "dates and times"},
	{"interval.handling.mode", []string{"numeric"}, "intervals"},
	{"hstore.handling.mode", []string{"json"}, "hstore values"},
	{"bigint.unsigned.handling.mode", []string{"long"}, "BIGINT UNSIGNED values"},
}

// labelColumn matches the names of columns that hold identifiers and labels, not quantities or times.
var labelColumn = regexp.MustCompile(`(^|_)(?i:u?u?id)$` + // id, order_uuid
	`|[a-z]I[dD]$` + // orderId
	`|(?i:(aggregate|event|trace|span|correlation|causation|saga|tenant|user|message)id` +
	`|type|key|name|topic|source|subject|context|traceparent|tracestate|headers|metadata)$`)

// checkEncodings checks the options that change how a type of column is encoded. outboxd always uses Debezium's
// defaults, but refuses such an option only if it could change a published record.
func (m *mapping) checkEncodings() {
	for _, mode := range typeModes {
		m.checkTypeMode(mode)
	}
	for _, part := range []string{"key", "value", "header"} {
		if c := m.converterOf(part); c.class == "JsonConverter" {
			m.checkTypeMode(typeMode{c.option + ".decimal.format", []string{"base64"}, "decimal numbers"})
		}
	}
	m.checkBinaryMode()
	m.checkSchemaOptions()
}

// checkTypeMode refuses a mode that outboxd lacks, unless no published column appears to have the type.
//
// The import does not connect to the database, so it must judge by the columns' names. With
// decimal.handling.mode=double, a header from the column order_id is assumed to be unaffected. One from the column
// amount may be a decimal number, so the option is refused.
func (m *mapping) checkTypeMode(mode typeMode) {
	if !m.has(mode.option) {
		return
	}
	value := strings.ToLower(m.take(mode.option, ""))
	if slices.Contains(mode.same, value) {
		m.ignore(mode.option, "outboxd encodes "+mode.kind+" the same way")
		return
	}

	sameInTextHeaders := mode.option == "decimal.handling.mode" && value == "string" // both print 12.50
	labels, doubtful := m.publishedColumns(sameInTextHeaders)
	// Identifiers are often BIGINT UNSIGNED, so for that mode their names prove nothing.
	if mode.option == "bigint.unsigned.handling.mode" && !m.publishesOnlyText() {
		doubtful = slices.Concat(labels, doubtful)
	}

	if len(doubtful) > 0 {
		m.rejectf(mode.option, "encodes %s differently from outboxd: if these columns hold none, or if consumers accept Debezium's default, pass %s: %s",
			mode.kind, setFlag(mode.option, mode.same[0]), strings.Join(doubtful, ", "))
		return
	}
	m.ignoreAndWarn(mode.option, fmt.Sprintf("is assumed to have no effect, because it applies only to %s, and the records have the payload and these columns: %s",
		mode.kind, strings.Join(labels, ", ")))
}

// publishesOnlyText reports whether a record has its columns besides the payload only as plain text, in which an
// integer looks the same whatever its type.
func (m *mapping) publishesOnlyText() bool {
	return m.keyFormat == "raw" && m.hasTextHeaders() && !m.hasEnvelope()
}

// hasTextHeaders reports whether headers are plain text, as Kafka Connect's default converter writes them.
func (m *mapping) hasTextHeaders() bool { return m.headerFormat == "connect" }

// envelopeHasSchema reports whether the value is an envelope with a schema, which names the type of each column.
func (m *mapping) envelopeHasSchema() bool {
	return m.valueFormat == "connect-json-schema" && m.hasEnvelope()
}

// publishedColumns returns the columns that a record has besides the payload: those that appear to hold identifiers
// or labels, and the others. With omitTextHeaders, it leaves out the additional columns that become plain text headers.
func (m *mapping) publishedColumns(omitTextHeaders bool) (labels, others []string) {
	labels = []string{m.take(m.routerPrefix+"table.field.event.id", "id"), m.take(m.keyOption(), "aggregateid")}
	for _, p := range m.placed {
		switch {
		case p.Place == "partition": // selects the partition, and is not in the record
		case omitTextHeaders && p.Place == "header" && m.hasTextHeaders():
		case labelColumn.MatchString(p.Column):
			labels = append(labels, p.Column)
		default:
			others = append(others, p.Column)
		}
	}
	return labels, others
}

const binaryMode = "binary.handling.mode"

// checkBinaryMode checks binary.handling.mode, which also applies to the payload. In headers and envelopes, base64 is
// what outboxd writes anyway, unless a schema reveals the column's type.
func (m *mapping) checkBinaryMode() {
	showsTypes := m.headerFormat == "connect-json-schema" || m.envelopeHasSchema()
	mode := m.takeChoice(binaryMode, "bytes", "base64", "base64-url-safe", "hex")
	switch {
	case mode == "bytes":
		if m.has(binaryMode) {
			m.ignore(binaryMode, "outboxd encodes binary columns the same way")
		}
	case mode == "base64" && !showsTypes: // outboxd can do the same; see mapping.encoded
	default:
		m.rejectf(binaryMode, "encodes binary columns (including the payload) differently from outboxd: if no such column is published, pass %s",
			setFlag(binaryMode, "bytes"))
	}
}

// encoded returns how outboxd's settings must name a key or payload column to reproduce binary.handling.mode: as it
// is, or with the step |tobase64. format is that of the column's converter.
func (m *mapping) encoded(column, format string) string {
	if m.is(binaryMode, "base64") && format != "connect-json" { // connect-json writes bytes in base64 anyway
		return column + "|tobase64"
	}
	return column
}

// avroName matches a topic prefix that schema.name.adjustment.mode leaves unchanged.
var avroName = regexp.MustCompile(`^[A-Za-z_][\w.]*$`)

// checkSchemaOptions checks the options that change only the schemas that a converter writes.
func (m *mapping) checkSchemaOptions() {
	hasSchemas := slices.Contains([]string{m.keyFormat, m.valueFormat, m.headerFormat}, "connect-json-schema")
	for _, option := range []string{"column.propagate.source.type", "datatype.propagate.source.type"} {
		switch {
		case !m.has(option):
		case hasSchemas:
			m.rejectf(option, "adds schema parameters that outboxd does not write: if consumers do not read them, pass %s", setFlag(option, ""))
		default:
			m.ignore(option, "applies only to schemas, which these converters do not write")
		}
	}

	const adjust = "schema.name.adjustment.mode"
	adjusts := m.has(adjust) && !m.is(adjust, "none")
	if adjusts && m.envelopeHasSchema() && !avroName.MatchString(m.result.TopicPrefix) {
		m.rejectf(adjust, "changes topic.prefix in the envelope's schema name, which outboxd does not do: if consumers do not read the name, pass %s",
			setFlag(adjust, "none"))
	}
}
