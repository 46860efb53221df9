package source

import (
	"slices"
	"strings"
)

// OnUpdate says what happens at an UPDATE of an outbox row, which is never an event.
// The zero value decides by the table.
type OnUpdate string

// The values of OUTBOXD_ON_UPDATE.
const (
	UpdateIgnore OnUpdate = "ignore"
	UpdateWarn   OnUpdate = "warn" // a line in the log, at times
	UpdateStop   OnUpdate = "stop"
)

// pollingColumns are columns that a polling relay writes.
var pollingColumns = []string{"status", "state", "attempts", "retry_count", "retries", "processed", "processed_at", "published", "published_at", "sent", "sent_at", "delivered_at", "dispatched_at", "locked_at", "locked_by", "last_error"}

// For gives what holds for t: what was asked for, else ignore where somebody marks the rows, and warn elsewhere.
func (o OnUpdate) For(t *Table) OnUpdate {
	switch {
	case o != "":
		return o
	case slices.ContainsFunc(t.Columns, func(c Column) bool { return slices.Contains(pollingColumns, strings.ToLower(c.Name)) }):
		return UpdateIgnore
	}
	return UpdateWarn
}
