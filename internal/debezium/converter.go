package debezium

import (
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
)

// A converter is the class that serializes one part of a record.
type converter struct {
	option string // the option that names the class, such as value.converter; also the prefix of the class's options
	class  string // without the package
}

// converterOf returns the converter of a record's key, value or header. Kafka Connect takes the class and its options
// from the same place: the connector if it names a class, or else the worker.
func (tr *translator) converterOf(part string) converter {
	option := part + ".converter"
	if !tr.has(option) && tr.hasWorker {
		for _, unused := range tr.withPrefix(option + ".") {
			tr.used[unused] = true
			if !tr.overridden[unused] {
				tr.ignoreAndWarn(unused, fmt.Sprintf("has no effect, because the connector does not set %s: Kafka Connect uses the worker's converter with the worker's options", option))
			}
		}
		option = workerPrefix + option
	}
	return converter{option, simpleClassName(tr.take(option, ""))}
}

// importConverters turns the converters of the key, the value and the headers into outboxd's formats: JsonConverter
// with schemas.enable=false, for example, becomes connect-json. The format "" means that the converter was refused.
func (m *mapping) importConverters() {
	key := m.converterOf("key")
	value := m.converterOf("value")
	header := m.converterOf("header")

	m.keyFormat = m.formatOfKey(key)
	m.valueFormat = m.formatOfValue(value)
	m.headerFormat = m.formatOfHeaders(header)

	m.setFormat("KEY_FORMAT", m.keyFormat, key.option)
	m.setFormat("HEADER_FORMAT", m.headerFormat, header.option)
	m.setFormat("PAYLOAD_FORMAT", m.valueFormat, value.option)
	if strings.HasPrefix(m.keyFormat, "connect-json") {
		m.warnGeneral("a NULL key is sent as no key", key.option,
			"a row whose key column is NULL is sent without a key, where JsonConverter writes a JSON null")
	}
}

// setFormat sets the variable of a format, or leaves it for the operator to fill in if its converter was refused.
func (m *mapping) setFormat(name, format, option string) {
	if format != "" {
		m.setEvent(name, format, option)
		return
	}

	s := Setting{
		Name:  config.Prefix + m.scope + name,
		Value: "<the format that matches " + option + "; see " + cmdline.Manual("reference/debezium.md") + ">",
	}
	// The env file that the import prints has a line for each refused option. Recording the option as this variable's
	// origin omits that line. An option with an unresolved placeholder, such as ${env:X}, keeps its line, which shows
	// the placeholder; see writeRefusals.
	if !m.unresolved[option] {
		m.result.origins[s.Name] = []string{option}
	}
	m.result.unresolvedSettings = append(m.result.unresolvedSettings, s)
	const standIn = "connect-json" // for validating the other settings, all of which allow this format
	m.deferSetting(m.scope+name, standIn)
}

// formatOfKey returns the key format. A converter with a delegate (see delegateOf) is accepted only if the delegate
// writes raw bytes too, because otherwise the format depends on the type of the key column.
func (m *mapping) formatOfKey(c converter) string {
	if delegate, ok := m.delegateOf(c); ok {
		if format := m.format(delegate); format != "raw" {
			m.rejectf(c.option, "writes a binary key as it is and any other through its delegate: name the converter that fits the key column with %s",
				setFlag(c.option, "CLASS"))
			return ""
		}
	}
	return m.format(c)
}

// formatOfValue returns the payload format. If the converter has a delegate, it must decide which of the two gets the
// payload.
func (m *mapping) formatOfValue(c converter) string {
	delegate, hasDelegate := m.delegateOf(c)
	isStructured := m.expand || m.hasEnvelope() // the router makes the value a struct, which is not binary
	switch {
	case hasDelegate && isStructured:
		c = delegate
	case hasDelegate:
		for _, option := range m.withPrefix(c.option + ".delegate.") {
			m.ignore(option, "applies to heartbeats, which outboxd does not publish")
		}
		if delegate.class != "StringConverter" {
			m.warnf(c.option, "is assumed to receive a binary payload column; a text or JSON column goes through the delegate, so in that case pass %s",
				setFlag(c.option, delegate.class))
		}
	}
	if c.class == "AvroConverter" {
		return m.importAvro(c)
	}
	return m.format(c)
}

func (m *mapping) formatOfHeaders(c converter) string {
	switch c.class {
	case "", "SimpleHeaderConverter", "StringConverter": // which print a column's value alike
		return "connect"
	case "JsonConverter":
		return m.format(c)
	}
	return m.refuseConverter(c, c.class+" is not supported")
}

// delegateOf returns the converter that BinaryDataConverter uses for values that are not binary.
func (m *mapping) delegateOf(c converter) (converter, bool) {
	option := c.option + ".delegate.converter.type"
	if (c.class != "BinaryDataConverter" && c.class != "ByteBufferConverter") || !m.has(option) {
		return converter{}, false
	}
	return converter{option, simpleClassName(m.take(option, ""))}, true
}

