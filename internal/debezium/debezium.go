// Package debezium translates the configuration and stored offsets of a Debezium
// connector that uses the Outbox Event Router. Every option is mapped to a setting,
// ignored with a reason, or reported as unsupported; none is silently dropped.
//
// Package connectconfig parses the file formats. An optionReader (reader.go) hands out the options and records
// what became of each. A translator turns them into settings; translator.translate lists the steps.
// An Import is the result. None of them does I/O; package migrate takes over the connector's position.
//
// An "option" is Debezium's or Kafka Connect's, and a "setting" or "variable" is outboxd's.
// docs/migrate/debezium.md describes how each option affects records.
package debezium

// Setting is an outboxd variable and its value.
type Setting struct{ Name, Value string }

// Note explains what the import does with an option. It never contains a secret.
type Note struct{ Option, Reason string }

// Input is everything that the translation of a Debezium connector into outboxd's variables depends on.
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
	unresolvedSettings []Setting           // variables whose values contain a placeholder, such as ${DB_HOST}
	placeholders       map[string]string   // by option, the values that are needed but contain a placeholder
	capture            *capture            // which tables the connector reads; kept for shared_slot.go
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
