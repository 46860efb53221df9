package transform

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// None is a value for a field of Columns that says that there is no such column. As AggregateID, it makes the event ID
// the record key, without a warning. As AggregateType or EventType, it leaves that role unused.
const None = "none"

// Columns says where in a row each part of an event is found. An empty field selects the conventional column.
//
// A field is a column name, optionally followed by a JSONPath of member names and by decoders, as in id|uuid,
// headers:$.tenant or body:$.data|base64. A path may also follow a decoder. Before a path, "payload" stands for the
// payload's column whatever its name, and a path alone selects from the payload itself. The decoders are:
//
//	uuid       turns 16 bytes into text
//	base64     decodes base64
//	tobase64   turns a binary value into text, and leaves any other unchanged
//	json       declares that the text is JSON
//	unquote    returns the contents of a JSON string, and leaves any other value unchanged
//	verbatim   keeps the preceding member as written, even a string or null
//	nonempty   turns an empty value into NULL
//	classname  removes the namespace from a class name
//	urn        turns a MassTransit message type into a topic name
//
// A name matches a column exactly or, failing that, regardless of case and underscores.
type Columns struct {
	ID string // id or event_id; required
	// AggregateID defaults to aggregate_id or aggregateid; without such a column the event ID is the key.
	AggregateID   string
	AggregateType string // aggregate_type or aggregatetype; optional
	EventType     string // event_type or type; optional
	Payload       string // payload; required
	Timestamp     string // record timestamp; "": the commit time
	Headers       string // a JSON object whose members become headers; "": none
	Trace         string // traceparent or tracingspancontext; used only for the traceparent header
	SchemaVersion string // integer version of the value schema; "": none
	// RowID is the column that identifies a row. It defaults to ID's column or, if ID is a JSON member,
	// to id or event_id.
	RowID string
}

// A columnRole is a purpose that a column serves, such as the event ID. plan.find looks up its column in a table.
type columnRole struct {
	label        string   // what messages call the role
	variable     string   // the environment variable that configures it
	configured   string   // that variable's value, or ""
	conventional []string // the column names to look for if it is not configured
	required     bool     // a table without such a column is unusable
	composite    bool     // a JSON member in this role may be an object or array
}

func (r *rules) idRole() columnRole {
	return columnRole{
		label:        "event id",
		variable:     r.variable("COLUMN_ID"),
		configured:   r.cfg.Columns.ID,
		conventional: []string{"id", "event_id"},
		required:     true,
	}
}

func (r *rules) aggregateIDRole() columnRole {
	return columnRole{
		label:        "aggregate id",
		variable:     r.variable("COLUMN_AGGREGATE_ID"),
		configured:   r.cfg.Columns.AggregateID,
		conventional: []string{"aggregate_id", "aggregateid"},
	}
}

func (r *rules) aggregateTypeRole() columnRole {
	return columnRole{
		label:        "aggregate type",
		variable:     r.variable("COLUMN_AGGREGATE_TYPE"),
		configured:   r.cfg.Columns.AggregateType,
		conventional: []string{"aggregate_type", "aggregatetype"},
	}
}

func (r *rules) eventTypeRole() columnRole {
	return columnRole{
		label:        "event type",
		variable:     r.variable("COLUMN_EVENT_TYPE"),
		configured:   r.cfg.Columns.EventType,
		conventional: []string{"event_type", "type"},
	}
}

func (r *rules) payloadRole() columnRole {
	return columnRole{
		label:        "payload",
		variable:     r.variable("COLUMN_PAYLOAD"),
		configured:   r.cfg.Columns.Payload,
		conventional: []string{"payload"},
		required:     true,
		composite:    true,
	}
}

// traceRole is looked up only if the traceparent header is listed, and is then required.
func (r *rules) traceRole() columnRole {
	return columnRole{
		label:        "trace",
		variable:     r.variable("COLUMN_TRACE"),
		configured:   r.cfg.Columns.Trace,
		conventional: []string{"traceparent", "tracingspancontext"},
		required:     true,
	}
}

// optionalRole returns a role that has no conventional column and is unused unless configured.
func (r *rules) optionalRole(label, variable, configured string) columnRole {
	return columnRole{label: label, variable: r.variable(variable), configured: configured}
}

// compositeRole is an optionalRole whose value may be a JSON object or array.
func (r *rules) compositeRole(label, variable, configured string) columnRole {
	role := r.optionalRole(label, variable, configured)
	role.composite = true
	return role
}

// noColumn is the column index of a role that has no column. It is far from -1, because small negative indexes stand
// for other sources of a value, such as headerPosition and memberTime.
const noColumn = -100

// checkColumnTypes validates the types of the timestamp, headers, schema version and payload columns.
func (r *rules) checkColumnTypes(p *plan, errs *problems) {
	check := func(column int, label, variable, want string, allowed ...source.Kind) {
		if column < 0 {
			return
		}
		if c := &p.table.Columns[column]; !slices.Contains(allowed, c.Kind) {
			errs.add(fmt.Sprintf("%s column %q of table %s has unsupported type %s", label, c.Name, p.name, c.Type),
				fmt.Sprintf("Set %s to a column of %s.", r.variable(variable), want))
		}
	}
	check(p.timestamp, "timestamp", "COLUMN_TIMESTAMP", "dates, times or numbers",
		source.Time, source.Number, source.Text)
	check(p.headersColumn, "headers", "COLUMN_HEADERS", "JSON or text", source.JSON, source.Text, source.Bytes)
	check(p.version, "schema version", "COLUMN_SCHEMA_VERSION", "integers", source.Number)

	if p.payload >= 0 && p.table.Columns[p.payload].Type == "oid" {
		quote := func(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }
		name := p.columnName(p.payload)
		found := fmt.Sprintf("payload column %q of table %s has type oid: it refers to a large object, whose content logical replication does not send", name, p.name)
		fix := fmt.Sprintf("Have the application store the payload in the row (Hibernate: remove @Lob and map it as byte[]), and convert the column, which locks the table: ALTER TABLE %s.%s ALTER %s TYPE bytea USING lo_get(%[3]s);",
			quote(p.table.Schema), quote(p.table.Name), quote(name))
		errs.add(found, fix)
	}
}

// UsedColumns returns the names of the columns that have a role or that table's messages depend on, in table order.
// The error is as for Describe.
func (r *Router) UsedColumns(table *source.Table) ([]string, error) {
	p, err := r.rulesOf(table).compile(table)
	if err != nil {
		return nil, err
	}
	var names []string
	for i, c := range table.Columns {
		// p.used has the aggregate type and the event type only if the topic, a header or the value needs them.
		holdsType := i == p.storedColumn(p.aggregateType) || i == p.storedColumn(p.eventType)
		if holdsType || slices.Contains(p.used, i) {
			names = append(names, c.Name)
		}
	}
	return names, nil
}
