// Package connectconfig reads the configuration of a Kafka Connect connector, a Connect
// worker or Debezium Server from the files in which people keep them. It undoes the
// quoting of each form and does not interpret the options. It executes nothing, reads
// no other file, and never quotes an option's value in an error.
package connectconfig

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Config is the configuration of a connector or a worker.
type Config struct {
	Name    string // the connector's name; "": the file has none
	Server  bool   // Debezium Server; its properties are renamed to connector options
	Options map[string]string

	// Variables lists, by option, the expressions that a shell, Compose, Helm or Quarkus
	// replaces before the connector sees the value, as they appear in Options. Any other
	// ${…} in a value reaches the connector as it is.
	Variables map[string][]string

	Stray []string // the properties in a file of Debezium Server that it does not read
	Notes []string // warnings about the file

	label string // identifies the configuration within its file, even if it has no Name; see assignLabels
}

// AmbiguousError reports a file with several connectors of which none can be preferred.
type AmbiguousError struct{ Names []string }

func (e *AmbiguousError) Error() string {
	return fmt.Sprintf("the file has %d connectors: %s", len(e.Names), strings.Join(e.Names, ", "))
}

// Read returns the connector in file. If there are several, it returns the one called
// name or, if name is empty, the only one that uses the Outbox Event Router.
func Read(file []byte, name string) (*Config, error) {
	r := &reader{}
	if err := r.readFile(file); err != nil {
		return nil, err
	}

	found := r.finish(r.connectors)
	if len(found) == 0 {
		if len(r.workers) > 0 {
			r.hint = cmp.Or(r.hint, "connector.class is not set; if the file configures the worker, pass it with --worker-config, and the connector as FILE")
		}
		cause := cmp.Or(r.wrongKind, r.hint, "connector.class is not set")
		return nil, fmt.Errorf("%s: no connector found: %s", r.form, cause)
	}

	if name != "" {
		named := filter(found, func(c *Config) bool { return c.Name == name || c.label == name })
		if len(named) == 0 {
			available := strings.Join(labels(found), ", ")
			return nil, fmt.Errorf("no connector is called %q; the file has %s", name, available)
		}
		found = named
	}

	if outbox := filter(found, usesRouter); len(outbox) > 0 {
		found = outbox
	}
	if len(found) > 1 {
		return nil, &AmbiguousError{labels(found)}
	}
	return found[0], nil
}

// ReadWorker returns the Kafka Connect worker in file. The options have the names of
// the worker's properties and include the defaults of the Debezium image or of Strimzi.
func ReadWorker(file []byte) (*Config, error) {
	r := &reader{wantWorker: true}
	if err := r.readFile(file); err != nil {
		return nil, err
	}

	found := r.finish(r.workers)
	if len(found) == 0 {
		const expected = "expected its properties, its environment variables, a Compose service or a KafkaConnect resource"
		return nil, fmt.Errorf("%s: no Kafka Connect worker found: %s", r.form, cmp.Or(r.wrongKind, expected))
	}
	for _, other := range found[1:] {
		if !maps.Equal(sharedOptions(found[0]), sharedOptions(other)) {
			return nil, fmt.Errorf("the file has %d different workers (%s); pass a file with only the one that runs the connector", len(found), strings.Join(labels(found), ", "))
		}
	}
	return found[0], nil
}

// sharedOptions returns the options on which the workers of one cluster agree.
func sharedOptions(worker *Config) map[string]string {
	options := maps.Clone(worker.Options)
	maps.DeleteFunc(options, func(option, _ string) bool {
		return strings.HasPrefix(option, "rest.") || option == "listeners" // each worker's own address
	})
	return options
}

func usesRouter(c *Config) bool {
	for option, value := range c.Options {
		if strings.HasPrefix(option, "transforms.") && strings.HasSuffix(strings.TrimSpace(value), "EventRouter") {
			return true
		}
	}
	return false
}

func filter(configs []*Config, keep func(*Config) bool) []*Config {
	return slices.DeleteFunc(slices.Clone(configs), func(c *Config) bool { return !keep(c) })
}

func labels(configs []*Config) []string {
	list := make([]string, len(configs))
	for i, c := range configs {
		list[i] = c.label
	}
	return list
}

// A reader collects the configurations in a file. A form is a file format, such as JSON or a shell script (see
// detect.go). Forms nest: a Compose file can hold a script that holds JSON.
type reader struct {
	variables
	wantWorker          bool   // the caller wants a worker, not a connector
	form                string // the name of the outermost form
	depth               int    // the number of forms that are being read, one inside another
	connectors, workers []*Config
	hint                string // why no connector was found
	wrongKind           string // describes a Strimzi resource that has the wanted spec under another kind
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

// finish restores the variables in configs and drops duplicates, such as those of a
// script that either creates or updates a connector.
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

// restoreVariables puts expressions such as ${DB_HOST} back into c, and lists them in c.Variables. While the file was
// read, each was replaced by a marker that no quoting alters; see variables.go.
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
	bothNamed := c.Name != "" && other.Name != ""
	if bothNamed && c.Name != other.Name {
		return false
	}
	return maps.Equal(other.Options, c.Options)
}

// assignLabels labels configs by name, and adds the position in the file to a name that
// is missing or not unique.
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
