package marking

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/internal/delivery/maintenance"
	"github.com/outboxd/outboxd/source"
)

// database is the session on which delivered rows are marked. It is opened on demand, and belongs to one goroutine.
type database struct {
	cfg     *Config
	session maintenance.Session
	tables  map[string]table // by name: the tables that have been prepared in this session
}

func newDatabase(cfg *Config) *database { return &database{cfg: cfg, tables: map[string]table{}} }

func (d *database) close() {
	d.session.Close()
	clear(d.tables)
}

// discardAfter closes the session after any error but a lock timeout, which leaves it usable. It returns err.
func (d *database) discardAfter(err error) error {
	if err != nil && !errors.Is(err, source.ErrLockTimeout) {
		d.close()
	}
	return err
}

func (d *database) tableNames(ctx context.Context) (names []string, _ error) {
	if err := d.session.Open(ctx, d.cfg.Open); err != nil {
		return nil, err
	}
	for _, t := range d.session.Tables() {
		names = append(names, t.Table().String())
	}
	return names, nil
}

// openTable opens the session if necessary. The result is valid until the session is closed.
func (d *database) openTable(ctx context.Context, name string) (table, error) {
	wasOpen := d.session.IsOpen()
	if err := d.session.Open(ctx, d.cfg.Open); err != nil {
		return table{}, err
	}
	if t, ok := d.tables[name]; ok {
		return t, nil
	}

	t, err := d.prepare(ctx, name)
	switch {
	case err == nil:
		d.tables[name] = t
	case errors.Is(err, errNoTable) && wasOpen: // the table may be newer than the session, so try once with a new one
		d.close()
		return d.openTable(ctx, name)
	case fault.As(err) != nil && d.cfg.isTenant(name):
		// The fault concerns only this tenant. Keep the session, because a new one would load all the tenants again.
		return t, err
	}
	return t, d.discardAfter(err)
}

// prepare finds a table in the open session and validates the assignment for it.
func (d *database) prepare(ctx context.Context, name string) (table, error) {
	for _, t := range d.session.Tables() {
		if t.Table().String() != name {
			continue
		}
		mapped, err := d.cfg.Mapped(t.Table())
		if err != nil {
			return table{}, err
		}
		marker, err := t.Marker(ctx, d.cfg.Assignment, mapped)
		if err != nil {
			return table{}, assignmentError{err}
		}
		return table{MaintainedTable: t, marker: marker, mapped: mapped, hasher: evidence.NewHasher(d.cfg.Mapped)}, nil
	}
	return table{}, fmt.Errorf("table %s %w", name, errNoTable)
}

// table is an outbox table with the marker that applies the assignment to its rows.
type table struct {
	source.MaintainedTable
	marker source.Marker
	mapped []string // the published columns
	hasher *evidence.Hasher
}

// mark marks those of the rows that still have the content that was delivered. A row with other content was either
// updated, and stays unmarked, or is a new one with an old id, and is queued when its own event has been delivered.
func (t table) mark(ctx context.Context, rows []row) (source.MarkResult, error) {
	marker, ok := t.marker.(capability.CheckedMarker)
	if !ok {
		return source.MarkResult{}, fmt.Errorf("the rows of %s cannot be examined", t.Table())
	}
	ids := make([][]byte, len(rows))
	delivered := make(map[string][]evidence.Content, len(rows))
	for i, r := range rows {
		ids[i] = r.id
		delivered[string(r.id)] = append(delivered[string(r.id)], r.content)
	}
	return marker.MarkIf(ctx, ids, func(id []byte, found *source.Row) bool {
		now := t.hasher.Content(found)
		return slices.ContainsFunc(delivered[string(id)], func(c evidence.Content) bool { return !c.Differs(now) })
	})
}

// contents returns the content of each candidate by its Key, unless the row has changed since it was listed.
func (t table) contents(ctx context.Context, candidates []source.Candidate) (map[string]evidence.Content, error) {
	reader, ok := t.MaintainedTable.(capability.RowReader)
	if !ok {
		return nil, fmt.Errorf("the rows of %s cannot be examined", t.Table())
	}
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	contents := make(map[string]evidence.Content, len(candidates))
	err := reader.ReadRows(ctx, candidates, t.mapped, func(i int, found *source.Row) error {
		contents[candidates[i].Key] = t.hasher.Content(found)
		return nil
	})
	return contents, err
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
