package compare

import "github.com/outboxd/outboxd/internal/evidence"

// A renumberingFinder notices that a table's unpublished rows were given new ids since they were logged. The log then
// has each of those events under one id, and the table under another.
//
// The new ids follow all the old ones. So it suffices to look in the log for the last row that only the table has.
type renumberingFinder map[string]lastListed // by table

type lastListed struct {
	id, created int64
	digest      digest
}

// addListed is given every absent row that only its table has, before any call of isOriginal.
func (f renumberingFinder) addListed(row evidence.Row, contents digest) {
	if id := NumberOf(row.ID); id != NoNumber && id > f[row.Table].id {
		f[row.Table] = lastListed{id: id, created: row.Traits.Created, digest: contents}
	}
}

// isOriginal reports whether a row that only the log has is the table's last one, under a lower id.
func (f renumberingFinder) isOriginal(row evidence.Row, contents digest) bool {
	last, id := f[row.Table], NumberOf(row.ID)
	hasPreciseTime := last.created%second != 0 // that identifies the row even if its payload was updated
	return id != NoNumber && id < last.id && row.Traits.Created == last.created && (hasPreciseTime || contents == last.digest)
}
