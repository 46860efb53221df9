package transform

import (
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// rejectUnmapped rejects a row whose table does not suit the configuration. If the table still has the columns for it,
// the rejection names the event's id, topic and key. Without them, a parked event would not hold back its aggregate,
// and each would use up an entry.
func (r *Router) rejectUnmapped(row *source.Row, cause *fault.Error) error {
	p := r.rulesOf(row.Table).bindIdentity(row.Table)
	if p == nil || len(row.Values) != len(p.stored.Columns) {
		return rejection(row, nil, "", ReasonMissingColumn, cause.Found, cause.Fix)
	}
	r.plan = p
	r.table = nil // the next row selects its own plan
	identified := row
	if len(p.derived) > 0 {
		identified, _ = r.derive(row) // a field without a value is NULL
	}
	err := p.reject(identified, ReasonMissingColumn, cause.Found, cause.Fix)
	r.annotateRejection(identified, err)
	return err
}

// bindIdentity returns a plan that has only the id, the topic and the key, or nil if the table lacks one of them.
func (r *rules) bindIdentity(table *source.Table) *plan {
	for _, anyCase := range []bool{false, true} {
		var bad, tolerated problems
		p := r.newPlan(table, anyCase)
		p.payload = p.find(r.payload(), &tolerated)
		p.id = p.find(r.id(), &bad)
		p.rowID = p.findRowID(&bad)
		p.aggregateType = p.findOptional(r.aggregateType(), &tolerated)
		p.eventType = p.findOptional(r.eventType(), &tolerated)
		if r.cfg.Columns.AggregateID != None {
			p.aggregateID = p.find(r.aggregateID(), &bad)
		}
		if len(bad) > 0 {
			continue
		}
		p.bindKey(&bad)
		r.bindTopic(p, &bad)
		if len(bad) == 0 {
			p.collectUsedColumns()
			return p
		}
	}
	return nil
}