// format returns the format that matches a converter of keys or values. It refuses the converter and returns "" if
// there is none.
func (m *mapping) format(c converter) string {
	switch c.class {
	case "StringConverter":
		option := m.first(c.option+".converter.encoding", c.option+".encoding")
		if m.has(option) && !m.is(option, "utf8", "utf-8") {
			m.reject(option, "is not UTF-8, the only encoding that outboxd writes")
		}
		return "raw"
	case "BinaryDataConverter", "ByteArrayConverter", "ByteBufferConverter":
		return "raw"
	case "JsonConverter":
		if m.takeBool(c.option+".schemas.enable", true) {
			return "connect-json-schema"
		}
		return "connect-json"
	case "":
		const reason = "is inherited from the worker, and the import does not guess it: pass the worker's configuration with --worker-config FILE, or its values, such as %s %s (the defaults of the Debezium image) or %s"
		return m.refuseConverter(c, fmt.Sprintf(reason,
			setFlag(c.option, "JsonConverter"), setFlag(c.option+".schemas.enable", "true"), setFlag(c.option, "StringConverter")))
	case "CloudEventsConverter":
		return m.refuseConverter(c, "writes Debezium-specific CloudEvents: use OUTBOXD_PAYLOAD_FORMAT=cloudevents or cloudevents-json instead")
	}
	return m.refuseConverter(c, fmt.Sprintf("%s is not supported: have the application serialize it into a binary column, which is published unchanged", c.class))
}

// refuseConverter refuses c together with its options, and returns the format "".
func (m *mapping) refuseConverter(c converter, reason string) (format string) {
	m.reject(c.option, reason)
	m.recordUsed(c.option + ".")
	return ""
}

// importAvro imports Confluent's AvroConverter for values, and returns the payload format. The converter registers the
// payload column's type, a string or bytes, as the subject's schema, so encoding with the subject's latest schema gives
// the same bytes.
func (m *mapping) importAvro(c converter) string {
	prefix := c.option + "."
	onlyApicurioOptions := len(m.withPrefix(prefix+"apicurio.")) > 0 && !m.has(prefix+"schema.registry.url")
	if strings.Contains(m.peek(c.option), "apicurio") || onlyApicurioOptions {
		return m.refuseConverter(c, "is Apicurio's AvroConverter, but outboxd writes only the wire format of Confluent's")
	}
	// c.class lacks the package. If the option names one, it must be Confluent's.
	if class := m.peek(c.option); class != c.class && class != "io.confluent.connect.avro.AvroConverter" {
		return m.refuseConverter(c, fmt.Sprintf("%s is not supported: outboxd writes only the wire format of Confluent's AvroConverter", class))
	}
	if !m.has(prefix + "schema.registry.url") {
		return m.refuseConverter(c,
			"is AvroConverter without a registry: pass "+setFlag(prefix+"schema.registry.url", "URL"))
	}

	option := prefix + "value.subject.name.strategy"
	if strategy := m.take(option, "TopicNameStrategy"); simpleClassName(strategy) != "TopicNameStrategy" {
		m.reject(option, "names subjects after records, which outboxd does not do: set OUTBOXD_SCHEMA_SUBJECT")
	}
	for _, option := range []string{
		prefix + "use.schema.id",
		prefix + "use.latest.with.metadata",
		prefix + "value.schema.id.serializer",
		prefix + "context.name.strategy",
	} {
		if m.has(option) {
			m.reject(option, "selects or sends the schema in a way that outboxd does not: see OUTBOXD_SCHEMA_SUBJECT and OUTBOXD_SCHEMA_VERSION")
		}
	}

	m.warn(c.option, "outboxd registers no schema and encodes with the latest one of the subject TOPIC-value: register it before the first event of a new topic")
	if !m.used[prefix+"schema.registry.url"] { // once for all tables
		m.importRegistry(prefix)
	}
	return "avro"
}

// importRegistry imports the Schema Registry's address and credentials from the converter options under prefix.
func (tr *translator) importRegistry(prefix string) {
	option := prefix + "schema.registry.url"
	tr.set("SCHEMA_REGISTRY_URL", strings.Join(tr.takeList(option), ","), option)

	const advice = "set OUTBOXD_SCHEMA_REGISTRY_USER, and OUTBOXD_SCHEMA_REGISTRY_PASSWORD or OUTBOXD_SCHEMA_REGISTRY_PASSWORD_FILE"
	source := tr.first(prefix+"basic.auth.credentials.source", prefix+"schema.registry.basic.auth.credentials.source")
	switch tr.takeChoice(source, "URL", "USER_INFO", "SASL_INHERIT") {
	case "USER_INFO":
		option := tr.first(prefix+"basic.auth.user.info", prefix+"schema.registry.basic.auth.user.info")
		info, unresolved := tr.lookup(option)
		if user, password, ok := strings.Cut(strings.TrimSpace(info), ":"); ok && len(unresolved) == 0 {
			tr.setCredential("SCHEMA_REGISTRY_USER", user, option, unresolved, advice)
			tr.setCredential("SCHEMA_REGISTRY_PASSWORD", password, option, unresolved, advice)
		} else {
			tr.ignoreAndWarn(option, "is a reference or is missing: "+advice)
		}
	case "SASL_INHERIT":
		tr.warnf(source, "reuses the Kafka credentials: %s", advice)
	}

	for _, option := range tr.withPrefix(prefix + "bearer.auth.") {
		tr.reject(option, "is for bearer authentication, but outboxd supports basic authentication and client certificates for the registry")
	}
	if stores := tr.withPrefix(prefix + "schema.registry.ssl."); len(stores) > 0 {
		tr.recordUsed(prefix + "schema.registry.ssl.")
		tr.warn(prefix+"schema.registry.ssl.*", "is not imported: give outboxd PEM files in OUTBOXD_SCHEMA_REGISTRY_TLS_CA_FILE, _TLS_CERT_FILE and _TLS_KEY_FILE")
	}
}
