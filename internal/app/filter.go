package app

import (
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/transform"
)

// newFilter returns the engine's row filter, or nil if no table has one. It logs the first row of each table that it
// leaves out, so that a filter that matches nothing is noticed.
func newFilter(c *config.Config, router *transform.Router, log *zap.Logger) func(*source.Row) bool {
	if !c.Filters() {
		return nil
	}
	logged := map[[2]string]bool{}
	return func(row *source.Row) bool {
		if router.Selects(row) {
			return true
		}
		if table := [2]string{row.Table.Schema, row.Table.Name}; !logged[table] {
			logged[table] = true
			log.Info("a row does not match OUTBOXD_FILTER_REGEX and is not published; further such rows are not logged",
				zap.Stringer("table", row.Table), zap.String("transaction", row.Tx.ID), zap.Uint32("row", row.Index))
		}
		return false
	}
}
