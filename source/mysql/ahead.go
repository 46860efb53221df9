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

// tableHistory is what the binlog shows of a table between one of its rows and a later position.
type tableHistory struct {
	at       logPlace  // the later position
	name     TableName // of the table there
	renames  int
	altered  bool     // a logged statement accounts for a new CREATE_TIME or other indexes
	modified []string // columns redefined with the same name and ordinal, in lower case
}

// apply extends the history by a statement. It reports false if the table's definition may not have survived it.
func (h *tableHistory) apply(c *ddl) bool {
	if slices.Contains(c.altered, h.name) {
		if c.reshapes {
			return false
		}
		h.altered, h.modified = true, slices.Concat(h.modified, c.modified)
	}
	switch to := c.destination(h.name); to {
	case TableName{}:
		return false
	case h.name:
		return !c.fills(to) || c.ifNotExists
	default:
		h.name, h.altered = to, true
		h.renames++
		return true
	}
}

// trace extends h to the end of the binlog, and fails at a statement that may have changed the columns. A definition
// that was read before the call cannot stem from a later statement, because the server logs DDL before others see it.
func (s *Source) trace(ctx context.Context, d *decoder, h tableHistory, heard func()) (tableHistory, error) {
	t, from := h.name, h.at
	q, err := s.connect(ctx)
	if err != nil {
		return h, err
	}
	defer func() { _ = q.Close() }()
	end, err := s.status(ctx, q)
	if err != nil {
		return h, err
	}
	x := d.lookAhead(&h, logPlace{end.file, end.pos})
	x.heard, x.slow = heard, func(at logPlace) {
		s.log.Info("the log does not name columns: reading it to its end, to be sure that nobody changed them", zap.Stringer("table", t),
			zap.Stringer("from", from), zap.Stringer("at", at), zap.Stringer("end", x.end), zap.String("fix", "set binlog_row_metadata=FULL"))
	}
	if err := s.skim(ctx, q, x); err != nil {
		return h, err
	}
	h.at = x.at
	return h, nil
}

// lookAhead reads statements, and ends at one that may have changed the table since a row was written.
func (d *decoder) lookAhead(h *tableHistory, end logPlace) *skimmer {
	row := h.at
	x := &skimmer{at: row, end: end}
	x.wants = func(kind byte) bool { return kind == eventQuery || kind == eventQueryCompressed }
	var packed inflater
	x.event = func(e event, _ logPlace) error {
		if !row.before(x.at) {
			return nil
		}
		s, err := statementOf(e, &packed)
		if err != nil {
			return err
		}
		text, err := d.spelled(s)
		if err != nil {
			return err
		}
		if c := parseDDL(text, string(s.schema), d.server); !h.apply(&c) {
			return schemaUnknown(h.name, fmt.Sprintf("the statement at %s dropped it or may have changed its columns", x.at))
		}
		return nil
	}
	return x
}
