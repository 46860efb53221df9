package routing

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/config/preset"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/transform"
)

// likelyRole is a part of a Kafka record, such as its key, with the column names that outbox tables often use for it.
// outboxd selects none of these names by default, so it can only suggest the setting that would.
type likelyRole struct {
	purpose  string   // completes "to use it …"
	variable string   // without its prefix, such as OUTBOXD_
	value    string   // %s is the column; "" means the column itself
	names    []string // in lower case and without underscores, the most specific first
	// besideData are names that are too general, unless the payload's column is "data".
	besideData []string
	// form matches the other names that may mean it, in the same spelling; see ColumnHints. It may be nil.
	form *regexp.Regexp
	// isOpen reports whether the role is still vacant: neither a setting nor a default has given it a column.
	isOpen func(e *config.Event, m *transform.Mapping) bool
}

// keyVariable selects the record's key. A wrong guess at that costs the order of events, and silences the warning about
// it. So only the usual names count, and none of them is preferred to another.
const keyVariable = "COLUMN_AGGREGATE_ID"

var keyNames = []string{"partitionkey", "messagekey", "kafkakey", "eventkey", "orderingkey", "key", "aggregateidentifier", "entityid"}

func (r likelyRole) setting(prefix, column string) string {
	return cmdline.Setting(prefix+r.variable, fmt.Sprintf(cmp.Or(r.value, "%s"), column))
}

// likelyRoles returns the roles for a table whose variables begin with prefix.
func likelyRoles(c *config.Config, prefix string) []likelyRole {
	return []likelyRole{
		{
			purpose:  "as the topic",
			variable: "TOPIC",
			value:    "{column:%s}",
			form:     regexp.MustCompile(`(topic|destination|channel|queue)(name)?$`),
			names:    []string{"topic", "topicname", "kafkatopic", "destinationtopic", "targettopic", "destination"},
			isOpen: func(e *config.Event, _ *transform.Mapping) bool {
				return hasDefaultTopic(c, e, prefix)
			},
		},
		{
			purpose:  "as the key",
			variable: keyVariable,
			names:    keyNames,
			isOpen: func(e *config.Event, m *transform.Mapping) bool {
				return e.Columns.AggregateID == "" && m.AggregateID == ""
			},
		},
		{
			purpose:    "as the event type",
			variable:   "COLUMN_EVENT_TYPE",
			names:      []string{"eventname", "eventkind", "messagetype", "messagekind", "messagename", "typename", "commandtype", "commandname"},
			besideData: []string{"name"},
			form:       regexp.MustCompile(`(type|kind|class)(name)?$`),
			isOpen: func(e *config.Event, m *transform.Mapping) bool {
				return e.Columns.EventType == "" && m.EventType == ""
			},
		},
		{
			purpose:  "for headers, if it holds them as JSON",
			variable: "COLUMN_HEADERS",
			form:     regexp.MustCompile(`(headers|metadata)(json)?$`),
			names:    []string{"headers", "kafkaheaders", "messageheaders", "eventheaders", "metadata"},
			isOpen: func(e *config.Event, _ *transform.Mapping) bool {
				// A config.Event does not tell "none" from an unset variable.
				declined := slices.ContainsFunc(c.Values(), func(v config.Value) bool {
					return v.Value == config.None && (v.Name == prefix+"COLUMN_HEADERS" || v.Name == "OUTBOXD_COLUMN_HEADERS")
				})
				return e.Columns.Headers == "" && !declined
			},
		},
	}
}

// suggestColumns adds to mapping.Warning the settings that would publish the unused columns of a usable table, if their
// names suggest a role. The settings are never applied unasked, because that would change the records.
//
// Nothing is suggested if the operator has chosen a preset, even "none". Nor is anything suggested if a preset fits the
// table, because suggestPreset handles that case.
func suggestColumns(c *config.Config, router *transform.Router, t *source.Table, mapping *transform.Mapping, mayHavePoller func(*config.Config, *source.Table) bool) {
	event, prefix := c.EventOf(t.Schema, t.Name)
	if _, isFramework := preset.Match(t); isFramework || event.Preset != "" {
		return
	}
	used, err := router.UsedColumns(t)
	if err != nil {
		return
	}

	unused := func(names ...string) string {
		if column := cmp.Or(columnsNamed(t, names)...); !slices.Contains(used, column) {
			return column
		}
		return ""
	}

	var sentences []string
	for _, role := range likelyRoles(c, prefix) {
		names := role.names
		if strings.EqualFold(mapping.Payload, "data") {
			names = slices.Concat(names, role.besideData)
		}
		column := unused(names...)
		if column == "" || !role.isOpen(event, mapping) {
			continue
		}
		sentence := fmt.Sprintf("Column %q of table %s is not published; to use it %s, set %s.", column, t, role.purpose, role.setting(prefix, column))
		if all := columnsNamed(t, names); role.variable == keyVariable && (len(all) > 1 || mayHavePoller(c, t)) {
			sentence = fmt.Sprintf("These columns of table %s are named like a key: %s. If a poller has published it, keep the poller's key.", t, strings.Join(all, ", "))
		}
		sentences = append(sentences, sentence)
	}

	var headers []string // one setting must list them all
	if column := unused(delayNames...); column != "" {
		sentences = append(sentences, fmt.Sprintf("Column %q of table %s does not delay an event: outboxd publishes each row as soon as it is committed. Insert the row when it is due, or let the consumer wait.", column, t))
		headers = append(headers, column)
	}
	for _, name := range []string{"traceparent", "tracestate"} {
		if column := unused(name); column != "" {
			sentences = append(sentences, fmt.Sprintf("Column %q of table %s is not published, so consumers cannot continue the trace.", column, t))
			headers = append(headers, column)
		}
	}
	if len(headers) > 0 {
		sentences = append(sentences, fmt.Sprintf("To send %s in the record's headers, set %s.",
			strings.Join(headers, " and "), cmdline.Setting(prefix+"COLUMN_PLACEMENT", placementWith(event, headers))))
	}
	if len(sentences) == 0 {
		return
	}

	if sharesSettings(c, prefix) {
		sentences = append(sentences,
			"For this table alone, give it an alias in OUTBOXD_TABLES and write OUTBOXD_TABLE_ALIAS_ for OUTBOXD_.")
	}
	sentences = append(sentences, "To keep the current records, set "+prefix+"PRESET=none.", mapping.Warning)
	mapping.Warning = strings.TrimSpace(strings.Join(sentences, " ")) // the old warning may be empty
}

