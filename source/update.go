package source

import (
	"slices"
	"strings"
)

// OnUpdate selects what happens when an outbox row is updated. An update is never published.
// The zero value chooses per table; see For.
type OnUpdate string

// The values of OUTBOXD_ON_UPDATE.
const (
	UpdateIgnore OnUpdate = "ignore"
	UpdateWarn   OnUpdate = "warn" // log a rate-limited warning
	UpdateStop   OnUpdate = "stop"
)

// pollingColumns are columns that a polling relay typically updates.
var pollingColumns = []string{"status", "state", "attempts", "retry_count", "retries", "processed", "processed_at", "published", "published_at", "sent", "sent_at", "delivered_at", "dispatched_at", "locked_at", "locked_by", "last_error"}

// For returns the policy for t. The default is to ignore updates if t has a polling relay's columns, and otherwise to warn.
func (o OnUpdate) For(t *Table) OnUpdate {
	switch {
	case o != "":
		return o
	case slices.ContainsFunc(t.Columns, func(c Column) bool { return slices.Contains(pollingColumns, strings.ToLower(c.Name)) }):
		return UpdateIgnore
	}
	return UpdateWarn
}
