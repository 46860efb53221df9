// Package debezium translates the configuration and stored offsets of a Debezium
// connector that uses the Outbox Event Router. Every option is mapped to a setting,
// ignored with a reason, or reported as unsupported; none is silently dropped.
//
// Package connectconfig reads the file formats. Convert lists the steps of the
// translation, each of which has its own file. docs/migrate/debezium.md describes how each
// option affects records.
package debezium

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
)

// Setting is an outboxd variable and its value.
type Setting struct{ Name, Value string }

// Note explains what the import does with an option. It never contains a secret.
type Note struct{ Option, Reason string }

// Import is a connector's configuration translated to outboxd settings.
type Import struct {
	Kind               string // postgres, mysql, mariadb
	Name               string // connector name in the offset keys; "": match any
	TopicPrefix        string // "": not known
	OffsetsTopic       string // the connector's or the worker's offsets topic; "": not known
	OffsetsFile        string // offsets file of Debezium Server or a standalone worker; "": none
	Settings           []Setting
	Ignored            []Note   // options that outboxd does not need
	Warnings           []Note   // changes of behavior, assumptions, and options that Debezium ignores too
	Unsupported        []Note   // unsupported options, which must be resolved before migrating
	DriverAdvancesSlot bool     // Postgres: the driver confirms WAL without events, so the slot may be past the offset
	Cutover            *Cutover // Postgres: not nil if the connector's slot cannot be reused

	configuration
	used       map[string]bool
	unresolved map[string]bool     // options that are needed but contain a placeholder
	origins    map[string][]string // by variable, the options it was derived from
	deferred   []Setting           // variables that the operator supplies later, with stand-ins for validation
	carried    []Setting           // variables whose values contain a placeholder
	general    map[Note]string     // the warnings that most connectors get, with their summaries
	limits
	schemaPatterns map[string]*regexp.Regexp // by option

	fileTableList string   // the table list before any override
	filtered      []string // the captured tables whose records the chain drops
}

// Convert translates a connector's configuration. It returns an error if the input is
// not an outbox connector, and reports all other problems in Unsupported.
func Convert(in Input) (*Import, error) {
	i := &Import{
		used: map[string]bool{}, unresolved: map[string]bool{}, origins: map[string][]string{},
		general: map[Note]string{}, schemaPatterns: map[string]*regexp.Regexp{},
	}
	if err := i.load(in); err != nil {
		return nil, err
	}
	if err := i.importKind(); err != nil {
		return nil, err
	}
	chain, err := i.readChain()
	if err != nil {
		return nil, cmp.Or(i.exceeded, err)
	}
	i.importNames()
	tables := i.outboxTables(chain)
	i.importSource(tables)
	i.importRouters(chain, tables)
	i.importProducer()
	i.importTopicCreation()
	i.locateOffsets()
	i.listChanges()
	i.classifyRemaining(routerPrefixes(chain))
	if i.exceeded != nil {
		return nil, i.exceeded
	}
	i.validate()
	for _, notes := range [][]Note{i.Ignored, i.Warnings, i.Unsupported} {
		slices.SortStableFunc(notes, func(a, b Note) int { return strings.Compare(a.Option, b.Option) })
	}
	return i, nil
}

// simpleClassName strips the package from a class name. Kafka Connect accepts either form.
func simpleClassName(class string) string { return class[strings.LastIndexByte(class, '.')+1:] }

func (i *Import) importNames() {
	prefix := i.first("topic.prefix", "database.server.name")
	i.TopicPrefix = i.peek(prefix)
	if !i.server { // Debezium Server uses the same engine name in every deployment
		i.used["name"] = true
		i.Name = i.peek("name")
		if i.Name == "" && i.has("name") {
			i.warn("name", "contains a placeholder, so outboxd is named after the topic prefix, and the offset is found by that prefix alone")
		}
	}
	i.set("NAME", i.outboxdName(), "name")
	i.copyOption("TOPIC_PREFIX", prefix, "")
}

var notInName = regexp.MustCompile(`[^a-z0-9-]+`)

// outboxdName returns the value of OUTBOXD_NAME, or "" to let outboxd derive it.
func (i *Import) outboxdName() string {
	clean := func(name string) string {
		name = strings.Trim(notInName.ReplaceAllString(strings.ToLower(name), "-"), "-")
		return strings.TrimRight(name[:min(len(name), 40)], "-")
	}
	return cmp.Or(clean(i.Name), clean(i.TopicPrefix))
}

// locateOffsets finds where the connector's offset is stored.
func (i *Import) locateOffsets() {
	topic := i.first("offsets.storage.topic", worker+"offset.storage.topic", "offset.storage.topic")
	file := i.first(worker+"offset.storage.file.filename", "offset.storage.file.filename")
	i.used[topic], i.used[file] = true, true
	i.OffsetsTopic = i.peek(topic)
	if !i.has(worker + "offset.storage.topic") { // a distributed worker has no offsets file
		i.OffsetsFile = i.peek(file)
	}
}

// isVersion1 reports whether the configuration lacks topic.prefix, which Debezium 2 and later require.
func (i *Import) isVersion1() bool { return !i.has("topic.prefix") && i.has("database.server.name") }
