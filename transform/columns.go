package transform

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source"
)

// None is a value for a field of Columns that says that there is no such column. As AggregateID, it makes the event ID
// the record key. As AggregateType or EventType, it leaves that role unused.
const None = "none"

// Columns says where in a row each part of an event is found. An empty field selects the column that the Memory has,
// or else the conventional one.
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
	Headers       string // a JSON object, or a list of objects with a key and a value; "": none
	Trace         string // traceparent or tracingspancontext; used only for the traceparent header
	SchemaVersion string // integer version of the value schema; "": none
	// RowID is the column that identifies a row. It defaults to ID's column or, if ID is a JSON member, to id or
	// event_id.
	RowID string
}

// A columnRole says how to find the column of a role.
type columnRole struct {
	name         Role     // "" unless its column is remembered
	label        string   // what messages call the role
	variable     string   // the environment variable that configures it
	configured   string   // that variable's value, or ""
	conventional []string // the column names to look for if it is not configured
	required     bool     // a table without such a column is unusable
	composite    bool     // a JSON member in this role may be an object or array
}

func (r *rules) idRole() columnRole {
	return columnRole{
		name:         RoleID,
		label:        "event id",
		variable:     r.variable("COLUMN_ID"),
		configured:   r.cfg.Columns.ID,
		conventional: []string{"id", "event_id"},
		required:     true,
	}
}

func (r *rules) aggregateIDRole() columnRole {
	return columnRole{
		name:         RoleAggregateID,
		label:        "aggregate id",
		variable:     r.variable("COLUMN_AGGREGATE_ID"),
		configured:   r.cfg.Columns.AggregateID,
		conventional: []string{"aggregate_id", "aggregateid"},
	}
}

func (r *rules) aggregateTypeRole() columnRole {
	return columnRole{
		name:         RoleAggregateType,
		label:        "aggregate type",
		variable:     r.variable("COLUMN_AGGREGATE_TYPE"),
		configured:   r.cfg.Columns.AggregateType,
		conventional: []string{"aggregate_type", "aggregatetype"},
	}
}

func (r *rules) eventTypeRole() columnRole {
	return columnRole{
		name:         RoleEventType,
		label:        "event type",
		variable:     r.variable("COLUMN_EVENT_TYPE"),
		configured:   r.cfg.Columns.EventType,
		conventional: []string{"event_type", "type"},
	}
}

func (r *rules) payloadRole() columnRole {
	return columnRole{
		name:         RolePayload,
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
		name:         RoleTrace,
		label:        "trace",
		variable:     r.variable("COLUMN_TRACE"),
		configured:   r.cfg.Columns.Trace,
		conventional: []string{"traceparent", "tracingspancontext"},
		required:     true,
	}
}

