package debezium

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/transform"
)

const eventRouter = "io.debezium.transforms.outbox.EventRouter"

// findRouter returns the prefix of the Outbox Event Router's options.
func (i *Import) findRouter() (prefix string, err error) {
	for name := range strings.SplitSeq(i.take("transforms", ""), ",") {
		if name = strings.TrimSpace(name); name == "" {
			continue
		}
		option := "transforms." + name + "."
		switch class := i.take(option+"type", ""); {
		case class != eventRouter && class != simpleClassName(eventRouter):
			i.reject(option+"type", class+" is not supported: the Outbox Event Router is the only transformation that outboxd implements")
			i.markUsed(option)
		case prefix != "":
			i.reject(option+"type", "is a second router: remove it, and configure its tables with aliases in OUTBOXD_TABLES")
			i.markUsed(option)
		default:
			prefix = option
		}
	}
	if prefix == "" {
		return "", errors.New("the connector is not an outbox relay: it does not use " + eventRouter)
	}
	return prefix, nil
}

// simpleClassName strips the package from a class name. Kafka Connect accepts either form.
func simpleClassName(class string) string { return class[strings.LastIndexByte(class, '.')+1:] }

// tableFilter returns a function that reports whether the router's predicate accepts a table's changes.
func (i *Import) tableFilter(router string) func(table string) bool {
	all := func(string) bool { return true }
	name, negate := i.take(router+"predicate", ""), i.takeBool(router+"negate", false)
	if name == "" {
		return all
	}
	i.ignore(router+"predicate", "OUTBOXD_TABLES lists the tables that it matches, and outboxd publishes no heartbeats")
	option := "predicates." + name + "."
	switch class := simpleClassName(i.take(option+"type", "")); {
	case class == "TopicNameMatches":
		pattern, err := regexp.Compile(`^(?:` + i.take(option+"pattern", "") + `)$`)
		if err != nil {
			i.reject(option+"pattern", fmt.Sprintf("is not valid RE2 syntax: %v", err))
			return all
		}
		return func(table string) bool { return pattern.MatchString(i.TopicPrefix+"."+table) != negate }
	case class != "RecordIsTombstone" || !negate:
		i.reject(option+"type", class+" filters the router's records in a way that outboxd cannot evaluate")
	}
	return all
}

// importRouter imports the Outbox Event Router's options and the converters, which together determine the records.
func (i *Import) importRouter(router string) {
	text := func(option string) string { return strings.TrimSpace(i.take(router+option, "")) }
	for _, m := range [][3]string{ // Debezium's defaults are set explicitly, because outboxd would also match other column names
		{"table.field.event.id", "COLUMN_ID", "id"}, {"table.field.event.key", "COLUMN_AGGREGATE_ID", "aggregateid"}, {"table.field.event.payload", "COLUMN_PAYLOAD", "payload"},
		{"table.field.event.schema.version", "COLUMN_SCHEMA_VERSION", ""}, {"route.by.field", "TOPIC_ROUTE_BY", ""},
	} {
		i.set(m[1], cmp.Or(text(m[0]), m[2]))
	}
	if column := text("table.field.event.timestamp"); i.server && column != "" {
		i.ignore(router+"table.field.event.timestamp", "Debezium Server ignores it and uses the send time; outboxd uses the commit time")
	} else {
		i.set("COLUMN_TIMESTAMP", column)
	}
	i.importRoute(router, text("route.topic.regex"), text("route.topic.replacement"))
	value := i.importConverters()
	i.importPlacement(router, text("table.fields.additional.placement"), value)
	i.importExpandJSON(router, value)
	if text("table.field.additional.missing") == "ignore" || text("table.fields.additional.error.on.missing") == "false" {
		i.set("ON_MISSING_COLUMN", "ignore")
	}
	if i.takeBool(router+"route.tombstone.on.empty.payload", false) {
		i.set("TOMBSTONE_ON_EMPTY", "true")
	}
	i.set("ON_UPDATE", map[string]string{"warn": "warn", "error": "warn", "fatal": "stop"}[strings.ToLower(text("table.op.invalid.behavior"))])
	i.set("ON_NULL_KEY", "null")
	headers := []string{"id"}
	if i.traced(router) {
		i.set("COLUMN_TRACE", text("tracing.span.context.field"))
		headers = slices.Insert(headers, 0, "traceparent")
	}
	if i.takeBool("extended.headers.enabled", true) {
		headers = slices.Insert(headers, 0, "debezium-context") // Debezium sends these first
	}
	i.set("HEADERS", strings.Join(headers, ","))
	for _, n := range []Note{
		{"plugin.version", "applies only to Kafka Connect"},
		{"table.field.event.type", "has had no effect since Debezium 1.5"},
		{"table.json.payload.null.behavior", "outboxd publishes the payload unchanged, including null members"},
		{"table.json.payload.empty.array.behavior", "outboxd publishes the payload unchanged, including empty arrays"},
		{"tracing.operation.name", "outboxd propagates the trace context but creates no spans"},
		{"tracing.with.context.field.only", "outboxd propagates the trace context but creates no spans"},
	} {
		if text(n.Option) != "" {
			i.ignore(router+n.Option, n.Reason)
		}
	}
}

// traced reports whether any tracing option is set. Debezium traces whenever
// OpenTelemetry is on the class path, which the configuration does not otherwise reveal.
func (i *Import) traced(router string) bool {
	for option, value := range i.options {
		if strings.HasPrefix(option, router+"tracing.") && value != "" {
			return true
		}
	}
	return false
}

// importRoute imports the topic pattern and replacement, which package transform validates.
func (i *Import) importRoute(router, regex, replacement string) {
	if regex+replacement == "" {
		return
	}
	if _, err := transform.New(transform.Config{Route: transform.Route{Regex: regex, Replacement: replacement}}); err != nil {
		i.reject(router+"route.topic.regex", fault.As(err).Found+"; rewrite it, or set OUTBOXD_TOPIC")
		return
	}
	i.set("TOPIC_ROUTE_REGEX", regex)
	i.set("TOPIC_ROUTE_REPLACEMENT", replacement)
}

func (i *Import) importPlacement(router, list, value string) {
	option := router + "table.fields.additional.placement"
	var placed []string
	for p := range strings.SplitSeq(list, ",") {
		parts := strings.Split(p, ":")
		for n := range parts {
			parts[n] = strings.TrimSpace(parts[n])
		}
		if len(parts) > 1 {
			parts[1] = strings.ToLower(parts[1])
		}
		switch {
		case len(parts) > 1 && parts[1] == "partition" && i.server:
			i.ignore(option, "Debezium Server partitions by key, so "+parts[0]+":partition is omitted")
			continue
		case len(parts) > 1 && parts[1] == "envelope" && value == "raw":
			i.reject(option, "places columns in an envelope, which this value.converter writes as a Java object's toString: outboxd supports envelopes only with JsonConverter")
			return
		}
		placed = append(placed, strings.Join(parts, ":"))
	}
	i.set("COLUMN_PLACEMENT", strings.Join(placed, ","))
}

// importExpandJSON imports table.expand.json.payload, which matters only in formats that would quote the payload.
func (i *Import) importExpandJSON(router, value string) {
	option := router + "table.expand.json.payload"
	if !i.takeBool(option, false) {
		return
	}
	switch value {
	case "connect-json":
		i.set("EXPAND_JSON", "true")
	case "connect-json-schema":
		i.reject(option, "infers a schema from each payload, which outboxd does not do: it requires value.converter.schemas.enable=false")
	default:
		i.ignore(option, "outboxd publishes the payload text unchanged")
	}
}
