package transform

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// None as Columns.AggregateID keys every event by its ID, without a warning.
const None = "none"

// Columns maps each role to a column name, which is case-sensitive. An empty name
// selects the conventional column, matched case-insensitively.
type Columns struct {
	ID string // id or event_id; required
	// AggregateID defaults to aggregate_id or aggregateid; without such a column the
	// event ID is the key. It may also be "payload:" followed by a JSONPath of member
	// names, such as $.order.id.
	AggregateID   string
	AggregateType string // aggregate_type or aggregatetype; optional
	EventType     string // event_type or type; optional
	Payload       string // payload; required
	Timestamp     string // record timestamp; "": the commit time
	Headers       string // a JSON object whose members become headers; "": none
	Trace         string // traceparent or tracingspancontext; used only for the traceparent header
	SchemaVersion string // integer version of the value schema; "": none
}

// A role is a purpose that a column serves, such as the event ID.
type role struct {
	label        string // in messages
	variable     string
	configured   string   // configured column name, or ""
	conventional []string // conventional column names
	required     bool
}

func (r *rules) id() role {
	return role{"event id", r.variable("COLUMN_ID"), r.cfg.Columns.ID, []string{"id", "event_id"}, true}
}

func (r *rules) aggregateID() role {
	return role{"aggregate id", r.variable("COLUMN_AGGREGATE_ID"), r.cfg.Columns.AggregateID, []string{"aggregate_id", "aggregateid"}, false}
}

func (r *rules) aggregateType() role {
	return role{"aggregate type", r.variable("COLUMN_AGGREGATE_TYPE"), r.cfg.Columns.AggregateType, []string{"aggregate_type", "aggregatetype"}, false}
}

func (r *rules) eventType() role {
	return role{"event type", r.variable("COLUMN_EVENT_TYPE"), r.cfg.Columns.EventType, []string{"event_type", "type"}, false}
}

func (r *rules) payload() role {
	return role{"payload", r.variable("COLUMN_PAYLOAD"), r.cfg.Columns.Payload, []string{"payload"}, true}
}

func (r *rules) trace() role {
	return role{"trace", r.variable("COLUMN_TRACE"), r.cfg.Columns.Trace, []string{"traceparent", "tracingspancontext"}, true}
}

// optionalRole returns a role that has no conventional column and is unused unless configured.
func (r *rules) optionalRole(what, variable, setting string) role {
	return role{label: what, variable: r.variable(variable), configured: setting}
}

// noColumn is the column index of a role that has no column.
const noColumn = -100

// checkColumnTypes validates the types of the timestamp, headers, schema version and payload columns.
func (r *rules) checkColumnTypes(p *plan, bad *problems) {
	check := func(column int, what, variable, want string, kinds ...source.Kind) {
		if column < 0 {
			return
		}
		if c := &p.table.Columns[column]; !slices.Contains(kinds, c.Kind) {
			bad.add(fmt.Sprintf("%s column %q of table %s has unsupported type %s", what, c.Name, p.name, c.Type), fmt.Sprintf("Set %s to a column of %s.", r.variable(variable), want))
		}
	}
	check(p.timestamp, "timestamp", "COLUMN_TIMESTAMP", "dates, times or numbers", source.Time, source.Number, source.Text)
	check(p.headersColumn, "headers", "COLUMN_HEADERS", "JSON or text", source.JSON, source.Text)
	check(p.version, "schema version", "COLUMN_SCHEMA_VERSION", "integers", source.Number)
	if p.payload >= 0 && p.table.Columns[p.payload].Type == "oid" {
		quote := func(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }
		name := p.table.Columns[p.payload].Name
		bad.add(fmt.Sprintf("payload column %q of table %s has type oid: it refers to a large object, whose content logical replication does not send", name, p.name),
			fmt.Sprintf("Have the application store the payload in the row (Hibernate: remove @Lob and map it as byte[]), and convert the column, which locks the table: ALTER TABLE %s.%s ALTER %s TYPE bytea USING lo_get(%[3]s);",
				quote(p.table.Schema), quote(p.table.Name), quote(name)))
	}
}

// findColumn returns the index of the role's column, or noColumn. It records a problem if a
// configured or required column is missing, or if two columns match.
func findColumn(table *source.Table, of role, bad *problems) int {
	if of.configured != "" {
		i := table.Column(of.configured)
		if i < 0 {
			bad.add(fmt.Sprintf("table %s has no column %q for the %s; its columns are %s", table, of.configured, of.label, columnList(table)),
				fmt.Sprintf("Set %s to one of them.", of.variable))
			return noColumn
		}
		return i
	}
	found := noColumn
	for i := range table.Columns {
		if !slices.ContainsFunc(of.conventional, func(name string) bool { return strings.EqualFold(name, table.Columns[i].Name) }) {
			continue
		}
		if found >= 0 {
			bad.add(fmt.Sprintf("table %s has two columns for the %s: %s and %s", table, of.label, table.Columns[found].Name, table.Columns[i].Name),
				fmt.Sprintf("Set %s to the one to use.", of.variable))
			return noColumn
		}
		found = i
	}
	if found < 0 && of.required {
		bad.add(fmt.Sprintf("table %s has no column for the %s (%s); its columns are %s", table, of.label, strings.Join(of.conventional, ", "), columnList(table)),
			fmt.Sprintf("Set %s to one of them.", of.variable))
	}
	return found
}

func columnList(table *source.Table) string {
	names := make([]string, len(table.Columns))
	for i := range table.Columns {
		names[i] = table.Columns[i].Name
	}
	return strings.Join(names, ", ")
}
