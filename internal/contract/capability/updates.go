package capability

import "github.com/outboxd/outboxd/source"

// UpdateWatcher learns of the updates in a stream that change a published column. The stream calls it from one
// goroutine at a time, before it returns a position after the update.
type UpdateWatcher interface {
	// Columns returns a table's row id column, or "", and the columns that its records depend on.
	Columns(*source.Table) (id string, published []string)
	// Altered receives the ids of the changed rows. An id is nil if the log does not show it.
	Altered(table string, ids [][]byte)
}
