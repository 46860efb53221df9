package debezium

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/transform"
)

// A mapping translates the options of one router. Together with the converters, they determine what a row's record
// looks like. The embedded route says which router that is, and what later steps do to its records.
type mapping struct {
	*translator
	route
	scope string // the prefix of per-table variables, after OUTBOXD_; "": all tables

	expand bool               // table.expand.json.payload is on
	placed []config.Placement // the columns that table.fields.additional.placement publishes too

	keyFormat, valueFormat, headerFormat string // outboxd's name for each converter's format; "" if it was refused
}

func (tr *translator) importRouters(chain []step, tables []table) {
	if len(tables) == 0 { // that has been refused, but the first router's settings are still useful
		tables = []table{{route: route{routerPrefix: routerPrefixes(chain)[0]}}}
	}
	for _, t := range tables {
		m := mapping{translator: tr, route: t.route}
		if t.alias != "" {
			m.scope = "TABLE_" + strings.ToUpper(t.alias) + "_"
		}
		m.importRouter()
		if t.alias == "" {
			break // without aliases, all tables have the same route
		}
	}
	tr.importInvalidOperation(tables)

	// The other steps are already part of the routes, or have been refused.
	for _, s := range chain {
		if slices.ContainsFunc(tables, func(t table) bool { return t.route.routerPrefix == s.prefix }) {
			continue
		}
		tr.recordUsed(s.prefix)
		if !tr.isRejected(s.prefix + "type") {
			tr.ignore(s.prefix+"type", "the settings include any effect that it has on events")
		}
	}
}

// importInvalidOperation imports what happens when an outbox row is updated. outboxd has one setting for all tables, so
// the strictest router decides.
func (tr *translator) importInvalidOperation(tables []table) {
	var onUpdate string
	for _, t := range tables {
		option := t.route.routerPrefix + "table.op.invalid.behavior"
		behavior := tr.takeChoice(option, "warn", "error", "fatal")
		if behavior == "fatal" {
			onUpdate = "stop"
		} else if tr.has(option) && onUpdate == "" {
			onUpdate = "warn"
		}
	}
	tr.set("ON_UPDATE", onUpdate)
}

// setEvent sets a variable for the tables in m.scope. from lists the options that value comes from; see translator.set.
func (m *mapping) setEvent(name, value string, from ...string) { m.set(m.scope+name, value, from...) }

// copyRouterOption sets a variable for the tables in m.scope to the value of one of the router's options, or else to
// fallback. If both are empty, it sets nothing.
func (m *mapping) copyRouterOption(name, option, fallback string) {
	m.copyOption(m.scope+name, m.routerPrefix+option, fallback)
}

// importRouter imports the options of one router. The converters come early, because most of the rest needs the formats
// that they determine.
func (m *mapping) importRouter() {
	m.expand = m.takeBool(m.routerPrefix+"table.expand.json.payload", false)
	m.placed = m.readPlacement()
	m.importConverters()
	m.importColumns()
	m.importTopic()
	m.importHeaders()
	m.importPlacement()
	m.importExpandJSON()
	m.checkEncodings()
	m.importMissingColumns()
	m.importNulls()
	m.ignoreUnneededOptions()
}

// importMissingColumns imports what happens if a table lacks a placed column.
func (m *mapping) importMissingColumns() {
	// Debezium 3.6 replaced the second option by the first.
	ignoreMissing := m.takeChoice(m.routerPrefix+"table.field.additional.missing", "error", "ignore") == "ignore"
	errorOnMissing := m.takeBool(m.routerPrefix+"table.fields.additional.error.on.missing", true)
	if errorOnMissing && !ignoreMissing {
		return
	}

	m.setEvent("ON_MISSING_COLUMN", "ignore")
	filter := m.first("column.include.list", "column.exclude.list", "column.whitelist", "column.blacklist")
	if m.has(filter) && len(m.placed) > 0 {
		m.warn(filter, "no longer hides columns: remove those that it excludes from OUTBOXD_COLUMN_PLACEMENT, or they are published")
	}
}

