package connectconfig

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"

	"github.com/outboxd/outboxd/internal/base/boundedfile"
)

// A reader collects the configurations in a file.
type reader struct {
	variables
	wantWorker          bool   // the caller wants a worker, not a connector
	form                string // the name of the outermost form
	depth               int    // the number of forms that are being read, one inside another
	connectors, workers []*Config
	hint                string // why no connector was found
	wrongKind           string // describes a Strimzi resource that has the wanted spec under another kind
	strimziText         string // the last value of strimziProperties, which was read with its container
	expanded            int    // the bytes that YAML aliases and shell constants have expanded to; see checkLimits
}

func (r *reader) readFile(file []byte) error {
	text, err := decodeText(file)
	if err != nil {
		return err
	}
	if strings.TrimSpace(text) == "" {
		return errors.New("the file is empty")
	}
	if m := codeFence.FindStringSubmatch(text); m != nil {
		text = m[1] + m[2] // without the fence, and with the same line numbers
	}

	err = r.read(text, detect(text))
	if err == nil {
		err = r.checkLimits()
	}

	if at := strings.IndexAny(text, "\u00a0“”"); at >= 0 { // pasted from a web page or a chat
		r.hint = fmt.Sprintf("line %d has a non-breaking space or a typographic quote", lineAt(text, at))
		if err != nil {
			return fmt.Errorf("%w (%s)", err, r.hint)
		}
		for _, c := range slices.Concat(r.connectors, r.workers) {
			c.Notes = append(c.Notes, r.hint+", which may have changed how the file was read")
		}
	}
	return err
}

// read adds the configurations in text, which is the file or a part of it.
func (r *reader) read(text string, f form) error {
	if r.depth == maxDepth {
		return LimitError("files inside one another", maxDepth)
	}
	if len(r.connectors) > maxConfigs {
		return errConfigs
	}
	r.form = cmp.Or(r.form, f.name)
	r.depth++
	defer func() { r.depth-- }()
	if err := f.read(r, text); err != nil {
		return fmt.Errorf("%s: %w", f.name, err)
	}
	return nil
}

// addConnector adds a Kafka Connect connector. Its name option overrides name.
func (r *reader) addConnector(name string, options map[string]string) {
	name = cmp.Or(options["name"], name)
	delete(options, "name")
	r.connectors = append(r.connectors, &Config{Name: strings.TrimSpace(name), Options: options})
}

// nameConnectors names the unnamed connectors from index first on, except for configurations of Debezium Server.
func (r *reader) nameConnectors(first int, name string) {
	for _, c := range r.connectors[first:] {
		if c.Name == "" && !c.Server {
			c.Name = name
		}
	}
}

// finish restores the variables in configs and drops duplicates, such as those of a script that either creates or
// updates a connector.
func (r *reader) finish(configs []*Config) []*Config {
	var unique []*Config
	for _, c := range configs {
		r.restoreVariables(c)
		i := slices.IndexFunc(unique, c.isDuplicateOf)
		if i < 0 {
			unique = append(unique, c)
		} else if unique[i].Name == "" {
			unique[i].Name = c.Name
		}
	}
	assignLabels(unique)
	return unique
}

// restoreVariables replaces the sentinels in c with their expressions, and lists those in c.Variables.
func (r *reader) restoreVariables(c *Config) {
	c.Name, _ = r.restore(c.Name)
	c.label, _ = r.restore(c.label)

	options := map[string]string{}
	c.Variables = map[string][]string{}
	for option, value := range c.Options {
		option, _ = r.restore(option)
		value, expressions := r.restore(value)
		options[option] = value
		if len(expressions) > 0 {
			c.Variables[option] = expressions
		}
	}
	c.Options = options
}

// isDuplicateOf reports whether the two have the same options, and are not named differently.
func (c *Config) isDuplicateOf(other *Config) bool {
	return (c.Name == "" || other.Name == "" || c.Name == other.Name) && maps.Equal(other.Options, c.Options)
}

// assignLabels labels configs by name, and adds the position in the file to a name that is missing or not unique.
func assignLabels(configs []*Config) {
	count := map[string]int{}
	for _, c := range configs {
		c.label = cmp.Or(c.Name, c.label)
		count[c.label]++
	}
	for i, c := range configs {
		if c.label == "" || count[c.label] > 1 {
			c.label = fmt.Sprintf("%s@%d", cmp.Or(c.label, "unnamed"), i+1)
		}
	}
}

// decodeText returns file as UTF-8 with LF line ends and no byte order mark.
func decodeText(file []byte) (string, error) {
	file = bytes.TrimPrefix(boundedfile.DecodeUTF16(file), []byte(boundedfile.ByteOrderMark))
	var err error
	if !utf8.Valid(file) { // the encoding of Java properties
		file, err = charmap.ISO8859_1.NewDecoder().Bytes(file)
	}
	// Text has no NUL, and must have nothing that could be taken for a sentinel.
	if err != nil || bytes.IndexByte(file, 0) >= 0 || bytes.ContainsRune(file, sentinelStart) {
		return "", errors.New("the file is not text; save it as UTF-8")
	}
	return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(file)), nil
}

