package transform

import (
	"fmt"
	"strings"
)

// bindKey selects the key's column and encoding.
func (p *plan) bindKey(bad *problems) {
	switch {
	case p.aggregateID >= 0:
		p.key, p.memberKey = p.aggregateID, p.isMember(p.aggregateID)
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
		p.keyTypes[i] = p.rules.connectType(p, column, f == FormatConnectJSONSchema, bad)
		optional := !p.table.Columns[column].NotNull && !p.isMember(column)
		if f == FormatConnectJSONSchema {
			p.keyPrefixes[i] = `{"schema":` + p.keyTypes[i].schema(optional, "") + `,"payload":`
		}
	}
}

func noAggregateIDWarning(p *plan) string {
	of := p.rules.aggregateID()
	choices := fmt.Sprintf("one of its columns (%s)", columnList(p.stored))
	if p.derivedAt(p.payload) != nil {
		choices += ", to a member of the payload ($.order_id)"
	} else if p.textPayload {
		choices += ", to a member of the payload (payload:$.order_id)"
	}
	return fmt.Sprintf("table %s has no %s column (%s): the event id is the key, so events of one aggregate may be consumed out of order; "+
		"set %s to %s, or to none if this is intended", p.name, of.label, strings.Join(of.conventional, ", "), of.variable, choices)
}

// keyColumn returns the column that the key came from.
func (p *plan) keyColumn(e *event) int {
	if e.byID {
		return p.id
	}
	return p.key
}
