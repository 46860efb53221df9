package proof

import (
	"context"
	"strconv"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/delivery/ledger"
	"github.com/outboxd/outboxd/internal/delivery/tally"
	"github.com/outboxd/outboxd/source"
)

// TableLog is the part of a source that Tables uses.
type TableLog interface {
	source.Lister
	source.LogScanner
}

// Tables reads the outbox tables for the engine. It needs a source of its own.
type Tables struct {
	DB           TableLog
	Columns      func(*source.Table) (id, created string, err error) // as in source.Listing
	TallyColumns tally.ColumnsFunc
	Selects      func(*source.Row) bool // reports whether a row is an event
}

// Witness returns the row with that id, or the zero value if there is none.
func (f Tables) Witness(ctx context.Context, table string, id int64) (w tally.Witness, err error) {
	err = f.DB.List(ctx, source.Listing{IDs: []string{strconv.FormatInt(id, 10)}, Columns: f.Columns}, func(rows []source.Listed) error {
		if rows[0].Table.String() == table {
			w = tally.WitnessOf(&rows[0].Row, f.TallyColumns)
		}
		return nil
	})
	return w, err
}

// leftOutGroup collects the rows that a start has left out. It differs from every result of tally.Census.Group.
const leftOutGroup = -100

// Unread returns, for each table that at covers, the rows before its position that its tally does not account for.
// They reached the table without passing through the log. The sets may include other rows.
func (f Tables) Unread(ctx context.Context, at checkpoint.Checkpoint) (map[string]source.RowSet, error) {
	l, err := ledger.Parse(at.Ledger)
	if err != nil {
		return nil, err
	}
	p := &Proof{Checkpoint: at, ledger: l, tally: tally.Of(at), columns: f.Columns}
	audit, groups := NewAudit(p, f.TallyColumns), map[string]map[int]*source.RowSet{}
	scanned := false
	err = f.DB.List(ctx, source.Listing{Columns: f.Columns}, func(rows []source.Listed) error {
		if !scanned { // the view is fixed now
			mark, err := f.DB.Mark(ctx)
			if err != nil {
				return err
			}
			if err := p.scanPending(ctx, f.DB, mark); err != nil {
				return err
			}
			scanned = true
		}
		return f.group(audit, rows, groups)
	})
	if err != nil {
		return nil, err
	}
	tables, err := f.DB.Covered(ctx, at.Position)
	unread := map[string]source.RowSet{}
	for _, name := range tables {
		var all source.RowSet
		for group, rows := range groups[name] {
			accounted := !audit.Summary(name).LeftOutReplaced
			if group != leftOutGroup {
				accounted = audit.Accounted(name, group)
			}
			if !accounted {
				all = all.Union(*rows)
			}
		}
		if p.pending.doubt(name) == "" {
			unread[name] = all
		}
	}
	return unread, err
}

// group adds rows of one table to the audit and, unless they follow the position, to their groups.
func (f Tables) group(audit *Audit, rows []source.Listed, groups map[string]map[int]*source.RowSet) error {
	table := rows[0].Table
	idColumn, _, err := f.Columns(table)
	if err != nil {
		return err
	}
	name, column := table.String(), table.Column(idColumn)
	if groups[name] == nil {
		groups[name] = map[int]*source.RowSet{}
	}
	if column < 0 {
		audit.base.pending.addAll(name, "no column identifies its rows")
		return nil
	}
	for i := range rows {
		if !f.Selects(&rows[i].Row) {
			continue
		}
		row := Row{Table: name, ID: rows[i].Values[column].Data, Created: rows[i].Made}
		audit.AddRow(&row, &rows[i].Row)
		if audit.base.InLog(name, row.ID) {
			continue
		}
		group := audit.Group(name, row.ID, row.Mark)
		if m := audit.base.ledger.Lookup(name, row.ID, row.Created); m.AtStart || (m.Accepted && m.Listed) {
			group = leftOutGroup
		}
		if groups[name][group] == nil {
			groups[name][group] = &source.RowSet{}
		}
		groups[name][group].Add(row.ID, row.Created)
	}
	return nil
}
