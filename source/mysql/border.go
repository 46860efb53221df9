package mysql

import "github.com/outboxd/outboxd/source"

// border is the end of a transaction within a batch. There are many and few are asked for, so
// it holds no text.
type border struct {
	rows int      // of the batch, up to it
	pos  uint64   // behind the transaction
	last began    // the transaction
	also *began   // a prepare that is counted with it; nil: none
	held logPlace // as in place

	renamed string // as in place
}

// gtids is the text of what was counted so far.
func (d *decoder) gtids() string {
	switch {
	case d.at.mariadb:
		return d.maria.String()
	case d.at.byGTID:
		return d.mysql.String()
	}
	return ""
}

// borders gives the resume points inside a batch. It is asked when a row can't
// be published, so it counts GTIDs anew rather than keep a set for each.
func (d *decoder) borders() func(int) source.Position {
	ends, base, at := d.ends, d.base, d.at
	counted := at.mariadb || at.byGTID
	return func(rows int) source.Position {
		set, err := place{mariadb: at.mariadb, gtids: base}.set()
		if err != nil {
			return ""
		}
		var found source.Position
		for i := range ends {
			e := &ends[i]
			if e.rows > rows {
				break
			}
			if counted && (set.Update(e.last.String()) != nil || e.also != nil && set.Update(e.also.String()) != nil) {
				return ""
			}
			if e.rows == rows {
				p := at
				p.renamed = e.renamed
				p.galera.commit = galeraCommit{} // it may be later than this transaction
				p.follow(&e.last, e.pos)
				p.gtids, p.last, p.heldFile, p.heldPos = "", e.last.name(), e.held.file, e.held.pos
				if counted {
					p.gtids = set.String()
				}
				found = p.position()
			}
		}
		return found
	}
}
