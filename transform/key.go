package transform

import (
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// bindKey selects the key's column and encoding.
func (p *plan) bindKey(bad *problems) {
	switch {
	case p.keyPath != nil:
		p.key = p.payload
	case p.aggregateID >= 0:
		p.key = p.aggregateID
	default:
		p.key = p.id
		if p.rules.cfg.Columns.AggregateID == "" {
			p.warning = noAggregateIDWarning(p)
		}
	}
	f := p.rules.cfg.KeyFormat
	if f.isRaw() {
		return
	}
	for i, column := range []int{p.key, p.id} {
		optional := false
		if i == 0 && p.keyPath != nil {
			p.keyTypes[i] = connectType{typ: "string", encoding: asText, escapePairs: true}
		} else {
			p.keyTypes[i] = p.rules.connectType(p, column, f == FormatConnectJSONSchema, bad)
			optional = !p.table.Columns[column].NotNull
		}
		if f == FormatConnectJSONSchema {
			p.keyPrefixes[i] = `{"schema":` + p.keyTypes[i].schema(optional, "") + `,"payload":`
		}
	}
}

func noAggregateIDWarning(p *plan) string {
	of := p.rules.aggregateID()
	choices := fmt.Sprintf("one of its columns (%s)", columnList(p.table))
	if holdsJSON(p) {
		choices += ", to a member of the payload (payload:$.order_id)"
	}
	return fmt.Sprintf("table %s has no %s column (%s): the event id is the key, so events of one aggregate may be consumed out of order; "+
		"set %s to %s, or to none if this is intended", p.name, of.label, strings.Join(of.conventional, ", "), of.variable, choices)
}

func (r *rules) checkKeyPathColumn(p *plan, bad *problems) {
	if p.payload < 0 || holdsJSON(p) {
		return
	}
	c := &p.table.Columns[p.payload]
	bad.add(fmt.Sprintf("cannot read the key %s from column %q of table %s: its type is %s, not JSON or text", p.keyPath.text, c.Name, p.name, c.Type),
		fmt.Sprintf("Set %s to a column, or to none.", r.variable("COLUMN_AGGREGATE_ID")))
}

func holdsJSON(p *plan) bool {
	kind := p.table.Columns[p.payload].Kind
	return kind == source.JSON || kind == source.Text
}

// keyOf returns the key, or nil and a description of what was found instead.
func (p *plan) keyOf(row *source.Row) (key []byte, reason string) {
	key = bytesOf(&row.Values[p.key])
	if p.keyPath == nil || key == nil {
		return key, "NULL"
	}
	return p.keyPath.find(key)
}

// keyColumn returns the column that the key came from.
func (p *plan) keyColumn(e *event) int {
	if e.byID {
		return p.id
	}
	return p.key
}