// importNulls imports what happens to a row whose payload or key is NULL.
func (m *mapping) importNulls() {
	if option := m.routerPrefix + "route.tombstone.on.empty.payload"; m.takeBool(option, false) {
		m.setEvent("TOMBSTONE_ON_EMPTY", "true")
	} else {
		m.warnGeneral("a NULL payload is rejected", option,
			"is off, so outboxd rejects an event with a NULL payload, which Debezium publishes; OUTBOXD_TOMBSTONE_ON_EMPTY=true publishes a tombstone")
	}
	m.setEvent("ON_NULL_KEY", "null")
}

// ignoreUnneededOptions gives a reason for each of the router's options that has no counterpart.
func (m *mapping) ignoreUnneededOptions() {
	for _, n := range []Note{
		{"plugin.version", "applies only to Kafka Connect"},
		{"table.json.payload.null.behavior", "outboxd publishes the payload unchanged, including null members"},
		{emptyArraysOption, "outboxd publishes the payload unchanged, including empty arrays"},
		{"tracing.operation.name", "outboxd propagates the trace context but creates no spans"},
		{"tracing.with.context.field.only", "outboxd propagates the trace context but creates no spans"},
	} {
		if m.has(m.routerPrefix + n.Option) {
			m.ignore(m.routerPrefix+n.Option, n.Reason)
		}
	}
	if option := m.routerPrefix + "table.field.event.type"; m.has(option) {
		m.ignoreAndWarn(option, "has had no effect since Debezium 1.2; table.fields.additional.placement publishes the event type")
	}
}

// importColumns sets Debezium's default columns explicitly, because outboxd would also match other names.
func (m *mapping) importColumns() {
	m.copyRouterOption("COLUMN_ID", "table.field.event.id", "id")
	key := m.keyOption()
	payload := m.routerPrefix + "table.field.event.payload"
	m.setEvent("COLUMN_AGGREGATE_ID", m.encoded(m.take(key, "aggregateid"), m.keyFormat), key)
	m.setEvent("COLUMN_PAYLOAD", m.encoded(m.take(payload, "payload"), m.valueFormat), payload)
	m.copyRouterOption("COLUMN_SCHEMA_VERSION", "table.field.event.schema.version", "")
	m.copyRouterOption("TOPIC_ROUTE_BY", "route.by.field", "")

	switch option := m.routerPrefix + "table.field.event.timestamp"; {
	case !m.has(option):
		m.warnGeneral("timestamps are commit times", option,
			"is not set, so a record's timestamp becomes the commit time instead of the time that Debezium read the row")
	case m.server:
		m.ignoreAndWarn(option, "Debezium Server ignores it and uses the send time; outboxd uses the commit time")
	default:
		m.copyOption(m.scope+"COLUMN_TIMESTAMP", option, "")
		m.setEvent("COLUMN_TIMESTAMP_ZONE", "UTC", option) // Debezium reads a time without a zone as UTC
	}
}

// keyOption returns the option that names the key column. Debezium 1 falls back to table.field.event.payload.id.
func (m *mapping) keyOption() string {
	key := m.routerPrefix + "table.field.event.key"
	fallback := m.routerPrefix + "table.field.event.payload.id"
	switch {
	case !m.has(fallback): // the usual case
	case !m.isVersion1():
		m.ignoreAndWarn(fallback, "has had no effect since Debezium 2.0; table.field.event.key selects the key")
	case !m.has(key):
		return fallback
	default:
		if m.take(fallback, "") != m.take(key, "") {
			m.warn(fallback, "is no longer the key of a row whose key column is NULL: outboxd sends such a row without a key")
		}
	}
	return key
}

// importTopic imports the topic pattern and replacement, which package transform validates.
func (m *mapping) importTopic() {
	regex := m.routerPrefix + "route.topic.regex"
	replacement := m.routerPrefix + "route.topic.replacement"
	if m.renamed { // a later step changes the router's topic, and m.topic is the combined result
		m.setEvent("TOPIC_ROUTE_REPLACEMENT", m.topic.replacement(), regex, replacement)
		return
	}

	replaceWith := m.take(replacement, "")
	// The first check has a constant replacement, so that only the regex can be at fault.
	valid := m.checkTopicRoute(regex, "topic") && m.checkTopicRoute(replacement, replaceWith)
	// An unresolved option is copied too, which leaves the variable for the operator to fill in.
	if valid || m.anyUnresolved([]string{regex, replacement}) {
		m.copyOption(m.scope+"TOPIC_ROUTE_REGEX", regex, "")
		m.copyOption(m.scope+"TOPIC_ROUTE_REPLACEMENT", replacement, "")
	}
}

