package database

import (
	"context"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
)

// AttachNoteUser is implemented by the Maintenance of Postgres.
type AttachNoteUser interface {
	// UseAttachNote gives the session the functions that load and save the attach note. That note lists the partitions
	// that were found to hold no rows from before their ATTACH; see Store.LoadAttachNote. Only marking calls save.
	UseAttachNote(load func(context.Context) (string, error), save func(context.Context, string) error)
}

// LastingSession is implemented by the Maintenance of both sources. It lets a running instance keep its
// connection.
type LastingSession interface {
	// Reopen returns a session on the same connection, with the tables as they are now. It fails if the server has become
	// read-only. The receiver's tables stay usable, and closing either session closes both.
	Reopen(ctx context.Context) (Maintenance, error)
	// Survives reports whether the connection can still be used after the last call has returned err.
	Survives(err error) bool
}

// ReplicaDoubt says whether a Maintenance may be on a writable replica. The zero value means that it is not.
type ReplicaDoubt struct {
	Warning *preflight.Result
	// Wait, unless it is nil, says why a worker must not write yet: the server has been a replica, and has had no write of
	// its own since. The worker's write would pass for a promotion, and so hide that replication has stopped.
	Wait error
}

// ReplicaDoubter is implemented by the Maintenance of MySQL.
type ReplicaDoubter interface{ ReplicaDoubt() ReplicaDoubt }

// ReplicaDoubtOf returns the doubt of any session.
func ReplicaDoubtOf(session Maintenance) ReplicaDoubt {
	if doubter, ok := session.(ReplicaDoubter); ok {
		return doubter.ReplicaDoubt()
	}
	return ReplicaDoubt{}
}

// IndexAdvisor is implemented by the MaintainedTable of both sources.
type IndexAdvisor interface {
	// MissingAgeIndex returns the CREATE INDEX statement that continuous purging needs, or "".
	MissingAgeIndex() string
	// KeyFollowsAge reports whether every scan lists the rows roughly from oldest to newest, even without StopAtYoung.
	KeyFollowsAge() bool
}

// UndatedCounter is implemented by the MaintainedTable of both sources.
type UndatedCounter interface {
	// CountUndated counts the rows that never become old: those whose creation time is NULL, a zero date, or a Unix time
	// of zero or less. It reads at most examine rows, which must be an even number. Like a listing by age, it fails if
	// the table has no creation time column or the user may not read that.
	CountUndated(ctx context.Context, examine int) (Undated, error)
}

// Undated is a count of the rows that have no creation time.
type Undated struct {
	Column string `json:"column"`
	Rows   int64  `json:"rows"`
	Exact  bool   `json:"exact"` // otherwise there may be more
}

// RowReader is implemented by the MaintainedTable of both sources.
type RowReader interface {
	// ReadRows visits candidates with the values of some columns, formatted as in the log. The other values are
	// source.Absent, as are those that the user may not read. It omits the candidates that a Deleter would leave because
	// they have changed since they were listed. index refers to rows, and row is valid until visit returns.
	ReadRows(ctx context.Context, rows []Candidate, columns []string, visit func(index int, row *source.Row) error) error
}

// RangeReader is implemented by the MaintainedTable of both sources.
type RangeReader interface {
	// ReadRange lists the first limit rows of a range, in the order of its column. ok is false unless the column holds
	// integers or times, and an index begins with it.
	ReadRange(ctx context.Context, r ColumnRange, limit int) (rows []Candidate, ok bool, err error)
}

// A ColumnRange has the rows whose value in a column is from First to Last. Those are integers, or times such
// as 2026-03-05 12:00:00.25, which are in UTC if the column has a time zone.
type ColumnRange struct{ Column, First, Last string }

// CheckedMarker is implemented by the Marker of both sources.
type CheckedMarker interface {
	// MarkIf is Marker.Mark for the rows that accept approves, which cannot change before they are marked. row
	// has the values of the Marker's mapped columns, as for ReadRows. The id of a refused row is in neither list of the
	// result.
	MarkIf(ctx context.Context, ids [][]byte, accept func(id []byte, row *source.Row) bool) (MarkResult, error)
}
