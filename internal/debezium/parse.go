package debezium

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

func (i *Import) read(file []byte) error {
	file = bytes.TrimSpace(bytes.TrimPrefix(file, []byte("\ufeff")))
	var err error
	if len(file) > 0 && file[0] == '{' {
		err = i.readJSON(file)
	} else {
		err = i.readProperties(string(file))
	}
	if name := i.take("name", i.Name); !i.server { // Debezium Server names its engine itself
		i.Name = name
	}
	return err
}

// reference matches a Kafka Connect config provider reference such as
// ${file:/secrets:password}, but not ${routedByValue}.
var reference = regexp.MustCompile(`\$\{[^}:]*:[^}]*\}`)

func (i *Import) readJSON(file []byte) error {
	var whole map[string]any
	d := json.NewDecoder(bytes.NewReader(file))
	d.UseNumber() // or 5432001 would print as 5.432001e+06
	if err := d.Decode(&whole); err != nil {
		return fmt.Errorf("read the connector's JSON: %w", err)
	}
	config := whole
	if inner, ok := whole["config"].(map[string]any); ok {
		config = inner
		i.Name, _ = whole["name"].(string)
	}
	for option, value := range config {
		switch value.(type) {
		case nil:
			continue
		case map[string]any, []any:
			return fmt.Errorf("%s is not a string or a number", option)
		}
		i.options[option] = fmt.Sprint(value)
		i.isReference[option] = reference.MatchString(i.options[option])
	}
	return nil
}

// readProperties reads a standalone worker's connector file or Debezium Server's prefixed properties.
func (i *Import) readProperties(file string) error {
	all := map[string]string{}
	if err := parseProperties(file, func(name, value string) { all[name] = value }); err != nil {
		return err
	}
	for name := range all {
		i.server = i.server || strings.HasPrefix(name, "debezium.") || strings.HasPrefix(name, "quarkus.debezium.")
	}
	if i.server {
		i.readServer(all)
		return nil
	}
	for option, value := range all {
		i.options[option] = value
		i.isReference[option] = reference.MatchString(value)
	}
	return nil
}

// serverNames maps Debezium Server's property prefixes to connector options. The first match wins.
var serverNames = []struct{ server, option string }{
	{"debezium.source.", ""}, {"quarkus.debezium.", ""},
	{"debezium.transforms", "transforms"}, {"debezium.predicates", "predicates"},
	{"debezium.format.key.", "key.converter."}, {"debezium.format.value.", "value.converter."}, {"debezium.format.header.", "header.converter."},
	{"debezium.sink.kafka.producer.", "producer.override."},
}

func (i *Import) readServer(all map[string]string) {
	shared := map[string]string{} // options for all three converters
	for name, value := range all {
		plain := strings.ReplaceAll(value, "$$", "")
		value = strings.ReplaceAll(value, "$$", "$")
		option := name
		for _, n := range serverNames {
			if rest, ok := strings.CutPrefix(name, n.server); ok {
				option = n.option + rest
				break
			}
		}
		switch part, isFormat := strings.CutPrefix(name, "debezium.format."); {
		case part == "key", part == "value", part == "header":
			option = part + ".converter"
			if class, ok := serverFormats[value]; ok {
				value = class
			}
		case isFormat && option == name:
			shared[part] = value
			continue
		}
		i.options[option] = value
		i.isReference[option] = strings.Contains(plain, "${")
	}
	for _, part := range []string{"key", "value", "header"} {
		for option, value := range shared {
			if option = part + ".converter." + option; i.options[option] == "" {
				i.options[option] = value
			}
		}
		converter := part + ".converter"
		i.options[converter] = cmp.Or(i.options[converter+".class"], i.options[converter], jsonConverter)
	}
}

var serverFormats = map[string]string{
	"json": jsonConverter, "jsonbytearray": jsonConverter, "simplestring": "StringConverter", "binary": "BinaryDataConverter",
	"avro": "AvroConverter", "protobuf": "ProtobufConverter", "cloudevents": "CloudEventsConverter",
}

// envAssignment matches an environment-style assignment such as DEBEZIUM_SOURCE_DATABASE_HOSTNAME=db.
var envAssignment = regexp.MustCompile(`^(?:export )?((?:DEBEZIUM|QUARKUS)_[A-Z0-9_]+)=(.*)$`)

// parseProperties parses a file as java.util.Properties does, with escapes and line
// continuations. It also accepts environment-style assignments, which have no escapes.
func parseProperties(file string, emit func(name, value string)) error {
	lines := strings.Split(strings.ReplaceAll(file, "\r\n", "\n"), "\n")
	for n := 0; n < len(lines); n++ {
		line := strings.TrimSpace(lines[n])
		if line == "" || line[0] == '#' || line[0] == '!' {
			continue
		}
		if m := envAssignment.FindStringSubmatch(line); m != nil {
			value := strings.TrimSpace(m[2])
			if n := len(value); n > 1 && value[0] == value[n-1] && (value[0] == '"' || value[0] == '\'') {
				value = value[1 : n-1]
			}
			emit(strings.ToLower(strings.ReplaceAll(m[1], "_", ".")), value)
			continue
		}
		first := n + 1
		for continues(line) && n+1 < len(lines) {
			n++
			line = line[:len(line)-1] + strings.TrimSpace(lines[n])
		}
		end := 0
		for end < len(line) && !strings.ContainsRune("=: \t", rune(line[end])) {
			if line[end] == '\\' {
				end++
			}
			end++
		}
		if end >= len(line) {
			return fmt.Errorf("line %d is neither JSON nor KEY=VALUE", first)
		}
		value := strings.TrimLeft(line[end:], " \t")
		if value != "" && (value[0] == '=' || value[0] == ':') {
			value = value[1:]
		}
		name, err := unescape(line[:end])
		if err == nil {
			value, err = unescape(strings.TrimSpace(value))
		}
		if err != nil {
			return fmt.Errorf("line %d: %w", first, err)
		}
		emit(name, value)
	}
	return nil
}

// continues reports whether line ends with an unescaped backslash.
func continues(line string) bool { return (len(line)-len(strings.TrimRight(line, `\`)))%2 == 1 }

func unescape(s string) (string, error) {
	if !strings.Contains(s, `\`) {
		return s, nil
	}
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] != '\\' || i+1 == len(s) {
			b.WriteByte(s[i])
			continue
		}
		i++
		switch s[i] {
		case 't':
			b.WriteByte('\t')
		case 'n', 'r', 'f':
			b.WriteByte('\n') // reported as unsupported if the option is used
		case 'u':
			if i+4 >= len(s) {
				return "", errors.New(`\u must be followed by four hex digits`)
			}
			r, err := strconv.ParseUint(s[i+1:i+5], 16, 16)
			if err != nil {
				return "", errors.New(`\u must be followed by four hex digits`)
			}
			b.WriteRune(rune(r))
			i += 4
		default:
			b.WriteByte(s[i])
		}
	}
	return b.String(), nil
}
