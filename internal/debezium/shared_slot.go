package debezium

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/tenant"
)

// CheckSlotUnshared fails if the connector captures tables besides those that outboxd
// publishes, so that its slot must not be dropped. Overriding the table list is consent.
func (i *Import) CheckSlotUnshared(published []config.Table) error {
	others := i.capture.otherTables(i.capture.tableList(), published)
	if others == "" {
		return nil
	}
	names := make([]string, len(published))
	for n, t := range published {
		names[n] = t.String()
	}
	return fault.Config(fault.CodeConfig, "Nothing was changed. If other tables are still needed, move them to a connector with its own slot. Then run this command with "+
		setFlag(i.capture.tableListOption(), strings.Join(names, ","))+".", nil,
		"the cutover drops slot %q, but the connector also captures %s", i.Cutover.Slot, others)
}

// SharedSlotWarning describes what other tables lose when outboxd takes over or drops the
// connector's slot, according to its file. It returns "" if there are none.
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
	if strings.TrimSpace(list) == "" {
		return "any other table in the database"
	}
	var others []string
	for pattern := range strings.SplitSeq(list, ",") {
		pattern = strings.TrimSpace(pattern)
		names, ok := c.expandTablePattern(pattern)
		if !ok && pattern != "" {
			others = append(others, fmt.Sprintf("any other table that matches %q", pattern))
		}
		for _, name := range names {
			_, short, _ := strings.Cut(name, ".")
			isPublished := slices.ContainsFunc(published, func(t config.Table) bool {
				return strings.EqualFold(t.String(), name) ||
					(t.IsPattern() && t.Matches(tenant.Split(name))) ||
					(t.Schema == "" && strings.EqualFold(t.Name, short))
			})
			if !isPublished && !slices.Contains(c.filtered, name) && c.excludedBy(name) == "" && c.auxiliaryUse(name, route{}) == "" {
				others = append(others, name)
			}
		}
	}
	return strings.Join(others, ", ")
}
