package connectconfig

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// serverNames maps Debezium Server's property prefixes to connector options. The first match wins.
var serverNames = []struct{ server, option string }{
	{"debezium.source.", ""},
	{"quarkus.debezium.", ""},
	{"debezium.transforms", "transforms"},
	{"debezium.predicates", "predicates"},
	{"debezium.format.key.", "key.converter."},
	{"debezium.format.value.", "value.converter."},
	{"debezium.format.header.", "header.converter."},
	{"debezium.sink.kafka.producer.", "producer.override."},
}

// serverFormats maps Debezium Server's formats to converter classes.
var serverFormats = map[string]string{
	"json":          jsonConverter,
	"jsonbytearray": jsonConverter,
	"simplestring":  "StringConverter",
	"binary":        "BinaryDataConverter",
	"avro":          "AvroConverter",
	"protobuf":      "ProtobufConverter",
	"cloudevents":   "CloudEventsConverter",
}

// serverProperty returns the property of Debezium Server that an environment variable sets.
func serverProperty(variable string) (string, bool) {
	property := variable
	if !strings.Contains(variable, ".") {
		property = strings.ToLower(strings.ReplaceAll(variable, "_", "."))
	}
	return property, hasServerPrefix(property)
}

func hasServerPrefix(property string) bool {
	return strings.HasPrefix(property, "debezium.") || strings.HasPrefix(property, "quarkus.")
}

// configuresServer reports whether properties or variables name the connector of a Debezium Server.
func configuresServer(settings map[string]string) bool {
	for name := range settings {
		property, ok := serverProperty(strings.TrimPrefix(name, "%prod.")) // the prefix is a Quarkus profile
		if ok && ServerOption(property) == "connector.class" {
			return true
		}
	}
	return false
}

// addServer adds the Debezium Server that properties configure, if any, and renames them to connector options:
//
//	debezium.source.database.hostname=db    database.hostname=db
//	debezium.format.value=json              value.converter=org.apache.kafka.connect.json.JsonConverter
//	debezium.format.schemas.enable=false    key.converter.schemas.enable=false, and so on for each converter
func (r *reader) addServer(label string, properties map[string]string) {
	options := map[string]string{}
	shared := map[string]string{} // options for all three converters: of keys, values and headers
	var stray []string            // properties that Debezium Server does not read
	for _, written := range slices.Sorted(maps.Keys(properties)) {
		name, active := activeProperty(written, properties)
		if !active {
			continue
		}
		if !hasServerPrefix(name) {
			stray = append(stray, name)
			continue
		}

		value := r.interpolate(properties[written], quarkusSyntax)
		option := ServerOption(name)
		suffix, isFormat := strings.CutPrefix(name, "debezium.format.")
		switch {
		case isFormat && option == suffix+".converter": // such as debezium.format.value
			options[option] = cmp.Or(serverFormats[strings.ToLower(value)], value)
		case isFormat && option == name: // such as debezium.format.schemas.enable
			shared[suffix] = value
		default:
			options[option] = value
		}
	}

	if options["connector.class"] == "" {
		if options["debezium.sink.type"] != "" { // these are a Debezium Server's properties, but incomplete
			r.hint = "debezium.source.connector.class is not set"
		}
		return
	}

	completeConverters(options, shared)
	delete(options, "name") // Debezium Server names its engine itself
	r.connectors = append(r.connectors, &Config{Server: true, Options: options, Stray: stray, label: label})
}

// activeProperty returns a property's name without its profile, and reports whether it takes effect in a deployment.
//
// Debezium Server is a Quarkus application. There, %PROFILE.NAME overrides NAME while that profile is active, and in a
// deployment only prod is. So of a, %dev.a and %prod.a, only the last takes effect.
func activeProperty(written string, properties map[string]string) (name string, active bool) {
	name, isProd := strings.CutPrefix(written, "%prod.")
	if isProd {
		return name, true
	}
	_, overridden := properties["%prod."+name]
	hasOtherProfile := strings.HasPrefix(name, "%")
	return name, !overridden && !hasOtherProfile
}

// completeConverters gives each converter the shared options that it does not set itself, and a class, by default JSON.
func completeConverters(options, shared map[string]string) {
	for _, converter := range []string{"key.converter", "value.converter", "header.converter"} {
		for option, value := range shared {
			option = converter + "." + option
			options[option] = cmp.Or(options[option], value)
		}
		options[converter] = cmp.Or(options[converter+".class"], options[converter], jsonConverter)
	}
}

// ServerOption returns the connector option that a property of Debezium Server sets, or the property itself if there is
// none.
func ServerOption(property string) string {
	switch property {
	case "debezium.format.key", "debezium.format.value", "debezium.format.header":
		return strings.TrimPrefix(property, "debezium.format.") + ".converter"
	}
	for _, n := range serverNames {
		if rest, ok := strings.CutPrefix(property, n.server); ok {
			return n.option + rest
		}
	}
	return property
}
