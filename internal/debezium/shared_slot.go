package debezium

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/tenant"
)

// A Debezium connector may capture other tables besides the outbox, all through one replication slot. When outboxd
// takes over or drops that slot, the changes of those tables are no longer published. This file finds such tables.
// "The connector" is Debezium's, and the parameter published has outboxd's tables.

// CheckSlotUnshared fails if the connector captures other tables, because its slot must then not be dropped. An
// operator can consent by overriding the connector's table list with the --set flag of import-debezium.
func (i *Import) CheckSlotUnshared(published []config.Table) error {
	others := i.capture.otherTables(i.capture.tableList(), published)
	if others == "" {
		return nil
	}
	names := make([]string, len(published))
	for n, t := range published {
		names[n] = t.String()
	}
	fix := "Nothing was changed. If other tables are still needed, move them to a connector with its own slot. " +
		"Then run this command with " + setFlag(i.capture.tableListOption(), strings.Join(names, ",")) + "."
	return fault.Config(fault.CodeConfig, fix, nil,
		"the cutover drops slot %q, but the connector also captures %s", i.Cutover.Slot, others)
}

// SharedSlotWarning returns a warning that names the other tables, or "" if there are none. It goes by the table list
// in the connector's file, so --set does not silence it.
func (i *Import) SharedSlotWarning(published []config.Table) string {
	others := i.capture.otherTables(i.capture.fileTableList, published)
	if others == "" || i.Kind != "postgres" {
		return ""
	}
	return "The connector also captures " + others + ". Those changes are no longer published, unless another connector with its own slot already reads them."
}

// tableList returns the value of the table list, with any placeholders that are not resolved.
func (c *configuration) tableList() string {
	list, _ := c.lookup(c.tableListOption())
	return list
}

// otherTables describes the tables of list whose changes the connector publishes and outboxd does not, or returns "".
func (c *capture) otherTables(list string, published []config.Table) string {
	if strings.TrimSpace(list) == "" { // without a list, Debezium captures every table
		return "any other table in the database"
	}
	var others []string
	for pattern := range strings.SplitSeq(list, ",") {
		pattern = strings.TrimSpace(pattern)
		names, expanded := c.expandTablePattern(pattern)
		if !expanded && pattern != "" {
			others = append(others, fmt.Sprintf("any other table that matches %q", pattern))
		}
		for _, name := range names {
			if !isPublished(name, published) && c.connectorPublishes(name) {
				others = append(others, name)
			}
		}
	}
	return strings.Join(others, ", ")
}

// isPublished reports whether name, a schema.table, is one of outboxd's tables.
func isPublished(name string, published []config.Table) bool {
	_, short, _ := strings.Cut(name, ".")
	return slices.ContainsFunc(published, func(t config.Table) bool {
		switch {
		case strings.EqualFold(t.String(), name):
			return true
		case t.IsPattern() && t.Matches(tenant.Split(name)):
			return true
		}
		return t.Schema == "" && strings.EqualFold(t.Name, short)
	})
}

// connectorPublishes reports whether the connector publishes the changes of a table in its table list. It does not
// if a filter drops them, or if the table only serves its signals or heartbeats.
func (c *capture) connectorPublishes(name string) bool {
	if slices.Contains(c.filtered, name) || c.excludedBy(name) != "" {
		return false
	}
	var noRouter route // as for a table that no outbox event router handles
	onlySignalsOrHeartbeats := c.auxiliaryUse(name, noRouter) != ""
	return !onlySignalsOrHeartbeats
}
