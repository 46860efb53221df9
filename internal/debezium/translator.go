package debezium

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
)

// A translator turns the options of one connector into settings.
type translator struct {
	*optionReader
	capture  *capture  // which tables the connector reads
	deferred []Setting // variables that the operator supplies later, with stand-ins for validation
	result   Import
}

// translate runs the steps of an import. Each takes the options that it understands, and classifyRemaining reports the
// rest.
func (tr *translator) translate() error {
	if err := tr.importKind(); err != nil {
		return err
	}
	tr.capture = newCapture(&tr.configuration, tr.result.Kind)
	chain, err := tr.readChain()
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

// inputWarnings selects the warnings that concern the input itself: those about a whole file, and those about an option
// that had no effect, because it was ignored or refused.
func (tr *translator) inputWarnings() []Note {
	var selected []Note
	for _, n := range tr.Warnings {
		ignored := tr.has(n.Option) && slices.Contains(tr.Ignored, n) // the same note can be in both lists
		aboutFile := strings.TrimPrefix(n.Option, workerPrefix) == fileNote
		if ignored || tr.isRejected(n.Option) || aboutFile {
			selected = append(selected, n)
		}
	}
	return selected
}

func (tr *translator) importKind() error {
	class := tr.take("connector.class", "")

	// Kafka Connect accepts a class with or without the suffix, and a subclass usually keeps the end of the name.
	name := strings.TrimSuffix(class, "Connector")
	switch {
	case strings.HasSuffix(name, "Postgres"):
		tr.result.Kind = "postgres"
	case strings.HasSuffix(name, "MySql"):
		tr.result.Kind = "mysql"
	case strings.HasSuffix(name, "MariaDb"):
		tr.result.Kind = "mariadb"
	default:
		return tr.classError(class)
	}
	return nil
}

func (tr *translator) classError(class string) error {
	const option = "connector.class"
	name := simpleClassName(class)
	// Confluent Cloud's connectors have names such as PostgresCdcSourceV2.
	database, _, isConfluentCloud := strings.Cut(name, "CdcSource")
	if isConfluentCloud {
		name = database + "Connector"
	}

	nearest, edits := config.Nearest(name, []string{"PostgresConnector", "MySqlConnector", "MariaDbConnector"})
	flags := setFlag(option, nearest)
	unknown := fmt.Sprintf("%s %.200q is not a Debezium connector for PostgreSQL, MySQL or MariaDB", option, class)
	switch {
	case tr.unresolved[option]:
		return fmt.Errorf("%s has a placeholder: pass --resolve, or %s", option, setFlag(option, "CLASS"))
	case strings.ContainsAny(class, `"'`):
		return fmt.Errorf("%s has quotes, which in a properties file are part of the value: remove them from every option", option)
	case nearest == "" || edits > maxTypoEdits:
		return errors.New(unknown)
	case !isConfluentCloud:
		return fmt.Errorf("%s: if it is misspelled, pass %s", unknown, flags)
	}

	// The class is Confluent Cloud's version of a supported connector.
	if nearest == "PostgresConnector" && !tr.has("plugin.name") {
		flags += " " + setFlag("plugin.name", "pgoutput")
	}
	return fmt.Errorf("%s %.200q is a connector of Confluent Cloud, whose own options and defaults are not translated. To import its Debezium options, pass %s, and --set for the converters that match its output formats. Then compare the records in a shadow run (%s)",
		option, class, flags, cmdline.Manual("reference/debezium.md"))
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
	tr.copyOption("TOPIC_PREFIX", prefixOption, "")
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

// set adds the setting OUTBOXD_name, unless value is empty. from lists the options that the value is derived from.
// If one of them is unresolved, the setting is left for the operator to fill in.
func (tr *translator) set(name, value string, from ...string) {
	if value == "" {
		return
	}
	s := Setting{config.Prefix + name, value}
	tr.result.origins[s.Name] = from
	if tr.anyUnresolved(from) {
		tr.result.unresolvedSettings = append(tr.result.unresolvedSettings, s)
	} else {
		tr.result.Settings = append(tr.result.Settings, s)
	}
}

// copyOption sets OUTBOXD_name to the value of option.
func (tr *translator) copyOption(name, option, fallback string) {
	tr.set(name, tr.take(option, fallback), option)
}

// deferSetting leaves a required variable for the operator to set. Validation uses standIn as its value.
func (tr *translator) deferSetting(name, standIn string) {
	tr.deferred = append(tr.deferred, Setting{config.Prefix + name, standIn})
}

// credentialStandIn is valid for every variable that setCredential sets, including a list of SASL extensions.
const credentialStandIn = "name=value"

// importCredential sets OUTBOXD_name to the value of option, which is not trimmed.
// advice tells the operator which variables to set if the value is a placeholder.
func (tr *translator) importCredential(name, option, advice string) {
	value, remaining := tr.lookup(option)
	tr.setCredential(name, value, option, remaining, advice)
}

// setCredential sets OUTBOXD_name to value, which is all or part of option. remaining lists the option's unresolved
// placeholders. If value contains one, the variable is left for the operator to set. That causes only a warning,
// because credentials are usually supplied separately. The warning does not quote the placeholder, whose default may be
// a secret.
func (tr *translator) setCredential(name, value, option string, remaining []placeholder, advice string) {
	tr.used[option] = true
	for _, p := range remaining {
		if !strings.Contains(value, p.text) {
			continue
		}
		tr.deferSetting(name, credentialStandIn)
		if tr.resolver == nil {
			tr.ignoreAndWarn(option, "is a reference, which outboxd does not resolve: "+advice)
		} else {
			tr.ignoreAndWarn(option, "is a reference that could not be resolved: "+advice)
		}
		return
	}
	if strings.ContainsAny(value, "\r\n\x00") {
		tr.reject(option, "has more than one line")
		return
	}
	tr.set(name, value, option)
}

// validate loads the settings as outboxd run would, and reports each problem under the options that caused it.
func (tr *translator) validate() {
	var entries []string
	for _, s := range slices.Concat(tr.deferred, tr.result.Settings) {
		entries = append(entries, s.Name+"="+s.Value)
	}
	_, _, err := config.Load(nil, entries...)
	var problems config.SettingErrors
	if !errors.As(err, &problems) {
		return
	}

	hasRefusals := len(tr.Unsupported) > 0
	for _, p := range problems {
		// Of the options that the variable derives from, blame only those that the connector sets.
		origins := tr.result.origins[p.Name]
		from := slices.DeleteFunc(slices.Clone(origins), func(option string) bool { return !tr.has(option) })
		// A refused option leaves its variable missing or wrong. That problem is not reported a second time.
		mayFollowFromRefusal := len(from) == 0 || slices.ContainsFunc(origins, tr.isRejected)
		if hasRefusals && mayFollowFromRefusal {
			continue
		}
		tr.rejectf(cmp.Or(strings.Join(from, ", "), "the configuration"), "gives an invalid setting: %s", p.String())
	}
}
