package connectconfig

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf16"
)

var (
	// envAssignment matches a line of an env file, which has no escapes.
	envAssignment = regexp.MustCompile(`^([A-Z][A-Z0-9_]*)=(.*)$`)
	// wholeVariable matches a value that is only $NAME or "$NAME".
	wholeVariable = regexp.MustCompile(`^"?\$([A-Z_][A-Z0-9_]*)"?$`)
)

// Properties parses a plain Java properties file, such as one that Connect's file config provider reads.
func Properties(file []byte) (map[string]string, error) {
	text, err := decodeText(file)
	if err != nil {
		return nil, err
	}
	properties := map[string]string{}
	return properties, new(reader).parseProperties(text, properties, nil)
}

// readProperties reads Java properties, an env file, or a mixture of the two:
//
//	debezium.source.connector.class=io.debezium.connector.postgresql.PostgresConnector
//	DEBEZIUM_SOURCE_DATABASE_HOSTNAME=db
func (r *reader) readProperties(text string) error {
	properties := map[string]string{}
	env := map[string]string{}
	if err := r.parseProperties(text, properties, env); err != nil {
		return err
	}

	// The file configures Debezium Server, a Kafka Connect connector or a Connect worker. The first case has the same
	// action as the default, but it must win if the file also has options of Kafka Connect.
	switch {
	case configuresServer(properties) || configuresServer(env):
		r.addSettings(properties, env)
	case properties["connector.class"] != "":
		r.addConnector("", properties)
	case isWorker(properties):
		worker := &Config{Options: properties}
		r.applyStrimziImage(worker, env)
		r.workers = append(r.workers, worker)
	default:
		r.addSettings(properties, env)
	}
	return nil
}

// parseProperties adds the lines of text to properties. If env is not nil, lines such as NAME=value go there instead.
func (r *reader) parseProperties(text string, properties, env map[string]string) error {
	lines := strings.Split(text, "\n")
	for n := 0; n < len(lines); n++ {
		line := strings.TrimSpace(lines[n])
		if line == "" || line[0] == '#' || line[0] == '!' { // blank, or a comment
			continue
		}
		if m := envAssignment.FindStringSubmatch(line); m != nil && env != nil {
			env[m[1]] = r.envValue(strings.TrimSpace(m[2]))
			continue
		}

		// Join the lines that end with a backslash.
		firstLine := n + 1
		var earlier strings.Builder
		for continues(line) && n+1 < len(lines) {
			earlier.WriteString(line[:len(line)-1])
			n++
			line = strings.TrimSpace(lines[n])
		}
		name, value, err := splitProperty(earlier.String() + line)
		if err != nil {
			return fmt.Errorf("line %d: %w", firstLine, err)
		}
		properties[name] = value
	}
	return nil
}

// addSettings reads properties as those of a Debezium Server, and env as the environment of a container. A variable
// that stands for a property of Debezium Server is first moved to properties, where it overrides the file's value.
func (r *reader) addSettings(properties, env map[string]string) {
	for name, value := range env {
		if property, ok := serverProperty(name); ok {
			// addServer prefers a property of the Quarkus profile "prod", which would hide the variable.
			delete(properties, "%prod."+property)
			properties[property] = value
			delete(env, name)
		}
	}
	r.addServer("", properties)
	r.addContainer(container{env: env})
}

// envValue returns the value of an env file's line without its quotes. The value of $NAME is not in the file, so for
// that it returns the sentinel of ${NAME}.
func (r *reader) envValue(value string) string {
	if m := wholeVariable.FindStringSubmatch(value); m != nil {
		return r.sentinelFor("${" + m[1] + "}")
	}
	if len(value) < 2 {
		return value
	}
	last := len(value) - 1
	if (value[0] == '"' || value[0] == '\'') && value[last] == value[0] {
		return value[1:last]
	}
	return value
}

// splitProperty splits a logical line as java.util.Properties does. "a=b", "a: b" and "a b" are the same, and a
// backslash makes the next character part of the name.
func splitProperty(line string) (name, value string, err error) {
	end := 0
	for end < len(line) && !strings.ContainsRune("=: \t", rune(line[end])) {
		if line[end] == '\\' {
			end++
		}
		end++
	}
	if end >= len(line) {
		return "", "", errors.New("expected KEY=VALUE")
	}
	if line[0] == '"' {
		return "", "", errors.New("the name is in quotes; if this is JSON, the opening brace is missing")
	}

	value = strings.TrimLeft(line[end:], " \t")
	if strings.HasPrefix(value, "=") || strings.HasPrefix(value, ":") {
		value = value[1:]
	}
	name, err = unescape(line[:end])
	if err != nil {
		return "", "", err
	}
	value, err = unescape(strings.TrimSpace(value))
	return name, value, err
}

// continues reports whether line ends with an unescaped backslash.
func continues(line string) bool { return (len(line)-len(strings.TrimRight(line, `\`)))%2 == 1 }

var (
	propertyEscape = regexp.MustCompile(`(?:\\u[0-9a-fA-F]{4})+|\\.`)
	controlEscapes = map[string]string{`\t`: "\t", `\n`: "\n", `\r`: "\r", `\f`: "\f"}
)

// unescape decodes Java's escapes. Adjacent \uXXXX escapes are decoded together, because two may form one character.
func unescape(text string) (unescaped string, err error) {
	unescaped = propertyEscape.ReplaceAllStringFunc(text, func(escape string) string {
		if control, ok := controlEscapes[escape]; ok {
			return control
		}
		if escape[1] != 'u' {
			return escape[1:]
		}
		var units []uint16
		for _, digits := range strings.Split(escape, `\u`)[1:] {
			unit, parseErr := strconv.ParseUint(digits, 16, 16)
			if parseErr != nil {
				err = errors.New(`\u must be followed by four hex digits`)
			}
			units = append(units, uint16(unit))
		}
		return string(utf16.Decode(units))
	})
	return unescaped, err
}
