package routing

import (
	"slices"

	"github.com/outboxd/outboxd/internal/config"
)

// RowsNamePartition reports whether the rows of any table name their partition.
func RowsNamePartition(c *config.Config) bool {
	return slices.ContainsFunc(EventSettings(c), func(e config.Event) bool {
		return slices.ContainsFunc(e.Placement, func(p config.Placement) bool { return p.Place == "partition" })
	})
}
