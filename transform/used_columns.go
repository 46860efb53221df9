package transform

import (
	"slices"

	"github.com/outboxd/outboxd/source"
)

// UsedColumns returns the names of the columns that have a role or that table's messages depend on, in table order.
// The error is as for Describe.
func (r *Router) UsedColumns(table *source.Table) ([]string, error) {
	p, err := r.rulesOf(table).compile(table)
	if err != nil {
		return nil, err
	}
	var names []string
	for i, c := range table.Columns {
		if slices.Contains(p.used, i) || i == p.storedColumn(p.aggregateType) || i == p.storedColumn(p.eventType) {
			names = append(names, c.Name)
		}
	}
	return names, nil
}
