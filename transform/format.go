package transform

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// Format is the encoding of a record's value, key or headers.
type Format string

// The formats. Keys support raw and the two JsonConverter formats; headers also support connect.
const (
	FormatRaw               Format = "raw"                 // the column's bytes
	FormatEnvelope          Format = "envelope"            // a JSON object with id, types, time and payload
	FormatCloudEvents       Format = "cloudevents"         // CloudEvents 1.0, binary mode
	FormatCloudEventsJSON   Format = "cloudevents-json"    // CloudEvents 1.0, structured mode
	FormatConnect           Format = "connect"             // as SimpleHeaderConverter writes it; headers only
	FormatConnectJSON       Format = "connect-json"        // as JsonConverter writes it without schemas
	FormatConnectJSONSchema Format = "connect-json-schema" // as JsonConverter writes it with schemas
	FormatAvro              Format = "avro"                // Avro in Confluent's wire format; values only
	FormatJSONSchema        Format = "json-schema"         // validated JSON in Confluent's wire format; values only
)

// hasEnvelope reports whether a value in this format can be a JSON object with room for additional columns.
func (f Format) hasEnvelope() bool {
	switch f {
	case FormatEnvelope, FormatCloudEventsJSON, FormatConnectJSON, FormatConnectJSONSchema:
		return true
	}
	return false
}

func (f Format) isRaw() bool { return f == "" || f == FormatRaw }

func (f Format) usesRegistry() bool { return f == FormatAvro || f == FormatJSONSchema }

// usesRoles reports whether this format may use the columns that have a role other than the payload: the aggregate ID,
// the aggregate type and the event type.
func (f Format) usesRoles() bool { return !f.isRaw() && !f.usesRegistry() }

const timeLayout = "2006-01-02T15:04:05.000000Z"

// A member is one field of a JSON object value.
type member struct {
	name   string
	prefix string // separator and quoted name that precede the value
	column int    // a column index or one of the constants below
	typ    connectType
	schema string // the member's schema in FormatConnectJSONSchema
}

// The values of member.column for a member that is computed. They are negative, so that none is a column's index.
const (
	memberTime    = -1 - iota // when the event occurred
	memberKey                 // the key as text
	memberType                // the CloudEvents type
	memberPayload             // the payload, encoded according to its kind
)

// setMembers sets p.members and their prefixes. It reports a duplicate name to errs.
func (p *plan) setMembers(list []member, errs *problems) {
	seen := map[string]bool{}
	for i := range list {
		m := &list[i]
		if seen[m.name] {
			errs.add(fmt.Sprintf("the value of table %s would have two members %q", p.name, m.name),
				fault.Do("Give the column a different alias in %s.", p.variable("COLUMN_PLACEMENT")))
		}
		seen[m.name] = true
		m.prefix = quoted(m.name) + ":"
		if i > 0 {
			m.prefix = "," + m.prefix
		}
	}
	p.members = list
}

// bindFormat prepares the parts of a JSON value that are the same for every row: valuePrefix and members. placed lists
// the columns that go into the value beside the payload.
func (p *plan) bindFormat(placed []member, errs *problems) {
	p.format = p.rules.cfg.PayloadFormat
	switch p.format {
	case FormatEnvelope:
		p.bindEnvelope(placed, errs)
	case FormatCloudEventsJSON:
		p.bindCloudEventsJSON(placed, errs)
	case FormatConnectJSON, FormatConnectJSONSchema:
		p.bindConnect(placed, errs)
	}
}

// bindEnvelope prepares a value such as
//
//	{"id":"7","aggregateType":"order","aggregateId":"42","type":"Paid","occurredAt":"…","payload":{…}}
func (p *plan) bindEnvelope(placed []member, errs *problems) {
	list := []member{
		{name: "id", column: p.id},
		{name: "aggregateType", column: p.aggregateType},
		{name: "aggregateId", column: p.aggregateColumn()},
		{name: "type", column: p.eventType},
		{name: "occurredAt", column: memberTime},
		{name: "payload", column: memberPayload},
	}
	list = slices.DeleteFunc(list, func(m member) bool { return m.column == noColumn })
	p.setMembers(append(list, placed...), errs)
}

