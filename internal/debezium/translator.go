package debezium

import (
	"cmp"
	"regexp"
	"strings"
)

// A translator turns the options of one Debezium connector into outboxd's settings, the OUTBOXD_ variables.
//
// The embedded optionReader has the options. Its map "used" records those that a step has dealt with. A value may
// contain a placeholder such as ${file:…}, whose content is unknown; peek returns "" for such a value.
type translator struct {
	*optionReader
	capture  *capture  // which tables the connector reads
	deferred []Setting // variables that the operator supplies later, with stand-ins for validation
	result   Import
}

// translate runs the steps of an import. Each takes the options that it understands, and classifyRemaining reports
// the rest. A step that refuses an option carries on, so that the operator sees all problems at once.
func (tr *translator) translate() error {
	if err := tr.importKind(); err != nil {
		return err
	}
	tr.capture = newCapture(&tr.configuration, tr.result.Kind)
	chain, err := tr.readChain() // the connector's transformations, which must include an outbox event router
	if err != nil {
		// tr.exceeded is set once the input passes a size limit. A chain that is too long is read as empty, and err
		// would then wrongly say that it has no router.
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

// importNames imports the connector's name and topic prefix. They are also the key of Debezium's offset, its saved
// position in the log.
func (tr *translator) importNames() {
	prefixOption := tr.first("topic.prefix", "database.server.name")
	tr.result.TopicPrefix = tr.peek(prefixOption)
	if !tr.server { // Debezium Server uses the same engine name in every deployment
		tr.used["name"] = true
		tr.result.Name = tr.peek("name")
		if tr.result.Name == "" && tr.has("name") {
			tr.warn("name", "contains a placeholder, so outboxd is named after the topic prefix, and the offset is found by that prefix alone")
		}
	}
	tr.set("NAME", tr.outboxdName(), "name")
	const noDefault = ""
	tr.copyOption("TOPIC_PREFIX", prefixOption, noDefault)
}

var notInName = regexp.MustCompile(`[^a-z0-9-]+`)

// outboxdName returns the value of OUTBOXD_NAME, or "" to let outboxd derive it.
func (tr *translator) outboxdName() string {
	const maxLength = 40 // of OUTBOXD_NAME
	clean := func(name string) string {
		name = strings.Trim(notInName.ReplaceAllString(strings.ToLower(name), "-"), "-")
		return strings.TrimRight(name[:min(len(name), maxLength)], "-")
	}
	return cmp.Or(clean(tr.result.Name), clean(tr.result.TopicPrefix))
}

// locateOffsets finds where the connector's offset is stored.
func (tr *translator) locateOffsets() {
	topicOption := tr.first("offsets.storage.topic", workerPrefix+"offset.storage.topic", "offset.storage.topic")
	fileOption := tr.first(workerPrefix+"offset.storage.file.filename", "offset.storage.file.filename")
	tr.used[topicOption] = true
	tr.used[fileOption] = true
	tr.result.OffsetsTopic = tr.peek(topicOption)
	if !tr.has(workerPrefix + "offset.storage.topic") { // a distributed worker has no offsets file
		tr.result.OffsetsFile = tr.peek(fileOption)
	}
}
