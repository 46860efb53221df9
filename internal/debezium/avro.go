package debezium

import "strings"

// importAvro imports Confluent's AvroConverter for values, and returns the payload format. The
// converter registers the payload column's type, a string or bytes, as the subject's schema,
// so encoding with the subject's latest schema gives the same bytes.
func (m *mapping) importAvro(c converter) string {
	prefix := c.option + "."
	onlyApicurioOptions := len(m.withPrefix(prefix+"apicurio.")) > 0 && !m.has(prefix+"schema.registry.url")
	if strings.Contains(m.peek(c.option), "apicurio") || onlyApicurioOptions {
		return m.refuseConverter(c, "is Apicurio's AvroConverter, but outboxd writes only the wire format of Confluent's")
	}
	if class := m.peek(c.option); class != c.class && class != "io.confluent.connect.avro.AvroConverter" {
		return m.refuseConverter(c, class+" is not supported: outboxd writes only the wire format of Confluent's AvroConverter")
	}
	if !m.has(prefix + "schema.registry.url") {
		return m.refuseConverter(c, "is AvroConverter without a registry: pass "+setFlag(prefix+"schema.registry.url", "URL"))
	}
	if option := prefix + "value.subject.name.strategy"; simpleClassName(m.take(option, "TopicNameStrategy")) != "TopicNameStrategy" {
		m.reject(option, "names subjects after records, which outboxd does not do: set OUTBOXD_SCHEMA_SUBJECT")
	}
	for _, option := range []string{prefix + "use.schema.id", prefix + "use.latest.with.metadata", prefix + "value.schema.id.serializer", prefix + "context.name.strategy"} {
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

func (tr *translator) importRegistry(prefix string) {
	option := prefix + "schema.registry.url"
	tr.set("SCHEMA_REGISTRY_URL", strings.Join(tr.takeList(option), ","), option)
	const advice = "set OUTBOXD_SCHEMA_REGISTRY_USER, and OUTBOXD_SCHEMA_REGISTRY_PASSWORD or OUTBOXD_SCHEMA_REGISTRY_PASSWORD_FILE"
	switch source := tr.first(prefix+"basic.auth.credentials.source", prefix+"schema.registry.basic.auth.credentials.source"); tr.takeChoice(source, "URL", "USER_INFO", "SASL_INHERIT") {
	case "USER_INFO":
		option := tr.first(prefix+"basic.auth.user.info", prefix+"schema.registry.basic.auth.user.info")
		info, open := tr.lookup(option)
		if user, password, ok := strings.Cut(strings.TrimSpace(info), ":"); ok && len(open) == 0 {
			tr.setCredential("SCHEMA_REGISTRY_USER", user, option, nil, advice)
			tr.setCredential("SCHEMA_REGISTRY_PASSWORD", password, option, nil, advice)
		} else {
			tr.ignoreAndWarn(option, "is a reference or is missing: "+advice)
		}
	case "SASL_INHERIT":
		tr.warn(source, "reuses the Kafka credentials: "+advice)
	}
	for _, option := range tr.withPrefix(prefix + "bearer.auth.") {
		tr.reject(option, "is for bearer authentication, but outboxd supports basic authentication and client certificates for the registry")
	}
	if stores := tr.withPrefix(prefix + "schema.registry.ssl."); len(stores) > 0 {
		tr.markUsed(prefix + "schema.registry.ssl.")
		tr.warn(prefix+"schema.registry.ssl.*", "is not imported: give outboxd PEM files in OUTBOXD_SCHEMA_REGISTRY_TLS_CA_FILE, _TLS_CERT_FILE and _TLS_KEY_FILE")
	}
}
