package app

import (
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/transform"
)

// suspiciousRows is the number of a table's rows after which a filter that has matched none is probably wrong.
const suspiciousRows = 20

// newFilter returns the engine's row filter, or nil if no table has one. It logs the first row of each table that it
// leaves out, and warns if it seems to match nothing.
func newFilter(c *config.Config, router *transform.Router, log *zap.Logger) func(*source.Row) bool {
	if !c.Filters() {
		return nil
	}
	type counts struct{ matched, leftOut int }
	type tableName struct{ schema, name string }
	tables := map[tableName]counts{}

	return func(row *source.Row) bool {
		table := tableName{row.Table.Schema, row.Table.Name}
		selected := router.Selects(row)
		rows := tables[table]
		if selected {
			rows.matched++
		} else {
			rows.leftOut++
		}
		tables[table] = rows

		switch {
		case !selected && rows.leftOut == 1:
			log.Info("a row does not match OUTBOXD_FILTER_REGEX and is not published; further such rows are not logged",
				zap.Stringer("table", row.Table), zap.String("transaction", row.Tx.ID), zap.Uint32("row", row.Index))
		case rows.matched == 0 && rows.leftOut == suspiciousRows:
			const fix = "If some of these rows are events, correct OUTBOXD_FILTER_BY or OUTBOXD_FILTER_REGEX; `outboxd config` shows a preset's values."
			log.Warn("no row of the table has matched the filter since the start, so none was published",
				zap.Stringer("table", row.Table), zap.Int("rows", rows.leftOut), zap.String("fix", fix))
		}
		return selected
	}
}
