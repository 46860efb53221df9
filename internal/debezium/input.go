package debezium

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/debezium/connectconfig"
)

// Input is everything that the translation of a Debezium connector into outboxd's variables depends on.
type Input struct {
	Connector []byte    // in any form that package connectconfig reads
	Name      string    // the connector to take from a file with several; "": the only outbox connector
	Worker    []byte    // the Kafka Connect worker's configuration; nil: not known
	Set       []Setting // options that override both; an empty value removes the option
	Resolver  *Resolver // nil: placeholders are not resolved
}

// workerPrefix distinguishes a worker's option from the connector's, also in notes: "worker key.converter".
// A worker is the Kafka Connect process that runs the connector and supplies defaults for it.
const workerPrefix = "worker "

// A configuration holds the options of a connector and its worker.
type configuration struct {
	options    map[string]string
	variables  map[string][]string // by option: its expressions, such as a shell's ${HOST}, that the file leaves open
	overridden map[string]bool     // options from Input.Set, whose values are literal
	server     bool                // Debezium Server, not Kafka Connect
	stray      []string            // the properties that Debezium Server ignores, because they lack its prefix
	hasWorker  bool
	resolver   *Resolver

	fileTableList string // table.include.list as the file has it, before any override
}

// load reads the connector's options, then the worker's, and then applies the overrides.
func (r *optionReader) load(in Input) error {
	connector, err := connectconfig.Read(in.Connector, in.Name)
	if err != nil {
		return err
	}
	r.configuration = configuration{
		options:    map[string]string{},
		variables:  map[string][]string{},
		overridden: map[string]bool{},
		server:     connector.Server,
		stray:      connector.Stray,
		hasWorker:  in.Worker != nil,
		resolver:   in.Resolver,
	}
	r.add("", connector)
	r.options["name"] = connector.Name

	if in.Worker != nil {
		if r.server {
			return errors.New("--worker-config does not apply to Debezium Server, which has no worker")
		}
		w, err := connectconfig.ReadWorker(in.Worker)
		if err != nil {
			return fmt.Errorf("--worker-config: %w", err)
		}
		r.add(workerPrefix, w)
	}

	r.fileTableList = r.tableList()
	for _, s := range in.Set {
		r.override(strings.TrimSpace(s.Name), s.Value)
	}
	r.checkSchemasOptions(connector)
	return nil
}

// checkSchemasOptions keeps an override from giving effect to an option that had none. Suppose the file has
// value.converter.schemas.enable=false but no value.converter. Kafka Connect then ignores the option and uses the
// worker's. After --set value.converter=JsonConverter, the import would wrongly use the file's.
func (r *optionReader) checkSchemasOptions(connector *connectconfig.Config) {
	for _, converter := range []string{"key.converter", "value.converter", "header.converter"} {
		schemas := converter + ".schemas.enable"
		jsonByOverride := connector.Options[converter] == "" && simpleClassName(r.options[converter]) == "JsonConverter"
		schemasFromFile := r.has(schemas) && !r.overridden[schemas]
		if jsonByOverride && schemasFromFile {
			r.reject(schemas, "had no effect, because the file does not set "+converter+": pass the worker's value, true unless it is set, with "+setFlag(schemas, "VALUE"))
		}
	}
}

// add copies the options of c, with prefix before their names, and turns its notes into warnings.
func (r *optionReader) add(prefix string, c *connectconfig.Config) {
	for option, value := range c.Options {
		r.options[prefix+option] = value
		r.variables[prefix+option] = c.Variables[option]
	}
	if len(c.Stray) > 0 {
		r.warn(fileNote, "Debezium Server ignores properties without the prefix debezium., and so does the import: "+strings.Join(c.Stray, ", "))
	}
	for _, note := range c.Notes {
		r.warn(prefix+fileNote, note)
	}
}

// override sets an option for both the connector and the worker, so that the operator need not know which has it.
func (c *configuration) override(option, value string) {
	if c.server {
		option = connectconfig.ServerOption(option)
	}

	// producer.sasl.mechanism and sasl.mechanism both mean producer.override.sasl.mechanism.
	property, isProducer := strings.CutPrefix(option, "producer.")
	property = strings.TrimPrefix(property, "override.")
	if isProducer || hasAnyPrefix(property, "bootstrap.servers security.protocol sasl. ssl.") {
		option = producerOverride + property
	}

	for _, name := range []string{option, workerPrefix + option} {
		c.options[name] = value
		c.overridden[name] = true
	}
}

// withPrefix returns the names of the options that start with prefix and have a value, in order.
func (c *configuration) withPrefix(prefix string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.options)), func(option string) bool {
		return !strings.HasPrefix(option, prefix) || !c.has(option)
	})
}

// has reports whether option has a value.
func (c *configuration) has(option string) bool { return strings.TrimSpace(c.options[option]) != "" }

// first returns the name of the first option that has a value. If none has, it returns options[0].
func (c *configuration) first(options ...string) string {
	return options[max(slices.IndexFunc(options, c.has), 0)]
}

// hasAnyPrefix reports whether s starts with one of the space-separated prefixes.
func hasAnyPrefix(s, prefixes string) bool {
	return slices.ContainsFunc(strings.Fields(prefixes), func(prefix string) bool {
		return strings.HasPrefix(s, prefix)
	})
}

// peek returns the trimmed value of an option, or "" if it has a placeholder (see placeholder.go). Unlike
// optionReader.take, it neither records the option as used nor refuses the placeholder.
func (c *configuration) peek(option string) string {
	value, remaining := c.lookup(option)
	if len(remaining) > 0 {
		return ""
	}
	return strings.TrimSpace(value)
}

// is reports whether option has one of the values, in any case.
func (c *configuration) is(option string, values ...string) bool {
	return slices.Contains(values, strings.ToLower(c.peek(option)))
}

// isVersion1 reports whether the configuration is for Debezium 1. Version 2 replaced database.server.name with
// topic.prefix.
func (c *configuration) isVersion1() bool {
	return !c.has("topic.prefix") && c.has("database.server.name")
}

// simpleClassName strips the package from a class name. Kafka Connect accepts either form.
func simpleClassName(class string) string { return class[strings.LastIndexByte(class, '.')+1:] }
