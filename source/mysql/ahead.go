package mysql

import (
	"context"
	"fmt"
	"slices"

	"go.uber.org/zap"
)

// Where the log does not name a table's columns, what the table tells now is true of a row only if nothing
// changed it in between. A table's age shows many changes and not all: the table that takes another's place by
// a rename, as gh-ost and pt-osc end, may be older than the row. So the log itself is read from the row to its
// end, each time the columns are asked for: a statement that may have changed them is found there, or there was none.

// TableHistory is what the binlog shows of a table between one of its rows and a later position.
type TableHistory struct {
	At       Coordinates__b // the later position
	Name     TableName      // of the table there
	renames  int
	altered  bool     // a logged statement accounts for a new CREATE_TIME or other indexes
	modified []string // columns redefined with the same name and ordinal, in lower case
}

// apply extends the history by a statement. It reports false if the table's definition may not have survived it.
func (h *TableHistory) apply(c *DDL) bool {
	if slices.Contains(c.altered, h.Name) {
		if c.ChangesColumns {
			return false
		}
		h.altered, h.modified = true, slices.Concat(h.modified, c.modified)
	}
	switch to := c.destination(h.Name); to {
	case TableName{}:
		return false
	case h.Name:
		return !c.Occupies(to) || c.ifNotExists
	default:
		h.Name, h.altered = to, true
		h.renames++
		return true
	}
}

// trace extends h to the end of the binlog, and fails at a statement that may have changed the columns. A definition
// that was read before the call cannot stem from a later statement, because the server logs DDL before others see it.
func (s *Source) trace(ctx context.Context, d *Decoder, h TableHistory, onRead func()) (TableHistory, error) {
	t, from := h.Name, h.At
	q, err := s.Connect(ctx)
	if err != nil {
		return h, err
	}
	defer func() { _ = q.Close() }()
	end, err := s.BinlogStatus(ctx, q)
	if err != nil {
		return h, err
	}
	x := d.HistoryScanner(&h, Coordinates__b{end.file, end.Offset})
	x.OnRead, x.OnSlow = onRead, func(at Coordinates__b) {
		s.log.Info("the log does not name columns: reading it to its end, to be sure that nobody changed them", zap.Stringer("table", t),
			zap.Stringer("from", from), zap.Stringer("at", at), zap.Stringer("end", x.End), zap.String("fix", "set binlog_row_metadata=FULL"))
	}
	if err := s.Scan(ctx, q, x); err != nil {
		return h, err
	}
	h.At = x.At
	return h, nil
}

// HistoryScanner reads statements, and ends at one that may have changed the table since a row was written.
func (d *Decoder) HistoryScanner(h *TableHistory, end Coordinates__b) *Scanner {
	row := h.At
	x := &Scanner{At: row, End: end}
	x.Wants = func(kind byte) bool { return kind == EventQuery || kind == EventQueryCompressed }
	var packed Inflater
	x.OnEvent = func(e Event, _ Coordinates__b) error {
		if !row.Before(x.At) {
			return nil
		}
		s, err := ParseStatement(e, &packed)
		if err != nil {
			return err
		}
		text, err := d.spelled(s)
		if err != nil {
			return err
		}
		if c := ParseDDL(text, string(s.schema), d.server); !h.apply(&c) {
			return SchemaUnknownError(h.Name, fmt.Sprintf("the statement at %s dropped it or may have changed its columns", x.At))
		}
		return nil
	}
	return x
}
