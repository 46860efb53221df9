package tally

import (
	"maps"
	"strconv"

	"github.com/outboxd/outboxd/source"
)

// LeftOut describes the rows that a table already had when the connector started on it, and that were not published, as
// with OUTBOXD_START=now. Package ledger records which rows those are. LeftOut adds what is needed to notice that other
// rows have taken their ids: their number, and a witness.
//
// If the start left out the rows 1 to 100, Rows is 100 and row 100 becomes the witness.
type LeftOut struct {
	Rows    int64   // not positive if unknown
	Witness Witness // one of them, if their ids are integers
}

// Add counts more rows. It clears the witness, which must be chosen again.
func (l *LeftOut) Add(rows source.RowSet) {
	// A Partial set does not list all its ids. It has a Count only if the source has counted its rows.
	uncounted := rows.Partial && rows.Count == 0
	switch {
	case l.Rows < 0, uncounted: // once a part is unknown, so is the total
		l.Rows = -1
	case rows.Partial:
		l.Rows += rows.Count
	default:
		l.Rows += rows.IDs.Len()
	}
	l.Witness = Witness{}
}

// CountText returns the number of rows for a message.
func (l LeftOut) CountText() string {
	if l.Rows <= 0 {
		return "too many to count"
	}
	return strconv.FormatInt(l.Rows, 10)
}

// SetLeftOut returns a copy of all in which a table has the given rows.
func SetLeftOut(all map[string]LeftOut, table string, rows LeftOut) map[string]LeftOut {
	changed := map[string]LeftOut{}
	maps.Copy(changed, all)
	changed[table] = rows
	return changed
}
