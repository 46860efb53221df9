package database

import (
	"context"
	"time"

	"github.com/outboxd/outboxd/source"
)

// Lister is an optional interface of a Source. It reads the rows that the tables currently hold, with values formatted
// as in the log. It needs only the SELECT privilege and can run beside an active reader.
//
// It is not meant to be implemented outside this module.
type Lister interface {
	// List passes the selected rows to take, in no particular order unless what.Ordered is set. take may keep the
	// slices unless what.Transient is set. take may block for a long time, and may call the Source's Mark, Judge and
	// LogScanner methods. All tables are read as of a moment before the first call of take.
	List(ctx context.Context, what Listing, take func([]Listed) error) error
	// Mark returns the log end: a token for the place where the log ends now. It has nothing to do with marking rows.
	Mark(ctx context.Context) (string, error)
	// Passed reports whether the position is at or after a log end that Mark has returned.
	Passed(at source.Position, mark string) (bool, error)
}

// Listing selects the rows to list. A zero bound does not restrict them.
type Listing struct {
	// Since and Until bound the creation time. If that column has no time zone and none is configured, the source has
	// to assume one, and logs that. A row is then listed if it is within the bounds in any plausible zone.
	// For a row without a creation time, they bound the commit time, if the server knows it.
	Since, Until time.Time
	// FromID and ToID are the lowest and the highest id.
	FromID, ToID string
	// IDs selects rows by id, written as for FromID: a binary id as 0x… or as a UUID. It does not restrict a table
	// without an id column.
	IDs []string
	// Where is an SQL condition.
	Where string
	// Ordered lists each table's rows in the order of a snapshot, and sets Listed.Rank. On Postgres it goes further
	// than a snapshot: it also orders tied rows that one transaction has inserted.
	//
	// It is no error if the order of some rows is unknown. It is an error if the ids contradict the creation times,
	// unless the database shows which of the two is right.
	Ordered bool
	// Transient allows the Lister to reuse the memory of the rows once take has returned.
	Transient bool
	// Columns returns a table's id column and creation time column. id is "" if no column identifies a row. If created
	// is "", the source looks for that column under its usual names.
	Columns func(*source.Table) (id, created string, err error)
}

// Listed is a row returned by a Lister.
type Listed struct {
	// Row has its own Tx. Tx.CommitAt is the commit time if Exact is set. Otherwise it is the instant of the creation
	// time, converted from the column's configured or assumed zone.
	// Tx.ID is equal for rows of the same transaction. Tx.CommitAt and Tx.ID are each zero if unknown.
	source.Row
	// Exact is set if the server knows when the row was committed. For an updated row, that is the time of the update.
	Exact bool
	// Made is the value of the creation time column, or zero if unknown. A value without a zone is read as UTC, so
	// compare Made only with other values of the column, or convert the other side with the table's creation.Clock.
	Made time.Time
	// Rank is the row's place in an ordered listing, and never decreases within a table. Ranks 1, 2, 2, 3 say that the
	// second and third rows may have been committed in either order. All rows of a table that has no usable order have
	// the same rank.
	//
	// In an unordered listing it is zero, unless the table's integer ids are known not to be in order, as when they
	// come from pools. It then increases with the creation time.
	Rank int64
}
