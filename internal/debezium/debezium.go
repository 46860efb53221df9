// Package debezium translates the configuration and stored offsets of a Debezium
// connector that uses the Outbox Event Router. Every option is mapped to a setting,
// ignored with a reason, or reported as unsupported; none is silently dropped.
//
// parse.go reads the configuration file formats. source.go, router.go and
// converter.go map options to settings, and options.go classifies the rest.
// docs/debezium.md describes how each option affects records.
package debezium

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// Setting is an outboxd variable and its value.
type Setting struct{ Name, Value string }

// Note explains why an option is ignored, in whole or in part, or unsupported.
type Note struct{ Option, Reason string }

// Import is a connector's configuration translated to outboxd settings.
type Import struct {
	Kind               string // postgres, mysql, mariadb
	Name               string // connector name in the offset keys; "": match any
	TopicPrefix        string
	OffsetsTopic       string // connector-specific offsets topic; "": the worker's
	OffsetsFile        string // Debezium Server's offsets file; "": none
	Settings           []Setting
	Ignored            []Note
	Unsupported        []Note // unsupported options, which must be resolved before migrating
	DriverAdvancesSlot bool   // Postgres: the driver confirms WAL without events, so the slot may be past the offset

	server      bool // Debezium Server, not Kafka Connect
	options     map[string]string
	used        map[string]bool
	isReference map[string]bool // options whose value is a ${…} reference
}

// Read translates a connector's JSON (flat or nested under "config"), a standalone
// worker's connector properties, or Debezium Server's properties.
func Read(file []byte) (*Import, error) {
	i := &Import{options: map[string]string{}, used: map[string]bool{}, isReference: map[string]bool{}}
	if err := i.read(file); err != nil {
		return nil, err
	}
	class := i.take("connector.class", "")
	switch {
	case strings.HasSuffix(class, "PostgresConnector"):
		i.Kind = "postgres"
	case strings.HasSuffix(class, "MySqlConnector"):
		i.Kind = "mysql"
	case strings.HasSuffix(class, "MariaDbConnector"):
		i.Kind = "mariadb"
	default:
		return nil, fmt.Errorf("connector.class %q is not a Debezium connector for PostgreSQL, MySQL or MariaDB", class)
	}
	router, err := i.findRouter()
	if err != nil {
		return nil, err
	}
	i.TopicPrefix = i.take("topic.prefix", i.take("database.server.name", ""))
	if name := connectorName(i.Name); name != "" {
		i.set("NAME", name)
	} else { // Debezium Server uses the same engine name in every deployment
		i.set("NAME", connectorName(i.TopicPrefix))
	}
	i.importSource(i.tables(i.tableFilter(router)))
	i.importRouter(router)
	i.importProducer()
	i.set("TOPIC_PREFIX", i.TopicPrefix)
	i.OffsetsTopic = i.take("offsets.storage.topic", i.take("offset.storage.topic", ""))
	i.OffsetsFile = i.take("offset.storage.file.filename", "")
	i.classifyRemaining()
	byOption := func(a, b Note) int { return strings.Compare(a.Option, b.Option) }
	slices.SortFunc(i.Ignored, byOption)
	slices.SortFunc(i.Unsupported, byOption)
	return i, nil
}

var notInName = regexp.MustCompile(`[^a-z0-9-]+`)

func connectorName(name string) string {
	name = strings.Trim(notInName.ReplaceAllString(strings.ToLower(name), "-"), "-")
	return strings.TrimRight(name[:min(len(name), 40)], "-")
}

// take marks option as used and returns its value, or fallback if it has none. A value
// that cannot be written as a setting is reported as unsupported.
func (i *Import) take(option, fallback string) string {
	i.used[option] = true
	value := i.options[option]
	var reason string
	switch {
	case value == "":
		return fallback
	case i.isReference[option]:
		reason = "is a reference, which outboxd does not resolve: replace it with the value"
	case strings.ContainsAny(value, "\r\n\x00"):
		reason = "has more than one line"
	default:
		return value
	}
	delete(i.options, option)
	i.reject(option, reason)
	return fallback
}

// takeBool is like take, for a boolean option, which it parses as Java does.
func (i *Import) takeBool(option string, fallback bool) bool {
	if v := i.take(option, ""); v != "" {
		return strings.EqualFold(v, "true")
	}
	return fallback
}

// markUsed marks all options with prefix as used, when another option's note covers them.
func (i *Import) markUsed(prefix string) {
	for option := range i.options {
		if strings.HasPrefix(option, prefix) {
			i.used[option] = true
		}
	}
}

func (i *Import) set(name, value string) {
	if value != "" {
		i.Settings = append(i.Settings, Setting{"OUTBOXD_" + name, value})
	}
}

func (i *Import) ignore(option, reason string) {
	i.used[option] = true
	i.Ignored = append(i.Ignored, Note{option, reason})
}

func (i *Import) reject(option, reason string) {
	i.used[option] = true
	i.Unsupported = append(i.Unsupported, Note{option, reason})
}

// EnvFile renders the import as a file for --env-file.
func (i *Import) EnvFile() string {
	var b strings.Builder
	comment := func(what string, n Note) {
		b.WriteString("# " + strings.Join(strings.Fields(what+n.Option+": "+n.Reason), " ") + "\n") // an option name may contain newlines
	}
	b.WriteString("# Generated from a Debezium connector configuration. It may contain a password.\n")
	for _, n := range i.Unsupported {
		comment("REFUSED ", n)
	}
	for _, s := range i.Settings {
		value := s.Value
		if strings.ContainsAny(value, "\"'# \t") {
			quote := `'`
			if strings.Contains(value, "'") {
				quote = `"`
			}
			value = quote + value + quote
		}
		fmt.Fprintf(&b, "%s=%s\n", s.Name, value)
	}
	for _, n := range i.Ignored {
		comment("ignored ", n)
	}
	return b.String()
}
