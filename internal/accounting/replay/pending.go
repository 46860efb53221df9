package replay

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sortkey"
)

// Beyond these numbers of rows, findAfterPending lists whole tables instead of naming rows by their ids.
const (
	maxPendingIDs   = 10_000
	maxContestedIDs = 250_000
)

// idsPerListing is how many selected rows one listing names. A server does not use its index for a much longer list.
const idsPerListing = 5000

// pendingIDs holds the ids of the rows in the log after the checkpoint. The proof has only their hashes.
type pendingIDs struct {
	byTable map[string][]string // as database.Listing.IDs takes them
	count   int                 // of all rows, also those beyond maxPendingIDs
}

// notePending adds rows of the log to ids. A row without an id is left out, because the proof then holds back all rows
// of its table.
func (p *plan) notePending(ids *pendingIDs, rows []source.Row) {
	var table *source.Table
	var idColumn int
	for i := range rows {
		row := &rows[i]
		if row.Table != table {
			table = row.Table
			idColumn = p.idColumn(table)
		}
		if idColumn < 0 || !p.router.router.Selects(row) {
			continue
		}
		ids.count++
		if ids.count <= maxPendingIDs {
			ids.byTable[table.String()] = append(ids.byTable[table.String()], listingID(row, idColumn))
		}
	}
}

// idColumn returns the index of the column that identifies a table's rows, or -1.
func (p *plan) idColumn(t *source.Table) int {
	id, _, err := p.columns(t)
	if err != nil {
		return -1
	}
	return t.Column(id)
}

func listingID(row *source.Row, column int) string {
	if row.Table.Columns[column].Kind == source.Bytes {
		return fmt.Sprintf("0x%x", row.Values[column].Data)
	}
	return string(row.Values[column].Data)
}

// findAfterPending fills g.afterPending. That takes further listings: a pending row need not be among those that the
// operator selected for the replay, and only the server can sort it among them. where is an SQL condition that holds
// for all rows of the aggregates of interest.
//
// Only the rows of keys that have both selected and pending rows are sorted, if they can be named by their ids.
func (p *plan) findAfterPending(ctx context.Context, g *guard, pending pendingIDs, where string) error {
	done, err := p.sortContestedRows(ctx, g, pending)
	if done || (err != nil && !fault.Is(err, fault.CodeConfig)) { // the ids of one table may not suit another
		return err
	}
	return p.addAfterPending(ctx, g, database.Listing{Where: where})
}

// sortContestedRows is findAfterPending for rows that can be named by their ids. It reports whether they could.
func (p *plan) sortContestedRows(ctx context.Context, g *guard, pending pendingIDs) (done bool, _ error) {
	wholeAggregates := p.Since.IsZero() && p.Until.IsZero() && len(p.IDs) == 0 && p.Where == ""
	if wholeAggregates || pending.count > maxPendingIDs {
		return false, nil
	}
	tables, err := p.tables(ctx)
	if err != nil {
		return false, err
	}
	var ids []string
	absent := map[[2]string]bool{} // by table and id
	for _, t := range tables {
		if p.idColumn(t) < 0 {
			return false, nil
		}
		for _, id := range pending.byTable[t.String()] {
			ids = append(ids, id)
			absent[[2]string{t.String(), id}] = true
		}
	}
	if len(ids) == 0 {
		return true, nil
	}

	pendingKeys := keySet{}
	err = p.listRouted(ctx, database.Listing{IDs: ids}, func(row *routedRow) {
		delete(absent, [2]string{row.table.name, listingID(&row.Row, row.table.idColumn)})
		if row.orderMatters() {
			pendingKeys.add(row)
		}
	})
	if err != nil || len(absent) > 0 { // such a row was deleted, or its id does not select it
		return false, err
	}
	if len(pendingKeys) == 0 {
		return true, nil
	}

	var contested []string
	selection := p.selection
	selection.Ordered = false
	err = p.listRouted(ctx, selection, func(row *routedRow) {
		if pendingKeys.contains(row) && len(contested) <= maxContestedIDs {
			contested = append(contested, listingID(&row.Row, row.table.idColumn))
		}
	})
	if err != nil || len(contested) > maxContestedIDs {
		return false, err
	}
	for some := range slices.Chunk(contested, idsPerListing) {
		if err := p.addAfterPending(ctx, g, database.Listing{IDs: slices.Concat(ids, some)}); err != nil {
			return false, err
		}
	}
	return true, nil
}

// addAfterPending sorts the rows of a listing, and adds those to g.afterPending that follow a pending row of their key.
func (p *plan) addAfterPending(ctx context.Context, g *guard, what database.Listing) error {
	what.Ordered = true
	pendingKeys := keySet{}
	return p.listRouted(ctx, what, func(row *routedRow) {
		// A row that shares its key with no other cannot overtake one. If the proof reports an obstacle, such as an
		// unfinished snapshot, all the table's rows are held back anyway.
		if !row.orderMatters() || g.proof.Obstacle(row.table.name) != "" {
			return
		}
		switch {
		case g.verdictFor(row).Status == evidence.Pending:
			pendingKeys.add(row)
		case pendingKeys.contains(row):
			g.afterPending.Add(row.table.name, row.id)
		}
	})
}

// listRouted is p.list for findAfterPending.
func (p *plan) listRouted(ctx context.Context, what database.Listing, visit func(*routedRow)) error {
	router, err := newRowRouter(p.cfg)
	if err != nil {
		return err
	}
	read := int64(0)
	return p.list(ctx, what, func(listed *database.Listed, _ *sortkey.Keys) error {
		read++
		if read%1000 == 0 {
			p.Progress("finding pending rows", read, 0)
		}
		row, err := router.route(listed)
		if err == nil {
			visit(&row)
		}
		return err
	})
}
