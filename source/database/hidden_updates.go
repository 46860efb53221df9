package database

import (
	"context"

	"github.com/outboxd/outboxd/source"
)

// HiddenUpdates stops a connector whose log lacks the updates with which the application completes its events, as a
// Postgres publication of only inserts does.
//
// Once a spot check has found such a row, any unread row may be incomplete in the log. The engine therefore saves a
// marked position, from which no instance continues. A recovery takes those rows from the tables.
type HiddenUpdates interface {
	// Writers returns, by id, the source.Tx.XID that last wrote each of some rows. t and ids are as for Reread. It omits
	// a row whose text may have changed without an update, and one whose id is not unique.
	Writers(ctx context.Context, t *source.Table, ids [][]byte) (map[string]uint32, error)
	// Mark returns at with a mark that names a table.
	Mark(at source.Position, table string) source.Position
	// IsMarked reports whether at has that mark. It is false for a source that keeps rows as they were inserted.
	IsMarked(at source.Position) bool
	// RequireUnmarked returns the fault that Source.Open returns for a marked position. Source.Judge accepts one,
	// because it still shows which rows were delivered.
	RequireUnmarked(ctx context.Context, at source.Position) error
}
