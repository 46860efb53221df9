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

// findRouter gives what the names of the router's options begin with.
func (i *Import) findRouter() (prefix string, err error) {
	for name := range strings.SplitSeq(i.take("transforms", ""), ",") {
		if name = strings.TrimSpace(name); name == "" {
			continue
		}
		option := "transforms." + name + "."
		switch class := i.take(option+"type", ""); {
		case class != eventRouter && class != short(eventRouter):
			i.refuse(option+"type", class+" is another transformation than the Outbox Event Router: outboxd has none")
			i.pass(option)
		case prefix != "":
			i.refuse(option+"type", "is a second router: take it out here, and give its tables settings of their own, by an alias in OUTBOXD_TABLES")
			i.pass(option)
		default:
			prefix = option
		}
	}
	if prefix == "" {
		return "", errors.New("no transformation is " + eventRouter + ": this connector is no outbox relay")
	}
	return prefix, nil
}

// short is a class without its package, which Kafka Connect takes too.
func short(class string) string { return class[strings.LastIndexByte(class, '.')+1:] }

// routed gives what tells whether the router sees a table's changes: a predicate may keep it from some topics.
func (i *Import) routed(router string) func(table string) bool {
	all := func(string) bool { return true }
	name, negate := i.take(router+"predicate", ""), i.is(router+"negate", false)
	if name == "" {
		return all
	}
	i.ignore(router+"predicate", "the tables that it lets through are in OUTBOXD_TABLES, and outboxd sends no heartbeats")
	option := "predicates." + name + "."
	switch class := short(i.take(option+"type", "")); {
	case class == "TopicNameMatches":
		pattern, err := regexp.Compile(`^(?:` + i.take(option+"pattern", "") + `)$`)
		if err != nil {
			i.refuse(option+"pattern", fmt.Sprintf("has something that RE2 lacks: %v", err))
			return all
		}
		return func(table string) bool { return pattern.MatchString(i.TopicPrefix+"."+table) != negate }
	case class != "RecordIsTombstone" || !negate:
		i.refuse(option+"type", class+" keeps records from the router, and outboxd can't tell which")
	}
	return all
}

// router takes the options of the Outbox Event Router, and the converters, for what they write is decided by both.
func (i *Import) router(router string) {
	text := func(option string) string { return strings.TrimSpace(i.take(router+option, "")) }
	for _, m := range [][3]string{ // with Debezium's defaults, for outboxd finds columns by more names than these
		{"table.field.event.id", "COLUMN_ID", "id"}, {"table.field.event.key", "COLUMN_AGGREGATE_ID", "aggregateid"}, {"table.field.event.payload", "COLUMN_PAYLOAD", "payload"},
		{"table.field.event.schema.version", "COLUMN_SCHEMA_VERSION", ""}, {"route.by.field", "TOPIC_ROUTE_BY", ""},
	} {
		i.set(m[1], cmp.Or(text(m[0]), m[2]))
	}
	if column := text("table.field.event.timestamp"); i.server && column != "" {
		i.ignore(router+"table.field.event.timestamp", "Debezium Server sends no timestamps: its records have the time of their sending, those of outboxd that of the commit")
	} else {
		i.set("COLUMN_TIMESTAMP", column)
	}
	i.route(router, text("route.topic.regex"), text("route.topic.replacement"))
	value := i.converters()
	i.placement(router, text("table.fields.additional.placement"), value)
	i.expand(router, value)
	if text("table.field.additional.missing") == "ignore" || text("table.fields.additional.error.on.missing") == "false" {
		i.set("ON_MISSING_COLUMN", "ignore")
	}
	if i.is(router+"route.tombstone.on.empty.payload", false) {
		i.set("TOMBSTONE_ON_EMPTY", "true")
	}
	i.set("ON_UPDATE", map[string]string{"warn": "warn", "error": "warn", "fatal": "stop"}[strings.ToLower(text("table.op.invalid.behavior"))])
	i.set("ON_NULL_KEY", "null")
	headers := []string{"id"}
	if i.traced(router) {
		i.set("COLUMN_TRACE", text("tracing.span.context.field"))
		headers = slices.Insert(headers, 0, "traceparent")
	}
	if i.is("extended.headers.enabled", true) {
		headers = slices.Insert(headers, 0, "debezium-context") // the order it sends them in
	}
	i.set("HEADERS", strings.Join(headers, ","))
	for _, n := range []Note{
		{"plugin.version", "is for Kafka Connect"},
		{"table.field.event.type", "has no effect in Debezium since 1.5 either"},
		{"table.json.payload.null.behavior", "outboxd leaves the payload as it is, null members too"},
		{"table.json.payload.empty.array.behavior", "outboxd leaves the payload as it is, empty arrays too"},
		{"tracing.operation.name", "outboxd passes the trace on and makes no span of its own"},
		{"tracing.with.context.field.only", "outboxd passes the trace on and makes no span of its own"},
	} {
		if text(n.Option) != "" {
			i.ignore(router+n.Option, n.Reason)
		}
	}
}

// traced reports whether traces are told to be passed on. Without a word about them nobody knows
// whether OpenTelemetry is on the class path, which decides.
func (i *Import) traced(router string) bool {
	for option, value := range i.options {
		if strings.HasPrefix(option, router+"tracing.") && value != "" {
			return true
		}
	}
	return false
}

// route takes pattern and replacement. Which patterns are taken is for transform to say.
func (i *Import) route(router, regex, replacement string) {
	if regex+replacement == "" {
		return
	}
	if _, err := transform.New(transform.Config{Route: transform.Route{Regex: regex, Replacement: replacement}}); err != nil {
		i.refuse(router+"route.topic.regex", fault.As(err).Found+"; write it without, or set OUTBOXD_TOPIC")
		return
	}
	i.set("TOPIC_ROUTE_REGEX", regex)
	i.set("TOPIC_ROUTE_REPLACEMENT", replacement)
}

func (i *Import) placement(router, list, value string) {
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
			i.ignore(option, "Debezium Server leaves the partition to the key, and so does outboxd without "+parts[0]+":partition")
			continue
		case len(parts) > 1 && parts[1] == "envelope" && value == "raw":
			i.refuse(option, "puts columns into an envelope, which value.converter writes as the text of a Java object: outboxd has envelopes with JsonConverter alone")
			return
		}
		placed = append(placed, strings.Join(parts, ":"))
	}
	i.set("COLUMN_PLACEMENT", strings.Join(placed, ","))
}

// expand takes the option that makes JSON of text, which for outboxd matters where a string would be quoted.
func (i *Import) expand(router, value string) {
	option := router + "table.expand.json.payload"
	if !i.is(option, false) {
		return
	}
	switch value {
	case "connect-json":
		i.set("EXPAND_JSON", "true")
	case "connect-json-schema":
		i.refuse(option, "infers a schema from each payload, and outboxd does not: it needs value.converter.schemas.enable=false")
	default:
		i.ignore(option, "outboxd publishes the payload's own text")
	}
}
