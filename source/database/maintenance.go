package database

import (
	"context"
	"errors"
	"time"

	"github.com/outboxd/outboxd/source"
)

// Maintainer lets purging and marking write to the outbox tables. It needs no replication privilege.
type Maintainer interface {
	// Maintain opens a session on the primary. Usually the receiver is the connector's own Database, and reader is nil.
	//
	// The receiver may instead be a second Database, made only for maintenance with a more privileged user. reader is
	// then the connector's own Database, whose log proves delivery. Maintain returns a *fault.Error unless the two reach
	// the same database of the same running server.
	Maintain(ctx context.Context, reader Maintainer) (Maintenance, error)
}

// Maintenance is one connection for purging or marking. Its methods, and those of the values that it returns, are
// called one at a time. No transaction stays open between calls. It never reconnects: after any error except
// ErrLockTimeout and ErrPartitionChanged, close it and open another, unless it Survives. A missing privilege is a
// *fault.Error with fault.CodeGrantMissing, whose Fix has the GRANT statements.
type Maintenance interface {
	// Tables returns the configured tables, as the catalog described them when the session was opened.
	Tables() []MaintainedTable
	// Reopen returns a session on the same connection, with the tables as they are now. It fails if the server has become
	// read-only. The receiver's tables stay usable, and closing either session closes both.
	Reopen(ctx context.Context) (Maintenance, error)
	// Survives reports whether the connection can still be used after the last call has returned err.
	Survives(err error) bool
	Close()
}

// ErrLockTimeout means that a statement gave way to another session's lock and changed nothing. It can be retried.
var ErrLockTimeout = errors.New("timed out waiting for a lock")

// ErrPartitionChanged means that a partition was not dropped, because its rows or bounds are not the expected ones, or
// because it has too many rows to compare them under a lock.
var ErrPartitionChanged = errors.New("the partition has changed since its rows were listed")

// MaintainedTable is an outbox table in a maintenance session.
type MaintainedTable interface {
	// Table returns the table's schema. Its String is the name that Positions.CoveredTables uses.
	Table() *source.Table

	// Candidates returns one page of rows. It reads no payloads and examines a bounded number of rows.
	Candidates(ctx context.Context, q CandidateQuery) (CandidatePage, error)
	// ReadRange lists the first limit rows of a range, in the order of its column. ok is false unless the column holds
	// integers or times, and an index begins with it.
	ReadRange(ctx context.Context, r ColumnRange, limit int) (rows []Candidate, ok bool, err error)
	// ReadRows visits candidates with the values of some columns, formatted as in the log. The other values are
	// source.Absent, as are those that the user may not read. It omits the candidates that a Deleter would leave because
	// they have changed since they were listed. index refers to rows, and row is valid until visit returns.
	ReadRows(ctx context.Context, rows []Candidate, columns []string, visit func(index int, row *source.Row) error) error
	// CheckReadable returns a fault with the grant for those of the columns that ReadRows would leave absent, or nil. It
	// sends no query, and must follow a call of Deleter or Marker.
	CheckReadable(ctx context.Context, columns []string) error
	// CountUndated counts the rows that never become old: those whose creation time is NULL, a zero date, or a Unix time
	// of zero or less. It reads at most examine rows, which must be an even number. Like a listing by age, it fails if
	// the table has no creation time column or the user may not read that.
	CountUndated(ctx context.Context, examine int) (Undated, error)
	// MissingAgeIndex returns the CREATE INDEX statement that continuous purging needs, or "".
	MissingAgeIndex() string
	// KeyFollowsAge reports whether every scan lists the rows roughly from oldest to newest, even without StopAtYoung.
	KeyFollowsAge() bool

	// Deleter validates the table, the privileges and, unless archive is "", the archive table, which is written as
	// name or schema.name. It changes nothing.
	Deleter(ctx context.Context, archive string) (Deleter, error)
	// Marker validates an assignment such as "published_at = now()" and the privileges for it. mapped names the columns
	// that records depend on, which must not be assigned. It changes nothing.
	Marker(ctx context.Context, assignment string, mapped []string) (Marker, error)
	// Partitions returns the leaf partitions, or none if the table is not partitioned. olderThan is as in
	// CandidateQuery.
	Partitions(ctx context.Context, olderThan time.Duration) ([]Partition, error)
	// DropPartition drops a partition that Partitions has returned without a Keep reason. Under a lock, it first checks
	// that the partition holds exactly the proven rows, and otherwise returns ErrPartitionChanged. Inserts may have
	// waited before it returns ErrLockTimeout, so do not repeat the call at once.
	DropPartition(ctx context.Context, p Partition, proven Digest) error
	// Grants returns the statements that give the session's user what Candidates and Deleter need.
	Grants() []string
}

