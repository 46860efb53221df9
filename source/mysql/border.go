package mysql

import "github.com/outboxd/outboxd/source"

// border is the end of a transaction within a batch. There are many and few are asked for, so
// it holds no text.
type border struct {
	rows int            // of the batch, up to it
	pos  uint64         // behind the transaction
	last began          // the transaction
	also *began         // a prepare that is counted with it; nil: none
	held Coordinates__b // as in place

	renamed string // as in place
}

// gtids is the text of what was counted so far.
func (d *Decoder) gtids() string {
	switch {
	case d.at.MariaDB:
		return d.maria.String()
	case d.at.ByGTID:
		return d.mysql.String()
	}
	return ""
}

// borders gives the resume points inside a batch. It is asked when a row can't
// be published, so it counts GTIDs anew rather than keep a set for each.
func (d *Decoder) borders() func(int) source.Position {
	ends, base, at := d.ends, d.base, d.at
	counted := at.MariaDB || at.ByGTID
	return func(rows int) source.Position {
		set, err := Position{MariaDB: at.MariaDB, GTIDs: base}.GTIDSet()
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
				p.GTIDs, p.LastGTID, p.XAFile, p.XAOffset = "", e.last.name(), e.held.File, e.held.Offset
				if counted {
					p.GTIDs = set.String()
				}
				found = p.Encode()
			}
		}
		return found
	}
}
