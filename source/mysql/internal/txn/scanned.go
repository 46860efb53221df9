package txn

import (
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// maxScannedStatements bounds the memory of a scannedRange.
const maxScannedStatements = 20_000

// scannedRange holds the DDL in a range of the binlog that was scanned for one table's history. Without it, each of many
// tables would scan the whole backlog.
type scannedRange struct {
	from, to   binlog.Coordinates
	statements []scannedStatement
}

type scannedStatement struct {
	end binlog.Coordinates
	ddl sqltext.DDL
}

// begin prepares for a scan from a position.
func (r *scannedRange) begin(at binlog.Coordinates) {
	if at != r.to {
		*r = scannedRange{from: at, to: at}
	}
}

func (r *scannedRange) add(end binlog.Coordinates, ddl *sqltext.DDL) {
	if ddl.Moves != nil || ddl.Altered != nil || ddl.DroppedSchema != "" {
		r.statements = append(r.statements, scannedStatement{end, *ddl})
	}
	r.to = end
	if len(r.statements) > maxScannedStatements {
		*r = scannedRange{from: end, to: end}
	}
}

// extend advances a history to the end of the range, if it is inside.
func (r *scannedRange) extend(h TableHistory) (TableHistory, error) {
	if r.to.File == "" || h.At.Before(r.from) || !h.At.Before(r.to) {
		return h, nil
	}
	for i := range r.statements {
		if s := &r.statements[i]; h.At.Before(s.end) && !h.apply(&s.ddl) {
			return h, h.changedAt(s.end)
		}
	}
	h.At = r.to
	return h, nil
}

// extendHistory is Lookup.History with the help of earlier scans.
func (c *tableCache) extendHistory(h TableHistory) (_ TableHistory, err error) {
	if c.index == nil {
		return c.lookup.History(h)
	}
	h, err = c.scanned.extend(h)
	if err != nil {
		return h, err
	}
	c.scanned.begin(h.At)
	h.scanned = &c.scanned
	h, err = c.lookup.History(h)
	if err == nil {
		c.scanned.to = h.At
	}
	h.scanned = nil
	return h, err
}