// CandidateQuery selects a page of rows. Only After may differ between the pages of one scan.
type CandidateQuery struct {
	// OlderThan selects rows whose creation time is at least this long ago by the server's clock. A NULL time is never
	// old. Zero selects every row; any other value is a *fault.Error if the table has no creation time column.
	OlderThan time.Duration
	// Unmarked, if not nil, selects only the rows that this Marker has yet to mark. It must come from the same table.
	Unmarked Marker
	// IDs, if not nil, selects only the rows with these ids, as a Candidate has them. The server may compare them more
	// loosely. One statement reads them all, even if it has to scan the table, so the page is the last unless it is full.
	IDs [][]byte
	// Partition, if not "", is the Name of the only partition to read.
	Partition string
	// StopAtYoung ends the scan at the first row that is too young, if an index orders the rows roughly by age.
	// It may miss old rows that follow a young one.
	StopAtYoung bool
	// After is the Next of the previous page, or "" for the first page.
	After string
	// Limit is the largest number of rows to return. It must be positive.
	Limit int
}

// CandidatePage is a page of rows. It may be short, or empty, without being the last.
type CandidatePage struct {
	Rows []Candidate
	// Next continues the scan, also in a later session.
	Next string
	// Done is set on the last page.
	Done bool
	// Resumable is set on the last page if the scan is in order of age. Next can then be used again later, for the rows
	// that have been added or have grown old since. That misses rows that commit out of order, so the caller should
	// scan from the beginning now and then. If Resumable is not set, every scan reads the whole table.
	Resumable bool
}

// Candidate is a row that may be purged or marked once it is proven delivered.
type Candidate struct {
	ID      []byte    // as in a Row from the log; nil if NULL
	Created time.Time // the value of the creation time column, or zero if unknown; see Listed.Made
	// Doubt, if not "", says why the row may never have entered the log. It is one of the Doubt constants.
	Doubt string
	// Key and Fingerprint identify the row to Deleter and in a Digest. Only the source interprets them.
	Key         string
	Fingerprint uint64
}

// The values of Candidate.Doubt.
const (
	DoubtFiltered = "row_filter" // the publication's row filter omits the row, or may have when it was inserted
	DoubtUnlogged = "unlogged"   // the row is in a relation whose inserts the connector does not receive
	DoubtAttached = "attached"   // the row may have been in a table when that became a partition
)

// A ColumnRange has the rows whose value in a column is from First to Last. Those are integers, or times such
// as 2026-03-05 12:00:00.25, which are in UTC if the column has a time zone.
type ColumnRange struct{ Column, First, Last string }

// Undated is a count of the rows that have no creation time.
type Undated struct {
	Column string `json:"column"`
	Rows   int64  `json:"rows"`
	Exact  bool   `json:"exact"` // otherwise there may be more
}

// Deleter deletes rows of one table.
type Deleter interface {
	// Delete deletes exactly the given rows in one transaction, which also copies them to the archive table, if any.
	// It leaves rows that another session has locked, and may leave rows that have been updated since they were listed.
	Delete(ctx context.Context, rows []Candidate) (deleted int, err error)
}

// Marker applies an assignment to rows of one table.
type Marker interface {
	// Mark applies the assignment, in one transaction, to the rows with these ids that are not marked yet, and that
	// accept approves. They cannot change before they are marked. row has the values of the Marker's mapped columns, as for
	// ReadRows. The id of a refused row is in neither list of the result.
	Mark(ctx context.Context, ids [][]byte, accept func(id []byte, row *source.Row) bool) (MarkResult, error)
	// MarkListed is Mark for candidates that the caller has read and approved since they were listed. It needs their ID and
	// Key. If a Key identifies one version of a row, accept is not called, and a row that has changed counts as locked.
	MarkListed(ctx context.Context, rows []Candidate, accept func(id []byte, row *source.Row) bool) (MarkResult, error)
}

// MarkResult is the outcome of Marker.Mark. An id in neither list is now marked, or already was.
type MarkResult struct {
	Marked int // rows that this call updated
	// Locked has the ids of unmarked rows that another session has locked.
	Locked [][]byte
	// Missing has the ids without a visible row. Either the row was deleted, or its commit has reached the log and is
	// not visible yet, as while it waits for a synchronous standby.
	Missing [][]byte
}

// Partition is a leaf partition of an outbox table.
type Partition struct {
	Name string
	// Keep says why the partition must not be dropped, whatever it holds. It is "" for a range partition that can
	// receive no more young rows.
	Keep string
	// Key identifies the partition and its bounds. Only the source interprets it.
	Key string
}

// Digest summarizes a set of rows, in any order. The zero value is the empty set.
type Digest struct {
	Rows int64
	Sum  uint64
}

// Add adds a row that is not in the set yet.
func (d *Digest) Add(c Candidate) {
	d.Rows++
	d.Sum += c.Fingerprint
}
