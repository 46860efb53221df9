// Package connectconfig reads the configuration of a Kafka Connect connector, a Connect worker or Debezium Server from
// the files in which people keep them. It undoes the quoting of each form and does not interpret the options. It
// executes nothing, reads no other file, and never quotes an option's value in an error.
//
// A worker is the Kafka Connect process that runs connectors. Debezium Server runs one connector without a worker.
//
// A form is a file format, such as JSON, YAML or a shell script, and is recognized by its content. Forms nest: a
// Compose file can hold a script that holds JSON. An expression whose value is not in the file, such as a shell's
// ${DB_HOST}, must survive the quoting of them all. While a file is read, it is therefore replaced by a sentinel, a
// marker that no quoting alters and that cannot be confused with literal text. At the end, the expressions are restored
// and listed in [Config.Variables].
package connectconfig

import (
	"cmp"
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

	// Variables lists, by option, the expressions that a shell, Compose, Helm or Quarkus replaces before the connector
	// sees the value, as they appear in Options. Any other ${…} in a value reaches the connector as it is.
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

// Read returns the connector in file. If there are several, it returns the one called name or, if name is empty, the
// only one that uses the Outbox Event Router.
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

// ReadWorker returns the Kafka Connect worker in file. The options have the names of the worker's properties and
// include the defaults of the Debezium image or of Strimzi.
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
