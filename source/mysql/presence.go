package mysql

import (
	"time"

	"github.com/outboxd/outboxd/fault"
)

// presenceInterval is how often a table without new rows is checked for existence while the binlog advances.
const presenceInterval = 10 * time.Second

// presence detects a table that was renamed or dropped without a trace in the binlog (sql_log_bin=0).
// A logged rename or drop resets it.
type presence struct {
	mapped    bool           // the binlog had rows of the table since the last check
	validated *Position      // the table existed at or after this position; nil if it was never seen
	missingAt Coordinates__b // the end of the binlog when the table was found missing
	renamedBy Coordinates__b // the same, if a rename before it explains that; the binlog is scanned only once
}

// checkPresence returns an error once a table is missing and the binlog up to that moment does not explain it.
// A failed query is retried at the next interval.
func (d *Decoder) checkPresence(now time.Time) error {
	if d.catalog == nil || now.Sub(d.checkedAt) < presenceInterval {
		return nil
	}
	previous, at, read := d.checked, d.current(), Coordinates__b{d.at.File, d.at.Offset}
	d.checkedAt, d.checked = now, &at
	for i := range d.outboxes {
		o := &d.outboxes[i]
		switch p := &o.presence; {
		case p.mapped:
			p.mapped, p.validated = false, previous
		case p.renamedBy.File != "" && read.Before(p.renamedBy):
		case p.missingAt.File == "" && (p.validated == nil || *p.validated != at):
			d.queryPresence(o, &at)
		}
		if p := o.presence; p.missingAt.File != "" && !read.Before(p.missingAt) {
			return fault.Position(fault.CodeTableMissing, "If it was renamed, "+FixUseNewName(d.connector)+". If it was dropped, create it. Then read the gap again with "+
				SetCommand(string(p.validated.ForAnyTables().Encode())), nil,
				"table %s is gone and the binlog does not show why (sql_log_bin=0?): rows inserted under another name since %s are not published", o.TableName, p.validated.id())
		}
	}
	return nil
}

func (d *Decoder) queryPresence(o *outbox, at *Position) {
	switch exists, err := d.catalog.exists(o.TableName); {
	case err != nil:
	case exists:
		o.presence.validated = at
	case o.presence.validated != nil && d.last.kind != 0: // before the first transaction, the offset may be another server's
		if h, err := d.trace(TableHistory{Name: o.TableName, At: Coordinates__b{at.File, at.Offset}}); err == nil && h.renames == 0 {
			o.presence.missingAt = h.At
		} else if err == nil {
			o.presence.renamedBy = h.At
		}
	}
}
