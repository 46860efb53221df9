// Package debezium translates the configuration and stored offsets of a Debezium connector that uses the Outbox Event
// Router. It does no I/O: package connectconfig parses the file formats, and package migrate takes over the connector's
// position. docs/reference/debezium.md describes how each option affects records.
//
// Here "the connector" is Debezium's, and "the router" is its Outbox Event Router. The worker is the Kafka Connect
// process that runs the connector and supplies defaults for it; Debezium Server has none. An option is Debezium's or
// Kafka Connect's, and a setting or variable is outboxd's. The chain is the list of transformations that the connector
// applies to each record, and the router is one of its steps. An envelope is a JSON object that the router puts around
// the payload, to publish further columns with it.
//
// [Convert] runs the steps of a translator, each of which takes the options that it understands. Every option is mapped
// to a setting, ignored with a reason, or refused; none is silently dropped. A refusal does not end the import, so that
// the operator sees all problems at once.
//
// An option is unresolved if its value has a placeholder, such as ${DB_HOST}, whose content is unknown. A setting that
// is derived from it is left for the operator to fill in.
package debezium

// Setting is an outboxd variable and its value.
type Setting struct{ Name, Value string }

// Note explains what the import does with an option. It never contains a secret.
type Note struct{ Option, Reason string }

// Input is everything that a translation depends on.
type Input struct {
	Connector []byte    // in any form that package connectconfig reads
	Name      string    // the connector to take from a file with several; "": the only outbox connector
	Worker    []byte    // the Kafka Connect worker's configuration; nil: not known
	Set       []Setting // options that override both; an empty value removes the option
	Resolver  *Resolver // nil: placeholders are not resolved
}

// Import is a connector's configuration translated to outboxd settings.
type Import struct {
	Kind         string // postgres, mysql, mariadb
	Name         string // connector name in the offset keys; "": match any
	TopicPrefix  string // "": not known
	OffsetsTopic string // the connector's or the worker's offsets topic; "": not known
	OffsetsFile  string // offsets file of Debezium Server or a standalone worker; "": none
	Settings     []Setting

	// InputWarnings are about parts of the input that had no effect. They may explain why the import is refused.
	InputWarnings []Note
	// DriverAdvancesSlot is set if the Postgres driver confirms WAL that has no events, so that the slot may be
	// past the offset.
	DriverAdvancesSlot bool
	Cutover            *Cutover // Postgres: not nil if the connector's slot cannot be reused

	notes // the lists Ignored, Warnings and Unsupported

	origins            map[string][]string // by variable, the options it was derived from
	unresolvedSettings []Setting           // variables whose values contain a placeholder
	placeholders       map[string]string   // by option, the values that are needed but contain a placeholder
	capture            *capture            // which tables the connector reads
}

// Convert translates a connector's configuration. It returns an error if the input is not an outbox connector, and
// reports all other problems in Unsupported.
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
