package transform

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// A plan is the rules bound to one version of a table. A column is an index into table.Columns, or noColumn.
type plan struct {
	rules     *rules
	stored    *source.Table   // the table as the source describes it
	table     *source.Table   // stored, followed by the derived columns
	derived   []derivedColumn // in the same order as in table
	choice    Picks           // the remembered columns
	anyCase   bool            // conventional names also match in camelCase and PascalCase
	name      string          // schema.table
	label     string          // name, or the table's alias
	tableName []byte          // without the schema
	warning   string          // for the operator

	// The column of each role.
	id            int
	rowID         int
	aggregateID   int
	aggregateType int
	eventType     int
	payload       int
	timestamp     int
	version       int // the schema version
	headersColumn int // a JSON object whose members become headers
	trace         int
	partition     int
	filterBy      int   // the column that Config.Filter tests
	used          []int // the columns that must not be absent from a row, in ascending order

	fallbacks []fallback

	payloadMissing bool           // the payload's column was looked for and not found
	textPayload    bool           // the payload is text, so it can be blank
	zone           *time.Location // for timestamp values without a zone
	assumesUTC     bool           // the timestamp column has no zone, and none is configured

	// The key.
	key           int  // aggregateID, or id if there is none
	memberKey     bool // the aggregate ID is a JSON member
	keyEncoding   keyEncoding
	idKeyEncoding keyEncoding // for the event ID when it replaces a NULL key

	// The topic and the schema's subject.
	topic         []boundPart
	topicParts    template    // as configured
	boundParts    []boundPart // one for each of topicParts; topic has the same, with adjacent text merged
	constantTopic string      // the topic, if it depends on no column
	routeBy       int         // the column that Config.Route rewrites into the topic; noColumn: use topic
	template      string      // describes the topic in messages
	subject       []boundPart // nil unless the format uses the Schema Registry

	// The headers.
	headers    []boundHeader
	lastYields bool   // the last of headers is that of Config.AddSource
	headerCap  int    // headers to preallocate per row; grows to the most seen
	ceSource   []byte // the CloudEvents source attribute

	// The value.
	format      Format
	valuePrefix string   // constant prefix of every value
	members     []member // the fields of a value that is a JSON object
	braces      bool     // a Connect format wraps the members in an object
	namedSchema bool     // valuePrefix ends inside the schema's name, which each row completes

	needsArena    bool // messages have bytes that their rows do not
	inferredBytes int  // the size of the last schema that was inferred from a payload
}

// The values of plan.anyCase.
const (
	strictNames  = false
	anyCaseNames = true
)

// compile binds the rules to table, with its remembered columns.
//
// A setting such as a topic with {event_type} asks for a column, even if the table is remembered to have had none.
func (r *rules) compile(table *source.Table) (*plan, *fault.Error) {
	choice := r.cfg.Memory.choiceOf(table.String())
	p, err := r.compileWith(table, choice)
	if err == nil || len(choice) == 0 {
		return p, err
	}
	for _, roles := range [][]Role{{RoleEventType}, {RoleAggregateType}, {RoleEventType, RoleAggregateType}} {
		opened := maps.Clone(choice)
		maps.DeleteFunc(opened, func(role Role, _ Pick) bool {
			pick := choice.withoutSetting(role)
			return slices.Contains(roles, role) && pick != nil && pick.isNone()
		})
		if len(opened) == len(choice) {
			continue
		}
		if p, err := r.compileWith(table, opened); err == nil {
			return p, nil
		}
	}
	return nil, err
}

// compileWith looks for camelCase and PascalCase names only if the table is otherwise unusable, so that a connector that
// was set up without them keeps its records. A table with the columns id, payload and eventType is usable as it is, and
// matching eventType would add a header to every record.
func (r *rules) compileWith(table *source.Table, choice Picks) (*plan, *fault.Error) {
	if !r.usesAnyCase(choice) {
		if p, err := r.bind(table, choice, strictNames); err == nil {
			p.warnOfUnusedEventType()
			return p, nil
		}
	}
	return r.bind(table, choice, anyCaseNames)
}

// bind builds the plan for table, or reports all that makes the table unusable.
func (r *rules) bind(table *source.Table, choice Picks, anyCase bool) (*plan, *fault.Error) {
	var errs problems
	p := r.newPlan(table, choice, anyCase)
	p.bindRoles(&errs)
	p.checkColumnTypes(&errs)
	if len(errs) == 0 { // otherwise a missing column would be reported twice
		p.bindRecord(&errs)
	}
	if err := errs.fault(fault.CodeTableUnusable); err != nil {
		return nil, err
	}

	p.collectUsedColumns()
	p.bindFallbacks()
	p.headerCap = len(p.headers)
	switch p.format {
	case FormatCloudEvents:
		p.headerCap += 8 // seven ce_ headers and content-type
	case FormatCloudEventsJSON:
		p.headerCap++ // content-type
	}
	p.needsArena = p.buildsBytes()
	return p, nil
}

func (r *rules) newPlan(table *source.Table, choice Picks, anyCase bool) *plan {
	return &plan{
		rules:       r,
		stored:      table,
		table:       table,
		choice:      choice,
		anyCase:     anyCase,
		name:        table.String(),
		label:       cmp.Or(r.cfg.Alias, table.String()),
		tableName:   []byte(table.Name),
		payload:     noColumn,
		aggregateID: noColumn,
		routeBy:     noColumn,
		trace:       noColumn,
		partition:   noColumn,
	}
}

