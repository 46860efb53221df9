package postgres

import (
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// condition returns the WHERE clause for the listing, or "". committed is the result of commitTimeSQL.
func (l *tableList) condition(committed string) string {
	listing, id := l.listing, l.outbox.ID
	var conditions []string
	addBound := func(operator string, instant, value time.Time) {
		condition := l.outbox.CreatedSQL() + operator + table.TimeLiteral(value)
		if committed != untracked {
			condition = "coalesce(" + committed + operator + table.TimeLiteral(instant) + ", " + condition + ")"
		}
		conditions = append(conditions, condition)
	}
	if !listing.Since.IsZero() {
		addBound(" >= ", listing.Since, l.clock.Lower(listing.Since))
	}
	if !listing.Until.IsZero() {
		addBound(" < ", listing.Until, l.clock.Upper(listing.Until))
	}
	if listing.FromID != "" {
		conditions = append(conditions, l.outbox.IDSQL()+" >= "+table.IDBound(id, listing.FromID))
	}
	if listing.ToID != "" {
		conditions = append(conditions, l.outbox.IDSQL()+" <= "+table.IDBound(id, listing.ToID))
	}
	if len(listing.IDs) > 0 && l.outbox.HasID() {
		conditions = append(conditions, table.IDIn(id, listing.IDs))
	}
	if listing.Where != "" {
		conditions = append(conditions, "("+listing.Where+"\n)") // it may end in a line comment
	}
	return snapshot.WhereClause(strings.Join(conditions, " AND "))
}

// requireValidIDs rejects an id that none of the tables can hold.
func requireValidIDs(ids []string, lists []*tableList) error {
	for _, id := range ids {
		if len(lists) > 0 && !slices.ContainsFunc(lists, func(l *tableList) bool { return table.CanHold(l.outbox.ID, id) }) {
			return fault.Config(fault.CodeConfig, "write the id as that column has it; select by any other value with --where", nil,
				"%q is not a valid id: column %q of table %s has type %s", id, lists[0].outbox.ID.Name, lists[0].name, lists[0].outbox.ID.Type)
		}
	}
	return nil
}