// delayNames are the names of a column with which a poller would hold a row back.
var delayNames = []string{
	"scheduledat", "scheduledfor", "scheduledtime", "availableat", "deliverat", "deliverafter", "publishat",
	"publishafter", "sendat", "sendafter", "processafter", "notbefore", "delayuntil", "runat",
}

// placementWith returns e's value of OUTBOXD_COLUMN_PLACEMENT, with more columns as headers.
func placementWith(e *config.Event, headers []string) string {
	list := slices.Clone(e.Placement)
	for _, column := range headers {
		list = append(list, config.Placement{Column: column, Place: "header"})
	}
	return config.FormatPlacement(list)
}

// columnsNamed returns the table's columns that have the names, apart from case and underscores, in the order of those.
func columnsNamed(t *source.Table, names []string) (columns []string) {
	for _, name := range names {
		for _, column := range t.Columns {
			if creation.Fold(column.Name) == name {
				columns = append(columns, column.Name)
			}
		}
	}
	return columns
}

// ColumnHints returns a sentence for each unused column of t whose name ends like that of a part which its records
// lack, as record_type does. Such a name says less than those that suggestColumns knows, so it causes no warning.
func ColumnHints(c *config.Config, t *source.Table) (hints []string) {
	event, prefix := c.EventOf(t.Schema, t.Name)
	mapping, err := Describe(c, t)
	if err != nil || event.Preset != "" {
		return nil
	}
	roles := slices.DeleteFunc(likelyRoles(c, prefix), func(role likelyRole) bool {
		isSuggested := len(columnsNamed(t, role.names)) > 0
		return isSuggested || role.form == nil || !role.isOpen(event, &mapping)
	})
	for _, column := range UnusedColumns(c, t) {
		name := creation.Fold(column)
		if isOtherType(t, name, mapping.ID) {
			continue
		}
		if i := slices.IndexFunc(roles, func(role likelyRole) bool { return role.form.MatchString(name) }); i >= 0 {
			hints = append(hints, fmt.Sprintf("To use column %q %s, set %s.", column, roles[i].purpose, roles[i].setting(prefix, column)))
		} else if traceForm.MatchString(name) && name != "traceparent" && t.Columns[t.Column(column)].Kind != source.JSON {
			headers := strings.Join(append(headerEntries(event, &mapping), "traceparent"), ",")
			hints = append(hints, fmt.Sprintf("To send column %q as the trace context, set %s and %s.",
				column, cmdline.Setting(prefix+"COLUMN_TRACE", column), cmdline.Setting(prefix+"HEADERS", headers)))
		}
	}
	return hints
}

var (
	traceForm   = regexp.MustCompile(`(trac(e|ing)|span)(context|parent)$`)
	contentForm = regexp.MustCompile(`(content|mime|media)type$`)
)

// isOtherType reports whether a folded name is that of a type, but not the event's: the payload's format, or the class
// of the row that another column refers to, as in outboxable_type and outboxable_id. id is the column of the event's id.
func isOtherType(t *source.Table, name, id string) bool {
	owner, isType := strings.CutSuffix(name, "type")
	isEvent := owner+"id" == creation.Fold(id) || strings.HasSuffix(owner, "event") || strings.HasSuffix(owner, "message")
	return contentForm.MatchString(name) || isType && !isEvent && len(columnsNamed(t, []string{owner + "id"})) > 0
}

// headerEntries returns the entries of OUTBOXD_HEADERS that are in effect for a table.
func headerEntries(e *config.Event, m *transform.Mapping) (entries []string) {
	headers := e.Headers
	if len(headers) == 0 {
		headers = []config.Header{{Name: "id", Alias: "id"}, {Name: "eventType", Alias: "eventType"}, {Name: "aggregateType", Alias: "aggregateType"}}
	}
	for _, h := range headers {
		// The default list omits the headers whose columns are missing, and any other list must.
		lacksColumn := strings.HasSuffix(h.Name, "Type") && !slices.Contains(m.Headers, h.Alias)
		if h.Name != config.None && !lacksColumn {
			entries = append(entries, strings.TrimSuffix(h.Name+":"+h.Alias, ":"+h.Name))
		}
	}
	placesSource := slices.ContainsFunc(e.Placement, func(p config.Placement) bool { return p.HeaderName() == "source" })
	if e.AddSource && !placesSource {
		entries = append(entries, "source")
	}
	return entries
}