// codeFence matches a file that is one Markdown code block.
var codeFence = regexp.MustCompile("^(\\s*)```\\w*(\n[^`]*)```\\s*$")

// A form is a file format and its parser.
type form struct {
	name string
	read func(*reader, string) error
}

// The signs by which detect recognizes a form. Those about the start of a text skip blank lines and comments.
var (
	// An object or a list of objects, but not a template's {{.
	startsAsJSON = regexp.MustCompile(`^(?:\s|//.*\n|#.*\n|/\*(?s:.*?)\*/)*(?:\{\s*(?:[^{\s]|$)|\[\s*[{\]/])`)
	// "---", a list item, a key without a value such as "services:", or a key such as "apiVersion:".
	startsAsYAML = regexp.MustCompile(`^(?:\s|#.*\n|\{\{.*\n)*` +
		`(?:---|- |[\w.-]+:[ \t]*(?:[&#].*)?\n|(?:apiVersion|kind|version):\s)`)
	// "name: orders", which is YAML or a property with a colon.
	startsWithKey = regexp.MustCompile(`^(?:\s|#.*\n)*[\w.-]+:\s`)
	// A key without a value, followed by an indented line or a list item.
	hasYAMLBlock = regexp.MustCompile(`(?m)^[\w-]+:[ \t]*(?:[&#].*)?\n(?:\s*#.*\n)*\s*[ -]`)
	// A line that starts with a common command, such as "curl -X POST", or $(curl …) anywhere.
	hasCommand = regexp.MustCompile(`(?m)^[ \t]*(?:\$ |sudo )?` +
		`(?:curl|wget|http|export|set|cat|echo|printf|docker|podman|kubectl|exec)(?:\.exe)?[ \t]+[^=:\s]|\$\(curl\s`)
	// "POST http://connect:8083/connectors". The group is the URL.
	hasHTTPRequest = regexp.MustCompile(`(?m)^(?:POST|PUT)[ \t]+(\S+).*$`)
	hasKSQL        = regexp.MustCompile(`(?im)^\s*CREATE\s+(?:SOURCE|SINK)\s+CONNECTOR\s`)
)

// continuedProperty matches a property whose value spans several lines. detect removes those before it looks for shell
// commands, because a line of the value may look like one, as "set x = 1" does in an SQL statement.
var continuedProperty = regexp.MustCompile(`(?m)^[ \t]*[\w%-]+\.[\w.-]+[ \t]*[=:](?:.*\\[ \t]*\n)+.*`)

// detect returns the form of text. File names say too little, and stdin has none.
func detect(text string) form {
	shell := form{"shell script", (*reader).readShell}
	switch {
	case strings.HasPrefix(strings.TrimSpace(text), "#!"):
		return shell
	case startsAsJSON.MatchString(text):
		return form{"JSON", (*reader).readJSON}
	case startsAsYAML.MatchString(text), startsWithKey.MatchString(text) && hasYAMLBlock.MatchString(text):
		return form{"YAML", (*reader).readYAML}
	case hasHTTPRequest.MatchString(text):
		return form{"HTTP request", (*reader).readHTTP}
	case hasCommand.MatchString(continuedProperty.ReplaceAllString(text, "")):
		return shell
	case hasKSQL.MatchString(text):
		return form{"ksqlDB", (*reader).readKSQL}
	}
	return form{"properties", (*reader).readProperties}
}

// The signs that a text configures a connector, or a worker.
var (
	connectorClass = regexp.MustCompile(`connector\.class\\?["']?\s*[:=]|DEBEZIUM_SOURCE_CONNECTOR_CLASS=|kind:\s*KafkaConnector`)
	workerOption   = regexp.MustCompile(`(?m)^\s*(?:key\.converter\s*=|kind:\s*KafkaConnect\s)`)
)

// embeds reports whether text, a string in a script or a document, holds a configuration.
func (r *reader) embeds(text string) bool {
	sign := connectorClass
	if r.wantWorker {
		sign = workerOption
	}
	if !sign.MatchString(text) || strings.TrimPrefix(text, strimziProperties+"=") == r.strimziText {
		return false
	}
	// A single line KEY=VALUE is not a whole configuration. It is one setting of many, or part of a message.
	return strings.Contains(strings.TrimSpace(text), "\n") || detect(text).name != "properties"
}

// lineAt returns the number of the line that holds the byte at offset.
func lineAt(text string, offset int) int {
	return 1 + strings.Count(text[:min(offset, len(text))], "\n")
}

// atLine pads text so that errors report the line numbers of the enclosing file.
func atLine(line int, text string) string { return strings.Repeat("\n", max(line-1, 0)) + text }
