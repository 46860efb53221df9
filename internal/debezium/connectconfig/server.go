package connectconfig

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// serverNames maps Debezium Server's property prefixes to connector options. The first match wins.
var serverNames = []struct{ server, option string }{
	{"debezium.source.", ""}, {"quarkus.debezium.", ""},
	{"debezium.transforms", "transforms"}, {"debezium.predicates", "predicates"},
	{"debezium.format.key.", "key.converter."}, {"debezium.format.value.", "value.converter."}, {"debezium.format.header.", "header.converter."},
	{"debezium.sink.kafka.producer.", "producer.override."},
}

var serverFormats = map[string]string{
	"json": jsonConverter, "jsonbytearray": jsonConverter, "simplestring": "StringConverter", "binary": "BinaryDataConverter",
	"avro": "AvroConverter", "protobuf": "ProtobufConverter", "cloudevents": "CloudEventsConverter",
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
		if property, ok := serverProperty(strings.TrimPrefix(name, "%prod.")); ok && ServerOption(property) == "connector.class" {
			return true
		}
	}
	return false
}

// addServer adds the Debezium Server that properties configure, if any.
func (r *reader) addServer(label string, properties map[string]string) {
	options := map[string]string{}
	shared := map[string]string{} // options for all three converters
	var stray []string
	for _, name := range slices.Sorted(maps.Keys(properties)) {
		value := properties[name]
		// Of Quarkus's profiles, only prod is active in a deployment.
		if active, ok := strings.CutPrefix(name, "%prod."); ok {
			name = active
		} else if _, overridden := properties["%prod."+name]; overridden || strings.HasPrefix(name, "%") {
			continue
		}
		if !hasServerPrefix(name) {
			stray = append(stray, name)
			continue
		}
		value = r.interpolate(value, quarkusSyntax)
		option := ServerOption(name)
		switch part, isFormat := strings.CutPrefix(name, "debezium.format."); {
		case isFormat && option == part+".converter":
			options[option] = cmp.Or(serverFormats[strings.ToLower(value)], value)
		case isFormat && option == name:
			shared[part] = value
		default:
			options[option] = value
		}
	}
	if options["connector.class"] == "" {
		if options["debezium.sink.type"] != "" {
			r.hint = "debezium.source.connector.class is not set"
		}
		return
	}
	for _, converter := range []string{"key.converter", "value.converter", "header.converter"} {
		for option, value := range shared {
			option = converter + "." + option
			options[option] = cmp.Or(options[option], value)
		}
		options[converter] = cmp.Or(options[converter+".class"], options[converter], jsonConverter)
	}
	delete(options, "name") // Debezium Server names its engine itself
	r.connectors = append(r.connectors, &Config{Server: true, Options: options, Stray: stray, label: label})
}

// ServerOption returns the connector option that a property of Debezium Server sets,
// or the property itself if there is none.
func ServerOption(property string) string {
	if part, ok := strings.CutPrefix(property, "debezium.format."); ok && (part == "key" || part == "value" || part == "header") {
		return part + ".converter"
	}
	for _, n := range serverNames {
		if rest, ok := strings.CutPrefix(property, n.server); ok {
			return n.option + rest
		}
	}
	return property
}
