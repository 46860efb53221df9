// Package debezium translates the configuration and stored offsets of a Debezium
// connector that uses the Outbox Event Router. Every option is mapped to a setting,
// ignored with a reason, or reported as unsupported; none is silently dropped.
//
// Package connectconfig parses the file formats. An optionReader hands out the options and records
// what became of each. A translator turns them into settings, in the steps that translate lists.
// An Import is the result. None of them does I/O; package migrate takes over the connector's position.
// docs/migrate/debezium.md describes how each option affects records.
package debezium

import (
	"cmp"
	"regexp"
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
	InputWarnings      []Note   // the warnings about parts of the input that had no effect, which may explain a refusal
	DriverAdvancesSlot bool     // Postgres: the driver confirms WAL without events, so the slot may be past the offset
	Cutover            *Cutover // Postgres: not nil if the connector's slot cannot be reused

	notes

	origins      map[string][]string // by variable, the options it was derived from
	carried      []Setting           // variables whose values contain a placeholder
	placeholders map[string]string   // by option, the values that are needed but contain a placeholder
	capture      *capture            // for the checks of a shared slot, which need outboxd's final table list
}

// Convert translates a connector's configuration. It returns an error if the input is
// not an outbox connector, and reports all other problems in Unsupported.
func Convert(in Input) (*Import, error) {
	reader, err := newOptionReader(in)
	if err != nil {
		return nil, err
	}
	tr := translator{optionReader: reader, result: Import{origins: map[string][]string{}}}
	if err := tr.translate(); err != nil {
		return nil, err
	}
	return tr.finish(), nil
}

// A translator turns the options that it reads into settings.
type translator struct {
	*optionReader
	capture  *capture
	deferred []Setting // variables that the operator supplies later, with stand-ins for validation
	result   Import
}

func (tr *translator) translate() error {
	if err := tr.importKind(); err != nil {
		return err
	}
	tr.capture = newCapture(&tr.configuration, tr.result.Kind)
	chain, err := tr.readChain()
	if err != nil {
		return cmp.Or(tr.exceeded, err)
	}
	tr.importNames()
	tables := tr.outboxTables(chain)
	tr.importSource(tables)
	tr.importRouters(chain, tables)
	tr.importProducer()
	tr.importTopicCreation()
	tr.locateOffsets()
	tr.listChanges()
	tr.classifyRemaining(routerPrefixes(chain))
	if tr.exceeded != nil {
		return tr.exceeded
	}
	tr.validate()
	return nil
}

// finish returns the result, together with what the reader has recorded.
func (tr *translator) finish() *Import {
	tr.sortNotes()
	result := tr.result
	result.notes = tr.notes
	result.InputWarnings = tr.inputWarnings()
	result.capture = tr.capture
	result.placeholders = map[string]string{}
	for option := range tr.unresolved {
		result.placeholders[option] = tr.options[option]
	}
	return &result
}

// simpleClassName strips the package from a class name. Kafka Connect accepts either form.
func simpleClassName(class string) string { return class[strings.LastIndexByte(class, '.')+1:] }

func (tr *translator) importNames() {
	prefix := tr.first("topic.prefix", "database.server.name")
	tr.result.TopicPrefix = tr.peek(prefix)
	if !tr.server { // Debezium Server uses the same engine name in every deployment
		tr.used["name"] = true
		tr.result.Name = tr.peek("name")
		if tr.result.Name == "" && tr.has("name") {
			tr.warn("name", "contains a placeholder, so outboxd is named after the topic prefix, and the offset is found by that prefix alone")
		}
	}
	tr.set("NAME", tr.outboxdName(), "name")
	tr.copyOption("TOPIC_PREFIX", prefix, "")
}

var notInName = regexp.MustCompile(`[^a-z0-9-]+`)

// outboxdName returns the value of OUTBOXD_NAME, or "" to let outboxd derive it.
func (tr *translator) outboxdName() string {
	clean := func(name string) string {
		name = strings.Trim(notInName.ReplaceAllString(strings.ToLower(name), "-"), "-")
		return strings.TrimRight(name[:min(len(name), 40)], "-")
	}
	return cmp.Or(clean(tr.result.Name), clean(tr.result.TopicPrefix))
}

// locateOffsets finds where the connector's offset is stored.
func (tr *translator) locateOffsets() {
	topic := tr.first("offsets.storage.topic", worker+"offset.storage.topic", "offset.storage.topic")
	file := tr.first(worker+"offset.storage.file.filename", "offset.storage.file.filename")
	tr.used[topic], tr.used[file] = true, true
	tr.result.OffsetsTopic = tr.peek(topic)
	if !tr.has(worker + "offset.storage.topic") { // a distributed worker has no offsets file
		tr.result.OffsetsFile = tr.peek(file)
	}
}

// isVersion1 reports whether the configuration lacks topic.prefix, which Debezium 2 and later require.
func (c *configuration) isVersion1() bool {
	return !c.has("topic.prefix") && c.has("database.server.name")
}