func (p *plan) bindRoles(errs *problems) {
	// The payload is found first, because other fields may refer to it. Its problems are listed after those of the ID
	// and the types.
	var payloadProblems problems
	p.payload = p.find(p.rules.payloadRole(), &payloadProblems)
	p.payloadMissing = p.payload < 0

	p.id = p.find(p.rules.idRole(), errs)
	p.rowID = p.findRowID(errs)
	p.aggregateType = p.findOptional(p.rules.aggregateTypeRole(), errs)
	p.eventType = p.findOptional(p.rules.eventTypeRole(), errs)
	*errs = append(*errs, payloadProblems...)

	columns := &p.rules.cfg.Columns
	p.timestamp = p.find(p.rules.optionalRole("timestamp", "COLUMN_TIMESTAMP", columns.Timestamp), errs)
	p.headersColumn = p.find(p.rules.compositeRole("headers", "COLUMN_HEADERS", columns.Headers), errs)
	p.version = p.find(p.rules.optionalRole("schema version", "COLUMN_SCHEMA_VERSION", columns.SchemaVersion), errs)
	p.filterBy = p.find(p.rules.optionalRole("filter", "FILTER_BY", p.rules.cfg.Filter.By), errs)
	if columns.AggregateID != None {
		p.aggregateID = p.find(p.rules.aggregateIDRole(), errs)
	}
}

// bindRecord prepares each part of the record. The roles must be bound.
func (p *plan) bindRecord(errs *problems) {
	p.textPayload = p.table.Columns[p.payload].Kind != source.Bytes
	p.ceSource = []byte(p.sourceAttribute())
	p.bindKey(errs)
	p.warnOfBinaryUUIDs()
	p.bindZone()
	p.bindTopic(errs)
	p.bindSubject(errs)
	p.bindHeaders(errs)
	placed := p.bindPlacement(errs)
	p.bindConstantHeaders(errs)
	p.bindAddedSource(errs)
	p.bindFormat(placed, errs)
}

// buildsBytes reports whether a message has bytes that are not simply those of its row.
func (p *plan) buildsBytes() bool {
	cfg := &p.rules.cfg
	switch {
	case len(p.derived) > 0:
		return true
	case len(p.members) > 0, p.format.usesRegistry(): // the value
		return true
	case !cfg.KeyFormat.isRaw():
		return true
	case !cfg.HeaderFormat.isRaw(), p.format == FormatCloudEvents: // the headers
		return true
	}
	// A header with the row's log position is formatted for each row.
	return slices.ContainsFunc(p.headers, func(h boundHeader) bool { return h.column == headerPosition })
}

// fits reports whether row has one value for each stored column.
func (p *plan) fits(row *source.Row) bool { return len(row.Values) == len(p.stored.Columns) }

func (p *plan) collectUsedColumns() {
	p.used = []int{p.id, p.rowID, p.key, p.payload}
	for _, t := range slices.Concat(p.topic, p.subject) {
		p.used = append(p.used, t.column)
	}
	for _, h := range p.headers {
		p.used = append(p.used, h.column)
	}
	for _, m := range p.members {
		p.used = append(p.used, m.column)
	}
	p.used = append(p.used, p.filterBy, p.routeBy, p.timestamp, p.headersColumn, p.trace, p.partition, p.version)
	if p.format.usesRoles() {
		p.used = append(p.used, p.aggregateID, p.aggregateType, p.eventType)
	}

	// Add the input of each derived column. The loop also visits what it appends, because an input may be derived too.
	for i := 0; i < len(p.used); i++ {
		if d := p.derivedAt(p.used[i]); d != nil {
			p.used = append(p.used, d.from)
		}
	}

	// A negative index is noColumn, or stands for a value that no column holds, such as the log position.
	p.used = slices.DeleteFunc(p.used, func(c int) bool { return c < 0 })
	slices.Sort(p.used)
	p.used = slices.Compact(p.used)
}

func (p *plan) variable(name string) string { return p.rules.variable(name) }

// warn adds whole sentences to the warning for the operator.
func (p *plan) warn(format string, args ...any) {
	if p.warning != "" {
		p.warning += " "
	}
	p.warning += fmt.Sprintf(format, args...)
}

// columnName returns the name of column i, or "" for noColumn.
func (p *plan) columnName(i int) string {
	if i < 0 {
		return ""
	}
	return p.table.Columns[i].Name
}

// bindZone selects the time zone for timestamps that have none, and notes if UTC is only assumed.
func (p *plan) bindZone() {
	p.zone = time.UTC
	if p.timestamp < 0 {
		return
	}
	column := &p.table.Columns[p.timestamp]
	base, _ := parseTypeName(column.Type)
	switch {
	case p.rules.cfg.mysql() && base == "timestamp": // an instant, which the source prints in UTC
	case p.rules.cfg.TimestampZone != nil:
		p.zone = p.rules.cfg.TimestampZone
	case base == "timestamp", base == "timestamp without time zone", base == "datetime":
		p.assumesUTC = true
	}
}

func (r *rules) hasDefaultTopic() bool { return r.topic == nil && r.rewrite == nil }
