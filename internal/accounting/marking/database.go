package marking

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/maintenance"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// markedTables prepares the tables of the session for marking. It belongs to one goroutine.
type markedTables struct {
	cfg    *Config
	tables map[string]table // by name: the tables that have been prepared
}

func newMarkedTables(cfg *Config) *markedTables {
	return &markedTables{cfg: cfg, tables: map[string]table{}}
}

// openTable validates the assignment for a table, unless it has done so for the same definition. If the table was
// found, the result has a SharedTable even after an error.
func (d *markedTables) openTable(ctx context.Context, name string) (t table, _ error) {
	all, err := d.cfg.Session.Tables(ctx)
	if err != nil {
		return t, err
	}
	i := slices.IndexFunc(all, func(t *maintenance.SharedTable) bool { return t.Name == name })
	if i < 0 {
		return t, fmt.Errorf("table %s %w", name, errNoTable)
	}
	if prepared, ok := d.tables[name]; ok {
		if prepared.SharedTable == all[i] {
			return prepared, nil
		}
		clear(d.tables) // the others are as old
	}

	t = table{SharedTable: all[i], hasher: evidence.NewHasher(d.cfg.Mapped)}
	t.mapped, err = d.cfg.Mapped(t.Table())
	if err != nil {
		return t, err
	}
	t.marker, err = t.Marker(ctx, d.cfg.Assignment, t.mapped)
	if err != nil {
		return t, assignmentError{err}
	}
	d.tables[name] = t
	return t, nil
}

// table is an outbox table with the marker that applies the assignment to its rows.
type table struct {
	*maintenance.SharedTable
	marker database.Marker
	mapped []string // the published columns
	hasher *evidence.Hasher
}

// marks is the result of table.mark.
type marks struct {
	database.MarkResult
	// converted means that a row with other content was delivered with other column types than the table has, so its
	// definition may be out of date.
	converted bool
	// foundMarked means that a fresh row was marked already.
	foundMarked bool
}

// mark marks those of the rows that still have the content that was delivered. A row with other content was either
// updated, and stays unmarked, or is a new one with an old id, and is queued when its own event has been delivered.
func (t table) mark(ctx context.Context, rows []row) (result marks, err error) {
	delivered := make(map[string][]evidence.Content, len(rows))
	for _, r := range rows {
		delivered[string(r.id)] = append(delivered[string(r.id)], r.content)
	}
	unmarkedOrMissing := make(map[string]bool, len(rows))
	accept := func(id []byte, found *source.Row) bool {
		unmarkedOrMissing[string(id)] = true
		now := t.hasher.Content(found)
		if slices.ContainsFunc(delivered[string(id)], func(c evidence.Content) bool { return !c.Differs(now) }) {
			return true
		}
		result.converted = result.converted || slices.ContainsFunc(delivered[string(id)], now.Converted)
		return false
	}
	err = t.Do(ctx, func(ctx context.Context) (err error) {
		result.MarkResult, err = t.apply(ctx, rows, accept)
		return err
	})
	for _, id := range slices.Concat(result.Locked, result.Missing) {
		unmarkedOrMissing[string(id)] = true
	}
	result.foundMarked = slices.ContainsFunc(rows, func(r row) bool { return r.fresh && !unmarkedOrMissing[string(r.id)] })
	return result, err
}

func (t table) apply(ctx context.Context, rows []row, accept func([]byte, *source.Row) bool) (database.MarkResult, error) {
	if areSwept(rows) {
		listed := make([]database.Candidate, len(rows))
		for i, r := range rows {
			listed[i] = database.Candidate{ID: r.id, Key: r.key}
		}
		return t.marker.MarkListed(ctx, listed, accept)
	}
	ids := make([][]byte, len(rows))
	for i, r := range rows {
		ids[i] = r.id
	}
	return t.marker.Mark(ctx, ids, accept)
}

// contentReader notes the content that each row has when it is first read. A comparison with Kafka reads through it, so
// that the rows need not be read twice, and so that a row which changes after the comparison has seen it is not marked.
type contentReader struct {
	table
	// contents has each row that was asked for, by its Key. It is nil if the row had changed since it was listed.
	contents map[string]*evidence.Content
}

// ReadRows implements database.MaintainedTable.
func (r contentReader) ReadRows(ctx context.Context, rows []database.Candidate, columns []string, visit func(int, *source.Row) error) error {
	columns = slices.Concat(r.mapped, slices.DeleteFunc(slices.Clone(columns), func(c string) bool { return slices.Contains(r.mapped, c) }))
	found := make([]*evidence.Content, len(rows))
	err := r.table.ReadRows(ctx, rows, columns, func(i int, row *source.Row) error {
		found[i] = new(r.hasher.Content(row))
		return visit(i, row)
	})
	for i := range rows {
		if _, wasRead := r.contents[rows[i].Key]; !wasRead && err == nil {
			r.contents[rows[i].Key] = found[i]
		}
	}
	return err
}

// readOthers reads those of the rows that no comparison has asked for.
func (r contentReader) readOthers(ctx context.Context, rows []database.Candidate) error {
	var others []database.Candidate
	for i := range rows {
		if _, wasRead := r.contents[rows[i].Key]; !wasRead {
			others = append(others, rows[i])
		}
	}
	for batch := range slices.Chunk(others, pageSize) { // the updater gets its turns in between
		reading, cancel := context.WithTimeout(ctx, attemptTimeout)
		err := r.ReadRows(reading, batch, nil, func(int, *source.Row) error { return nil })
		cancel()
		if err != nil {
			return err
		}
	}
	return nil
}

var errNoTable = errors.New("was not found")

// assignmentError wraps an error of MaintainedTable.Marker, which validates the assignment for a table.
type assignmentError struct{ error }

func (e assignmentError) Unwrap() error { return e.error }

// isInvalidAssignment reports whether err is about the assignment itself, rather than a privilege or the server.
func isInvalidAssignment(err error) bool {
	if _, ok := errors.AsType[assignmentError](err); !ok {
		return false
	}
	f := fault.As(err)
	return f != nil && f.Exit == fault.ExitConfig && f.Code != fault.CodeGrantMissing
}
