package debezium

import (
	"maps"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/debezium/connectconfig"
)

// workerPrefix distinguishes a worker's option from the connector's, also in notes: "worker key.converter".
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

func (c *configuration) has(option string) bool { return strings.TrimSpace(c.options[option]) != "" }

// first returns the name of the first option that has a value. If none has, it returns options[0].
func (c *configuration) first(options ...string) string {
	return options[max(slices.IndexFunc(options, c.has), 0)]
}

// peek returns the trimmed value of an option, or "" if it has a placeholder. Unlike optionReader.take, it neither
// records the option as used nor refuses the placeholder.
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

func (c *configuration) hasDefaultTopicNames() bool {
	if c.has("topic.delimiter") && !c.is("topic.delimiter", ".") {
		return false
	}
	defaults := []string{"", "SchemaTopicNamingStrategy", "DefaultTopicNamingStrategy"}
	return slices.Contains(defaults, simpleClassName(c.peek("topic.naming.strategy")))
}

// TableListOption is the option that lists a connector's tables.
const TableListOption = "table.include.list"

func (c *configuration) tableListOption() string {
	return c.first(TableListOption, "table.whitelist") // the latter before Debezium 1.3
}

// tableList returns the value of the table list, with any placeholders that are not resolved.
func (c *configuration) tableList() string {
	list, _ := c.lookup(c.tableListOption())
	return list
}

// simpleClassName strips the package from a class name. Kafka Connect accepts either form.
func simpleClassName(class string) string { return class[strings.LastIndexByte(class, '.')+1:] }

// hasAnyPrefix reports whether s starts with one of the space-separated prefixes.
func hasAnyPrefix(s, prefixes string) bool {
	return slices.ContainsFunc(strings.Fields(prefixes), func(prefix string) bool {
		return strings.HasPrefix(s, prefix)
	})
}
