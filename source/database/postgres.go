package database

import (
	"context"

	"github.com/outboxd/outboxd/source"
)

// Postgres is what only a PostgreSQL Database has. The steps that manage its slot and publication, as in a teardown or a
// cutover, are not listed: they take a *postgres.Source.
type Postgres interface {
	// Horizon returns the id before which every transaction has ended, and the OIDs of the outbox tables and their
	// partitions. If a row becomes visible in one of those relations later, its xmin is not before xid. That lets a
	// recovery skip the rows of older transactions.
	Horizon(ctx context.Context) (xid uint32, relations []uint32, err error)
	// ScanUnread passes the rows of log to take, as far as the server can decode them. Unlike ScanLog, it validates
	// nothing, so rows may be missing anywhere.
	ScanUnread(ctx context.Context, log UnreadLog, take func([]source.Row) error) error
	// HiddenUpdates deals with the updates that a publication of inserts omits.
	HiddenUpdates() HiddenUpdates

	// CountLargeObjects returns how many of the numbers identify a large object. It needs no privilege.
	CountLargeObjects(ctx context.Context, numbers []uint32) (int, error)
	// FindLargeObjects fills in the results of a table's payloads, up to the first object without content. idColumn may be
	// -1.
	FindLargeObjects(ctx context.Context, t *source.Table, idColumn, payloadColumn int, payloads []NumericPayload) error
}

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
	// RequireUnmarked returns the fault that Source.Open returns for a marked position. Positions.ValidatePosition
	// accepts one, because it still shows which rows were delivered.
	RequireUnmarked(ctx context.Context, at source.Position) error
}

// NumericPayload is a row's payload that could be the number of a Postgres large object.
type NumericPayload struct {
	Number uint32
	ID     []byte // of the row
	XID    uint32 // as in source.Tx

	IsObject bool // the row's transaction has created an object with that number
	MayBe    bool // there is such an object, but an update of the row hides who has created it
	Unseen   bool // its transaction may be waiting for the stream, so that an object is not visible yet
	// Content is the payload that was meant: the row's own once it is converted, or the object's if the row is gone and
	// the role may read the object. Otherwise it is nil.
	Content []byte
	Grant   string // for an object without Content: the statement that lets the role read it and its owner's newer ones
}

// AttachNoteUser is implemented by the Maintenance of Postgres.
type AttachNoteUser interface {
	// UseAttachNote gives the session the functions that load and save the attach note. That note lists the partitions
	// that were found to hold no rows from before their ATTACH; see checkpoint.Notes. Only marking calls save.
	UseAttachNote(load func(context.Context) (string, error), save func(context.Context, string) error)
}