// rowIDRole has the default names only for an event ID that is a JSON member; see findRowID.
func (r *rules) rowIDRole() columnRole {
	return columnRole{
		name:         RoleRowID,
		label:        "row id",
		variable:     r.variable("COLUMN_ROW_ID"),
		configured:   r.cfg.Columns.RowID,
		conventional: r.idRole().conventional,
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

// find returns the index of the role's column, or noColumn. A role that is not configured keeps its remembered column,
// or else is found by its conventional names. It is a problem if a configured or required column is missing, or if two
// columns match.
func (p *plan) find(role columnRole, errs *problems) int {
	if role.configured != "" {
		return p.findField(role, errs)
	}
	if column, ok := p.recall(role); ok {
		return column
	}
	found := columnsNamed(p.stored, role.conventional, strings.EqualFold)
	if len(found) == 0 && p.anyCase { // try eventType for event_type
		found = columnsNamed(p.stored, role.conventional, similarNames)
	}
	if len(found) == 0 && role.required {
		missing := fmt.Sprintf("table %s has no column for the %s (%s)",
			p.name, role.label, strings.Join(role.conventional, ", "))
		errs.add(missing, p.columnsDetail(), fault.Do("Set %s to one of the table's columns.", role.variable))
	}
	return p.singleColumn(found, role, errs)
}

// findOptional is find for a role that the setting "none" turns off, unless the table has a column of that name.
func (p *plan) findOptional(role columnRole, errs *problems) int {
	if role.configured == None && p.stored.Column(None) < 0 {
		return noColumn
	}
	return p.find(role, errs)
}

// findField is find for a role that is configured. If its field has steps, the result is a derived column.
func (p *plan) findField(role columnRole, errs *problems) int {
	if i := p.stored.Column(role.configured); i >= 0 { // a column's exact name wins, even if it contains : or |
		return i
	}
	f, err := parseField(role.configured)
	if err != nil {
		errs.add(fmt.Sprintf("%s %q: %v", role.variable, role.configured, err), fault.Do("Set %s to %s.", role.variable, fieldSyntax))
		return noColumn
	}

	from := p.findInput(f, role, errs)
	if from < 0 || len(f.steps) == 0 {
		return from
	}
	return p.addDerived(role.configured, derivedColumn{field: f, from: from, scalar: !role.composite}, role, errs)
}

// findInput returns the column that the first step of f reads, or noColumn.
//
// A field can refer to the payload in two ways. Say that the payload is configured as body|base64. The field $.id names
// no column, and reads the decoded payload. The field payload:$.id uses payloadAlias, and reads the stored column body.
func (p *plan) findInput(f field, role columnRole, errs *problems) int {
	if p.payload >= 0 {
		if f.column == "" {
			return p.payload
		}
		if f.column == payloadAlias && f.selectsMember() {
			return p.storedColumn(p.payload)
		}
	}

	// f can still lack a column here if the payload is not known, as when f is the payload's own setting. It then reads
	// the column named payload.
	name := cmp.Or(f.column, payloadAlias)
	if name == payloadAlias && p.payloadMissing { // already reported
		return noColumn
	}
	return p.findNamed(name, role, errs)
}

// findNamed returns the stored column with exactly that name or, failing that, with that alias or a similar name.
func (p *plan) findNamed(name string, role columnRole, errs *problems) int {
	if i := p.stored.Column(name); i >= 0 {
		return i
	}
	if i := p.findAlias(name, role); i >= 0 {
		return i
	}
	pick := p.choice[role.name]
	found := columnsNamed(p.stored, []string{name}, similarNames)
	found = slices.DeleteFunc(found, func(i int) bool { return pick.isReplacedBy(p.columnName(i), name) })
	if len(found) == 0 {
		missing := fmt.Sprintf("table %s has no column %q for the %s", p.name, name, role.label)
		errs.add(missing, p.columnsDetail(), fault.Do("Set %s to one of the table's columns.", role.variable))
	}
	return p.singleColumn(found, role, errs)
}

// singleColumn returns the single column in found, or noColumn. Several are a problem.
func (p *plan) singleColumn(found []int, role columnRole, errs *problems) int {
	if len(found) == 1 {
		return found[0]
	}
	if len(found) > 1 {
		ambiguous := fmt.Sprintf("table %s has two columns for the %s: %s and %s", p.name, role.label, p.columnName(found[0]), p.columnName(found[1]))
		errs.add(ambiguous, fault.Do("Set %s to the one to use.", role.variable))
	}
	return noColumn
}

// findRowID returns the column that identifies a row. Unless it is configured, that is the stored column of the event
// ID. If the event ID is a member of a JSON column, it is a column with a conventional name such as id or, failing
// that, the member itself.
func (p *plan) findRowID(errs *problems) int {
	role := p.rules.rowIDRole()
	switch {
	case role.configured != "":
		return p.findNamed(role.configured, role, errs)
	case !p.isMember(p.id):
		return p.storedColumn(p.id)
	case p.stored.Schema == "":
		// This is not a table but a Postgres logical message. It always has an id column, which may be NULL.
		return p.id
	}
	if column, ok := p.recall(role); ok {
		if column < 0 {
			return p.id
		}
		return column
	}
	for _, name := range role.conventional {
		if found := columnsNamed(p.stored, []string{name}, similarNames); len(found) == 1 {
			return found[0]
		}
	}
	return p.id
}

func (p *plan) checkColumnTypes(errs *problems) {
	check := func(column int, label, variable, want string, allowed ...source.Kind) {
		if column < 0 {
			return
		}
		if c := &p.table.Columns[column]; !slices.Contains(allowed, c.Kind) {
			errs.add(fmt.Sprintf("%s column %q of table %s has unsupported type %s", label, c.Name, p.name, c.Type),
				fault.Do("Set %s to a column of %s.", p.variable(variable), want))
		}
	}
	check(p.timestamp, "timestamp", "COLUMN_TIMESTAMP", "dates, times or numbers",
		source.Time, source.Number, source.Text)
	check(p.headersColumn, "headers", "COLUMN_HEADERS", "JSON or text, or to none", source.JSON, source.Text, source.Bytes)
	check(p.version, "schema version", "COLUMN_SCHEMA_VERSION", "integers", source.Number)

	if p.payload >= 0 && p.table.Columns[p.payload].Type == "oid" {
		quote := func(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }
		name := p.columnName(p.payload)
		convert := fmt.Sprintf("ALTER TABLE %s.%s ALTER %s TYPE bytea USING lo_get(%[3]s)", quote(p.table.Schema), quote(p.table.Name), quote(name))
		errs.add(fmt.Sprintf("payload column %q of table %s has type oid", name, p.name),
			fault.Detail("It refers to a large object, whose content logical replication does not send."),
			fault.Do("Have the application store the payload in the row (Hibernate: remove @Lob and map it as byte[])."),
			fault.SQL("Convert the column, which locks the table:", convert))
	}
}

// warnOfUnusedEventType warns of a column such as eventType, which looks like the event type but is not used as that.
// Names in camelCase are matched only if the table is otherwise unusable; see rules.compile.
func (p *plan) warnOfUnusedEventType() {
	role := p.rules.eventTypeRole()
	if p.eventType >= 0 || role.configured != "" {
		return
	}
	if p.rules.headers != nil && !p.format.usesRoles() { // neither the default headers nor the format would publish it
		return
	}
	// warnOfForgetting covers the names that a fresh choice would use.
	if found := p.candidates(role); len(found) == 1 && len(columnsNamed(p.stored, role.conventional, strings.EqualFold)) == 0 {
		p.warn("Column %q of table %s is not published. To use it as the event type, set %s; to leave it out, set that variable to none.",
			p.columnName(found[0]), p.name, cmdline.Setting(role.variable, p.columnName(found[0])))
	}
}

// warnOfBinaryUUIDs names the settings that publish BINARY(16) ids as text. The Connect formats need no warning,
// because they have their own encoding.
func (p *plan) warnOfBinaryUUIDs() {
	cfg := &p.rules.cfg
	var columns, settings []string
	add := func(column int, role columnRole, format Format) {
		rawByDefault := role.configured == "" && format.isRaw()
		if rawByDefault && column >= 0 && p.table.Columns[column].Type == "binary(16)" {
			columns = append(columns, p.columnName(column))
			settings = append(settings, cmdline.Setting(role.variable, p.columnName(column)+"|uuid"))
		}
	}
	add(p.id, p.rules.idRole(), cfg.HeaderFormat)
	add(p.aggregateID, p.rules.aggregateIDRole(), cfg.KeyFormat)
	if len(columns) == 0 {
		return
	}

	fix := strings.Join(settings, " and ")
	hasPresetColumns := similarNames(p.columnName(p.id), "id") && similarNames(p.columnName(p.aggregateID), "aggregate_id")
	if hasPresetColumns && cfg.HeaderFormat.isRaw() && cfg.KeyFormat.isRaw() {
		fix = p.variable("PRESET") + "=hibernate if you use Hibernate, or " + fix
	}
	effect := ""
	if slices.Contains(columns, p.columnName(p.key)) {
		effect = ", which changes keys and partitions"
	}
	p.warn("Table %s publishes %s as raw bytes. For UUID text%s, set %s. To keep the bytes, omit |uuid.",
		p.name, strings.Join(columns, " and "), effect, fix)
}

// columnsNamed returns the indexes of the columns whose name is equal to one of names.
func columnsNamed(table *source.Table, names []string, equal func(a, b string) bool) (found []int) {
	for i, c := range table.Columns {
		if slices.ContainsFunc(names, func(name string) bool { return equal(name, c.Name) }) {
			found = append(found, i)
		}
	}
	return found
}

// similarNames reports whether two names differ at most in case and underscores, like event_type and eventType.
func similarNames(a, b string) bool {
	return strings.EqualFold(strings.ReplaceAll(a, "_", ""), strings.ReplaceAll(b, "_", ""))
}

// columnsDetail lists the columns from which the operator can choose.
func (p *plan) columnsDetail() fault.Advice {
	return fault.Detail("Its columns are %s.", p.columnList())
}

func (p *plan) columnList() string {
	names := make([]string, len(p.stored.Columns))
	for i, c := range p.stored.Columns {
		names[i] = c.Name
	}
	return strings.Join(names, ", ")
}
