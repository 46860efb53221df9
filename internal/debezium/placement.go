package debezium

import (
	"cmp"
	"slices"
	"strings"
)

// This file translates the options of Debezium's Outbox Event Router that add columns and headers to a record. The
// methods belong to mapping (router.go), which translates one router. Its take methods return an option's value and
// record the option as used.

const placementOption = "table.fields.additional.placement"

// A placement is an entry of table.fields.additional.placement, which publishes a further column. For example,
// type:header:eventType sends the column type as the header eventType.
type placement struct {
	column string
	place  string // header, envelope (an object around the payload) or partition
	alias  string // "": the column's name
}

// headerName returns "" if p is not a header.
func (p placement) headerName() string {
	if p.place != "header" {
		return ""
	}
	return cmp.Or(p.alias, p.column)
}

// readPlacement returns the placements that take effect. It omits the headers that a later DropHeaders step removes.
func (m *mapping) readPlacement() (placed []placement) {
	option := m.routerPrefix + placementOption
	for _, entry := range m.takeList(option) {
		parts := strings.Split(strings.TrimRight(entry, ":"), ":")
		if len(parts) < 2 || len(parts) > 3 {
			m.reject(option, "has the entry "+entry+", which is not column:placement[:alias]")
			continue
		}
		p := placement{column: strings.TrimSpace(parts[0]), place: strings.ToLower(strings.TrimSpace(parts[1]))}
		if len(parts) == 3 && p.place != "partition" {
			p.alias = strings.TrimSpace(parts[2])
		}

		switch {
		case p.place == "partition" && m.server:
			m.ignoreAndWarn(option, "Debezium Server partitions by key, so "+p.column+":partition is omitted")
		case !slices.Contains(m.dropHeaders, p.headerName()):
			placed = append(placed, p)
		}
	}
	return placed
}

func (m *mapping) hasEnvelope() bool {
	return slices.ContainsFunc(m.placed, func(p placement) bool { return p.place == "envelope" })
}

// importPlacement sets OUTBOXD_COLUMN_PLACEMENT, and checks that no two columns share a header.
func (m *mapping) importPlacement() {
	option := m.routerPrefix + placementOption
	if m.unresolved[option] { // it has a placeholder, so the variable is left for the operator to fill in
		m.copyOption(m.scope+"COLUMN_PLACEMENT", option, "")
		return
	}
	hasNoJSON := m.valueFormat == "raw" || m.valueFormat == "avro"
	if m.hasEnvelope() && hasNoJSON {
		m.reject(option,
			"places columns in an envelope, which this value.converter writes as Struct{…} or as an Avro record: outboxd supports envelopes only with JsonConverter")
		return
	}

	var entries []string
	idColumn := m.take(m.routerPrefix+"table.field.event.id", "id")
	columnOfHeader := map[string]string{"id": idColumn}
	for _, p := range m.placed {
		entries = append(entries, strings.TrimSuffix(p.column+":"+p.place+":"+p.alias, ":"))
		switch name := p.headerName(); {
		case name == "": // not a header
		case columnOfHeader[name] == "":
			columnOfHeader[name] = p.column
		case columnOfHeader[name] == p.column:
			m.warn(option, "repeats the header "+name+", which outboxd sends once")
		default:
			m.reject(option, "gives two columns the header "+name+", but outboxd sends each header once: give one of them another alias with --set")
		}
	}
	m.setEvent("COLUMN_PLACEMENT", strings.Join(entries, ","), option)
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
			m.reject(extended, "adds headers of which DropHeaders removes some, but outboxd sends all or none: pass "+setFlag(extended, "false"))
		}
	}

	// Debezium traces whenever OpenTelemetry is on the class path. The class path is unknown here, so any tracing
	// option is taken as the sign of that.
	if tracing := m.withPrefix(m.routerPrefix + "tracing."); len(tracing) > 0 {
		column := m.routerPrefix + "tracing.span.context.field"
		m.used[column] = true
		if !slices.Contains(m.dropHeaders, "traceparent") {
			m.copyOption(m.scope+"COLUMN_TRACE", column, "")
			m.warn(tracing[0], "outboxd copies the row's trace context to the headers and creates no span")
			headers = append(headers, "traceparent")
		}
	}

	if !slices.Contains(m.dropHeaders, "id") {
		headers = append(headers, "id")
	}
	m.setEvent("HEADERS", cmp.Or(strings.Join(headers, ","), "none"))
}
