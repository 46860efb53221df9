package source

import (
	"slices"
	"strings"
)

// OnUpdate selects what happens when an outbox row is updated after its commit. Such an update is never published.
// The zero value chooses per table; see For.
type OnUpdate string

// The values of OUTBOXD_ON_UPDATE.
const (
	UpdateIgnore OnUpdate = "ignore"
	UpdateWarn   OnUpdate = "warn" // log a rate-limited warning
	UpdateStop   OnUpdate = "stop"
)

// pollingColumns are the columns that a polling relay typically updates, in lower case and without underscores.
var pollingColumns = []string{
	"status", "state", "statusname", "attempts", "retrycount", "retries", "lasterror", "lockedat", "lockedby",
	"processed", "processedat", "processedatutc", "processedon", "processedonutc", "processeddate", "isprocessed",
	"published", "publishedat", "publishedon", "ispublished", "sent", "sentat", "deliveredat", "dispatchedat",
	"completiondate", "acked", "outboxid",
}

func isPollingColumn(c Column) bool {
	return slices.Contains(pollingColumns, strings.ReplaceAll(strings.ToLower(c.Name), "_", ""))
}

// For returns the policy for t. The default is to ignore updates if t has a polling relay's columns, and otherwise to
// warn.
func (o OnUpdate) For(t *Table) OnUpdate {
	switch {
	case o != "":
		return o
	case slices.ContainsFunc(t.Columns, isPollingColumn):
		return UpdateIgnore
	}
	return UpdateWarn
}