// checkTopicRoute reports whether outboxd accepts the router's regex with replacement. If not, it refuses option.
func (m *mapping) checkTopicRoute(option, replacement string) bool {
	regex := m.take(m.routerPrefix+"route.topic.regex", "")
	_, err := transform.New(transform.Config{Route: transform.Route{Regex: regex, Replacement: replacement}})
	if err != nil {
		_, problem, _ := strings.Cut(fault.As(err).Summary(), ": ") // after the variable's name
		m.rejectf(option, "cannot be used: %s; rewrite it with --set, or set OUTBOXD_TOPIC", problem)
	}
	return err == nil
}

// importExpandJSON imports table.expand.json.payload.
func (m *mapping) importExpandJSON() {
	option := m.routerPrefix + "table.expand.json.payload"
	if !m.expand {
		return
	}
	switch m.valueFormat {
	case "connect-json", "connect-json-schema", "": // the operator fills in a refused format
		m.setEvent("EXPAND_JSON", "true", option)
		m.warn(option, "the JSON may differ: outboxd keeps the null members, empty arrays and digits that Debezium drops and, without schemas, the stored text's spacing")
		if m.valueFormat == "connect-json-schema" {
			m.warnOfNewerSchemas(option)
		}
		adjust := m.routerPrefix + "field.name.adjustment.mode"
		if mode := m.takeChoice(adjust, "none", "avro", "avro_unicode"); mode != "none" {
			m.rejectf(adjust, "renames the payload's members, which outboxd does not do: if they are all valid Avro names, pass %s", setFlag(adjust, "none"))
		}
	case "avro":
		m.rejectf(option, "makes AvroConverter infer and register a schema for each payload, while outboxd encodes every payload with the subject's latest schema: if that suits the consumers, pass %s",
			setFlag(option, "false"))
	default:
		m.rejectf(option, "makes this value.converter write Struct{a=1} instead of JSON, or fail: to publish the payload's JSON text, pass %s",
			setFlag(option, "false"))
	}
}

// warnOfNewerSchemas reports where later versions of Debezium infer other schemas than outboxd, which follows 3.6.
func (m *mapping) warnOfNewerSchemas(expandOption string) {
	m.warn(expandOption, "the schema may differ from Debezium 3.8's: outboxd does not mark the elements of an array optional if they are objects with different members, and sends a payload with an array such as [[], [1]] as a string")
	option := m.routerPrefix + emptyArraysOption
	if behavior, _ := m.lookup(option); strings.EqualFold(strings.TrimSpace(behavior), "optional_string") {
		m.warn(option, "outboxd keeps an empty array in the value, but the schema has no field for it, so a consumer that reads with JsonConverter does not get it")
	}
}

const emptyArraysOption = "table.json.payload.empty.array.behavior"

const placementOption = "table.fields.additional.placement"

// readPlacement returns the placements that take effect. It omits the headers that a later DropHeaders step removes.
func (m *mapping) readPlacement() (placed []config.Placement) {
	option := m.routerPrefix + placementOption
	for _, entry := range m.takeList(option) {
		parts := strings.Split(strings.TrimRight(entry, ":"), ":")
		if len(parts) < 2 || len(parts) > 3 {
			m.rejectf(option, "has the entry %s, which is not column:placement[:alias]", entry)
			continue
		}
		p := config.Placement{Column: strings.TrimSpace(parts[0]), Place: strings.ToLower(strings.TrimSpace(parts[1]))}
		if len(parts) == 3 && p.Place != "partition" {
			p.Alias = strings.TrimSpace(parts[2])
		}

		switch {
		case p.Place == "partition" && m.server:
			m.ignoreAndWarn(option, fmt.Sprintf("Debezium Server partitions by key, so %s:partition is omitted", p.Column))
		case !slices.Contains(m.dropHeaders, p.HeaderName()):
			placed = append(placed, p)
		}
	}
	return placed
}