// aggregateColumn returns the source of the envelope's aggregateId field. That is the aggregate ID's column, unless the
// ID is a JSON member. Then it is the constant memberKey, which stands for the record's key as text.
func (p *plan) aggregateColumn() int {
	if p.memberKey {
		return memberKey
	}
	return p.aggregateID
}

// bindCloudEventsJSON prepares the start of a structured CloudEvent, which appendCloudEventData continues:
//
//	{"specversion":"1.0","source":"/shop/public.outbox","id":"7","type":"Paid","time":"…"
func (p *plan) bindCloudEventsJSON(placed []member, errs *problems) {
	p.valuePrefix = `{"specversion":"1.0","source":` + quoted(p.sourceAttribute())
	list := []member{
		{name: "id", column: p.id},
		{name: "type", column: memberType},
		{name: "time", column: memberTime},
	}
	p.setMembers(append(list, placed...), errs)
	p.members[0].prefix = "," + p.members[0].prefix // it follows the source

	for _, m := range placed {
		switch m.name {
		case "specversion", "source", "subject", "datacontenttype", "partitionkey", "data", "dataschema":
			errs.add(fmt.Sprintf("%q is a reserved CloudEvents attribute", m.name),
				fault.Do("Give the column a different alias in %s.", p.variable("COLUMN_PLACEMENT")))
		}
	}
}

// bindConnect prepares the value that Debezium passes to JsonConverter: the payload alone, or a struct of the payload
// and the placed columns. For the payload "hi", without and with a placed column named type, that is:
//
//	"hi"
//	{"payload":"hi","type":"Paid"}
//
// With schemas, either is wrapped as {"schema":…,"payload":…}.
func (p *plan) bindConnect(placed []member, errs *problems) {
	schemas := p.format == FormatConnectJSONSchema
	payload := member{name: "payload", column: p.payload, typ: p.connectType(p.payload, schemas, errs)}
	for i := range placed {
		placed[i].typ = p.connectType(placed[i].column, schemas, errs)
	}

	if len(placed) == 0 { // the payload alone
		if schemas {
			optional := !p.table.Columns[p.payload].NotNull
			payload.schema = payload.typ.schema(optional, "")
			p.valuePrefix = `{"schema":` + payload.schema + `,"payload":`
		}
		p.members = []member{payload}
		return
	}

	p.setMembers(append([]member{payload}, placed...), errs)
	p.braces = true
	if schemas {
		p.bindStructSchema()
	}
}

// bindStructSchema begins the value with the schema of a Connect struct that has the plan's members as its fields.
func (p *plan) bindStructSchema() {
	fields := make([]string, len(p.members))
	for i, m := range p.members {
		optional := !p.table.Columns[m.column].NotNull
		fields[i] = m.typ.schema(optional, m.name)
		p.members[i].schema = fields[i]
	}

	// The struct's name, such as shop.public.outbox.order.Value, depends on the row. The prefix therefore ends inside
	// that string, and appendSchemaNameEnd completes it.
	nameStart := p.rules.topicPrefix() + "." + p.table.Schema + "." + p.table.Name + "."
	p.valuePrefix = `{"schema":{"type":"struct","fields":[` + strings.Join(fields, ",") +
		`],"optional":false,"name":` + strings.TrimSuffix(quoted(nameStart), `"`)
	p.namedSchema = true
}

// connectType returns the column's Connect type, and records a problem if the format cannot encode it.
// schemas says whether the format writes the type's schema.
func (p *plan) connectType(index int, schemas bool, errs *problems) connectType {
	if index < 0 { // not a column, but a constant or the position
		return stringType("")
	}
	column := &p.table.Columns[index]
	if p.derivedAt(index) != nil && column.Kind == source.JSON && !schemas { // as with the json and verbatim decoders
		return connectType{typ: "string", encoding: asJSON}
	}

	t, supported := connectTypeOf(column, p.rules.cfg.mysql())
	writableAsString := !schemas && t.typ != ""
	if !supported && !writableAsString {
		found := fmt.Sprintf("column %q of table %s is %s, which has no supported Kafka Connect schema", column.Name, p.name, column.Type)
		fix := fault.Do("Set %s, %s or %s to a format without schemas, or use another column.",
			p.variable("PAYLOAD_FORMAT"), p.variable("KEY_FORMAT"), p.variable("HEADER_FORMAT"))
		errs.add(found, fix)
	}
	return t
}
