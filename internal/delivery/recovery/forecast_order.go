package recovery

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source"
)

const orderFix = "Set OUTBOXD_SNAPSHOT_ORDER_BY to a column that reflects the commit order. If there is none, add an auto-increment column."

const timeOrderFix = "Set OUTBOXD_SNAPSHOT_ORDER_BY to a column whose value is taken at the insert: an auto-increment column, or on Postgres a time with DEFAULT clock_timestamp()."

// sortsByTime reports whether a table has no integer id, so that its creation time stands for the commit order, although
// the operator has not said that it does.
func sortsByTime(c *config.Config, t *source.Table) bool {
	columns := components.TallyColumns(c)(t)
	integerID := slices.ContainsFunc(t.Columns, func(column source.Column) bool {
		return column.Kind == source.Number && (column.Name == columns.ID || strings.EqualFold(column.Name, "id"))
	})
	return !integerID && columns.Created != "" && c.Snapshot.OrderBy == ""
}

// checkOrder examines whether missing events could be put in order.
func (f *forecaster) checkOrder(ctx context.Context) error {
	sample := f.Order
	for _, name := range slices.Sorted(maps.Keys(f.tables)) {
		t := f.tables[name]
		columns := components.TallyColumns(f.cfg)(t)
		sample = sample && columns.ID != "" // otherwise the server would sort the whole table
		hasNumber := slices.ContainsFunc(t.Columns, func(c source.Column) bool { return c.Kind == source.Number })
		if !hasNumber && columns.Created == "" && f.cfg.Snapshot.OrderBy == "" {
			f.add(false, orderFix, "%s has neither an integer key nor a creation time, which stops a recovery if two events of one aggregate are missing", name)
			sample = false
		}
		if sortsByTime(f.cfg, t) && !f.cfg.Source.MySQL() { // MySQL's NOW() is the start of the statement
			f.add(false, timeOrderFix, "missed events of %s are sorted by %q. If that is now(), the start of the transaction, concurrent events of one aggregate can be reordered", name, columns.Created)
			sample = false
		}
	}
	if !sample {
		return nil
	}
	return f.checkSampleOrder(ctx)
}

// checkSampleOrder looks among the samples for two events of an aggregate whose order is unknown.
func (f *forecaster) checkSampleOrder(ctx context.Context) error {
	db, err := openDatabase(f.cfg)
	if err != nil {
		return err
	}
	router, err := components.NewRouter(f.cfg)
	if err != nil {
		return err
	}
	from := &Source{Columns: components.IDColumns(f.cfg), Route: router.Route}
	ids, ties := idReader{source: from}, tieChecker{source: from}
	listing := source.Listing{Ordered: true, Columns: from.Columns}
	for _, row := range slices.Concat(slices.Collect(maps.Values(f.samples))...) {
		_, id, err := ids.read(&row.Row)
		if err != nil {
			return err
		}
		listing.IDs = append(listing.IDs, cmdline.EventID(string(id)))
	}
	if len(listing.IDs) == 0 {
		return nil
	}
	err = db.List(ctx, listing, func(rows []source.Listed) error {
		for i := range rows {
			if err := ties.check(&rows[i]); err != nil {
				return err
			}
		}
		return nil
	})
	if fault.Is(err, fault.CodeSnapshotOrder) {
		f.add(false, orderFix, "the table does not show the order of some events of one aggregate, which stops a recovery if such events are missing")
		return nil
	}
	return err
}