func (m *mapping) hasEnvelope() bool {
	return slices.ContainsFunc(m.placed, func(p config.Placement) bool { return p.Place == "envelope" })
}

// importPlacement sets OUTBOXD_COLUMN_PLACEMENT, and checks that no two columns share a header.
func (m *mapping) importPlacement() {
	option := m.routerPrefix + placementOption
	constants, from := m.readConstants()
	from = append(from, option)
	if m.unresolved[option] { // it has a placeholder, so the variable is left for the operator to fill in
		m.setEvent("COLUMN_PLACEMENT", strings.TrimSuffix(m.take(option, "")+","+config.FormatPlacement(constants), ","), from...)
		return
	}
	if m.hasEnvelope() && (m.valueFormat == "raw" || m.valueFormat == "avro") {
		m.reject(option, "places columns in an envelope, which this value.converter writes as Struct{…} or as an Avro record: outboxd supports envelopes only with JsonConverter")
		return
	}

	idColumn := m.take(m.routerPrefix+"table.field.event.id", "id")
	columnOfHeader := map[string]string{"id": idColumn}
	for _, p := range m.placed {
		switch name := p.HeaderName(); {
		case name == "": // not a header
		case columnOfHeader[name] == "":
			columnOfHeader[name] = p.Column
		case columnOfHeader[name] == p.Column:
			m.warnf(option, "repeats the header %s, which outboxd sends once", name)
		default:
			m.rejectf(option, "gives two columns the header %s, but outboxd sends each header once: give one of them another alias with --set", name)
		}
	}
	m.setEvent("COLUMN_PLACEMENT", config.FormatPlacement(slices.Concat(m.placed, constants)), from...)
}

// contextHeaders are the headers that Debezium 3.2 and later add to every record.
var contextHeaders = []string{
	"__debezium.context.connectorLogicalName",
	"__debezium.context.taskId",
	"__debezium.context.connectorName",
}

// importHeaders imports the headers that are not placed columns, in Debezium's order.
func (m *mapping) importHeaders() {
	const extended = "extended.headers.enabled"
	var headers []string
	keptContext := slices.DeleteFunc(slices.Clone(contextHeaders), func(name string) bool {
		return slices.Contains(m.dropHeaders, name)
	})
	enabled := m.takeBool(extended, !m.isVersion1())
	if enabled && len(keptContext) > 0 {
		headers = append(headers, "debezium-context")
		m.warnGeneral("records have the context headers of Debezium 3.2, except runId", extended,
			"outboxd sends the __debezium.context headers except runId; Debezium before 3.2 sends none, and to match it pass "+setFlag(extended, "false"))
		if len(keptContext) < len(contextHeaders) {
			m.rejectf(extended, "adds headers of which DropHeaders removes some, but outboxd sends all or none: pass %s", setFlag(extended, "false"))
		}
	}

	// Debezium traces whenever OpenTelemetry is on the class path. The class path is unknown here, so any tracing
	// option or interceptor is taken as the sign of that.
	tracing := m.withPrefix(m.routerPrefix + "tracing.")
	note := "outboxd copies the row's trace context to the headers and creates no span"
	if option := m.clientOption(producer, "interceptor.classes"); len(tracing) == 0 && tracingInterceptor.MatchString(m.peek(option)) {
		tracing = []string{option}
		note += ": if the table has no column tracingspancontext, pass " + setFlag(option, "")
	}
	if len(tracing) > 0 {
		column := m.routerPrefix + "tracing.span.context.field"
		m.used[column] = true
		if !slices.Contains(m.dropHeaders, "traceparent") {
			m.copyOption(m.scope+"COLUMN_TRACE", column, "")
			m.warn(tracing[0], note)
			headers = append(headers, "traceparent")
		}
	}

	if !slices.Contains(m.dropHeaders, "id") {
		headers = append(headers, "id")
	}
	m.setEvent("HEADERS", cmp.Or(strings.Join(headers, ","), "none"))
}
