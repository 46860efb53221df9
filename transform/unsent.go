package transform

import (
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// An UnsentDefault is a column that the records would depend on by default, if only the server sent it.
type UnsentDefault struct {
	source.UnsentColumn
	Role     string // such as "aggregate type"
	Variable string // the one that configures the role
	Instead  string // the column that has the role now, or None
}

// UnsentDefaults returns the UnsentDefault of each role that has one. An unusable table has none.
func (r *Router) UnsentDefaults(table *source.Table) (found []UnsentDefault) {
	if len(table.Unsent) == 0 {
		return nil
	}
	rules := r.rulesOf(table)
	p, err := rules.compile(table)
	if err != nil {
		return nil
	}
	equal := strings.EqualFold
	if p.anyCase {
		equal = similarNames
	}

	add := func(role columnRole, current int) {
		i := slices.IndexFunc(table.Unsent, func(c source.UnsentColumn) bool {
			return slices.ContainsFunc(role.conventional, func(name string) bool { return equal(name, c.Name) })
		})
		if role.configured != "" || i < 0 || !rules.wouldUse(table, table.Unsent[i].Column, p.anyCase) {
			return
		}
		instead := None
		if current >= 0 {
			instead = p.columnName(current)
		}
		found = append(found, UnsentDefault{UnsentColumn: table.Unsent[i], Role: role.label, Variable: role.variable, Instead: instead})
	}
	add(rules.idRole(), p.id)
	add(rules.aggregateTypeRole(), p.aggregateType)
	add(rules.aggregateIDRole(), p.aggregateID)
	add(rules.eventTypeRole(), p.eventType)
	add(rules.payloadRole(), p.payload)
	return found
}

// wouldUse reports whether a further column would change the table's records, or be a rival of another column.
func (r *rules) wouldUse(table *source.Table, column source.Column, anyCase bool) bool {
	extended := *table
	extended.Columns = append(slices.Clip(table.Columns), column)
	p, err := r.bind(&extended, nil, anyCase)
	return err != nil || slices.Contains(p.used, len(table.Columns))
}
