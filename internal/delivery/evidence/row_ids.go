package evidence

import "github.com/outboxd/outboxd/source"

// RowIDs holds event ids by table.
type RowIDs map[string]*source.IDSet

// Add adds an id.
func (r RowIDs) Add(table string, id []byte) {
	if r[table] == nil {
		r[table] = &source.IDSet{}
	}
	r[table].Add(id)
}

// Contains reports whether the id was added.
func (r RowIDs) Contains(table string, id []byte) bool {
	return r[table] != nil && r[table].Contains(id)
}
