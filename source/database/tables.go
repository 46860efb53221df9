package database

import (
	"context"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/sortkey"
)

// TableReader reads what the tables hold now, with values formatted as in the log. It needs only the SELECT privilege.
type TableReader interface {
	// List passes the selected rows to take, in no particular order unless what.Ordered is set. take may keep the
	// slices unless what.Transient is set. take may block for a long time, and may call the methods of Positions and
	// LogReader. All tables are read as of a moment before the first call of take.
	List(ctx context.Context, what Listing, take func([]Listed) error) error
	// SortKeys describes, by table, the order of the last listing.
	SortKeys() *sortkey.Keys
	// SpaceFix says what to do if err means that the server lacked temporary space for a listing. Otherwise it returns "".
	SpaceFix(err error) string
	// ListFirst lists at most limit rows of all tables together. It is cheap whatever the tables' size, because it neither
	// sorts nor ranks the rows.
	ListFirst(ctx context.Context, columns ColumnsFunc, limit int, take func([]Listed) error) error
	// Reread returns the present values of the rows with the given ids. t has some columns of a table as a stream has
	// described it, beginning with the id.
	//
	// It never scans the table, and returns an *UnindexedError instead, even if there are no ids. It returns no rows if a
	// migration has removed one of the columns or converted it, so that equal values may have another text.
	Reread(ctx context.Context, t *source.Table, ids [][]byte) ([]source.Row, error)
	// IDIndex prepares listings of a table's ids. ok is false if those would scan the table, if the user lacks a privilege,
	// or if the log may omit some of its rows by design, and the rows do not show which.
	IDIndex(ctx context.Context, query IDQuery) (_ IDIndex, ok bool, _ error)

	// NewestRows returns the newest row of each non-empty table, without scanning it. Each row has a placeholder Tx
	// without a commit time.
	NewestRows(ctx context.Context) ([]source.Row, error)
	// SampleRows samples the first few tables that have rows. After an error, the samples before it are returned too.
	//
	// The rows are found by their key, which says nothing of their age unless it is a number. The recent ones are then
	// found by their creation time, if that has an index. sortBy may name a column to sort such a table by even without
	// one, which takes a few seconds at most.
	SampleRows(ctx context.Context, sortBy func(*source.Table) string) ([]RowSample, error)
	// EstimateRows returns about how many rows each table has, by the server's statistics. It reads no row.
	EstimateRows(ctx context.Context) (map[string]int64, error)
	// SnapshotLoss describes the rows that an unfinished snapshot at a position had yet to publish, and that the tables
	// no longer have. It returns "" if there are none. The tables must have been listed.
	SnapshotLoss(ctx context.Context, at source.Position) (string, error)

	// WaitingCommits identifies the transactions that may be waiting for a synchronous replica. The log has their rows,
	// but no query sees them yet.
	WaitingCommits(ctx context.Context) ([]string, error)

	// Definition returns a table's current columns, as a stream would describe them.
	Definition(ctx context.Context, name source.TableName) (*source.Table, error)
	// IDCounters returns the counter of each column. It needs no privilege beyond reading the columns.
	IDCounters(ctx context.Context, columns []IDColumn) ([]IDCounter, error)
	// CreationZones returns, by table, the time zone of its creation times. A zone that is only assumed is logged, and all
	// possible zones follow it in the list.
	CreationZones(ctx context.Context) (map[string][]*time.Location, error)
	// ServerZones returns the time zone that the server gives a session by default, in the form of creation.Zones.
	ServerZones(ctx context.Context) ([]*time.Location, error)
}

// ColumnsFunc returns a table's id column and creation time column. id is "" if no column identifies a row. If created
// is "", the database looks for that column under its usual names.
type ColumnsFunc = func(*source.Table) (id, created string, err error)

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
	// Transient allows List to reuse the memory of the rows once take has returned.
	Transient bool
	// Skim, if not nil, selects each table's rows, so that a recovery can count old rows instead of listing them. The
	// fields above must then not select rows themselves, and only an ordered listing has ranks.
	Skim Skimmer
	// Columns is required. It is called with each table before its rows are read, and applies instead of Config.Columns.
	Columns ColumnsFunc
}

// Listed is a row of a listing.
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

// A Skimmer selects the rows of a table to list. It may first read all of them through scan, which sees the same rows
// as the listing.
type Skimmer func(t *source.Table, scan Scan) (Selection, error)

// A Scan passes every row of a table to take, unsorted and without ranks or commit times. The rows have only the
// columns with the given indexes, and are valid until take returns.
type Scan func(columns []int, take func(*Listed) error) error

// RowSample is some rows of one table, formatted as in the log.
type RowSample struct {
	// Recent has at least one row, and the newest first. If nothing orders the table by age, they are any rows.
	Recent []source.Row
	// Oldest are the first few by key. In a small table they are among the recent ones.
	Oldest []source.Row
	// Defaults has the SQL of each column's default, by the column's name.
	Defaults map[string]string
}

// Table returns the sampled table.
func (s RowSample) Table() *source.Table { return s.Recent[0].Table }

// IDColumn is a table's column of integer ids.
type IDColumn struct {
	Table *source.Table
	Name  string
	// WithoutRows leaves IDCounter.Reached at 0 for a hidden counter. The table is then not read.
	WithoutRows bool
}

// IDCounter is the sequence or AUTO_INCREMENT that gives a column its values.
type IDCounter struct {
	// Reached is an id that the counter has passed. With Hidden, it is the highest id in the table.
	Reached int64
	// Hidden means that the user may not read the counter, or that none was found.
	Hidden bool
	// Grant is the statement that lets the user read it, if a privilege is all that hides it.
	Grant string
	// Pooled means that a session or an application can reserve several ids at once, and use them much later. Reserved
	// is how many of them may lie above Reached.
	Pooled   bool
	Reserved int64

	// These are nil if no counter was found.

	// Raise returns the statement after which new rows get ids above last.
	Raise func(last int64) string
	// Renumber returns the statements that raise the counter and give rows new ids, above their old ones and in the same
	// order. They lock the table, so that no later row comes between, and change no row unless one has a published id.
	Renumber func(Renumbering) []string
}

// Exists reports whether a counter was found.
func (c IDCounter) Exists() bool { return c.Raise != nil }

// IsBehind reports whether the counter is known to have yet to give out an id.
func (c IDCounter) IsBehind(id int64) bool {
	return c.Exists() && !c.Hidden && c.Reached < id-c.Reserved
}

// Renumbering selects the rows that were written since a counter went back.
type Renumbering struct {
	From      int64 // their lowest id
	Published int64 // the highest id that consumers may have seen
	// LastOld is 0 unless the table also has earlier events with ids from From up to it, which keep their ids. The new
	// rows among those have at least the value Since in the column Created. A timestamp with a zone is given in UTC.
	LastOld        int64
	Created, Since string
}

// Condition returns the SQL that selects the rows, given the quoted name of the id. It needs a session in UTC.
func (r Renumbering) Condition(id string, quote func(string) string) string {
	if r.LastOld == 0 {
		return fmt.Sprintf("%s >= %d", id, r.From)
	}
	return fmt.Sprintf("%s >= %d AND (%[1]s > %[3]d OR %s >= '%s')", id, r.From, r.LastOld, quote(r.Created), r.Since)
}

// UnindexedError is the error of a Reread of a table in which no index begins with the id.
type UnindexedError struct {
	CreateIndex string // the SQL statement that adds one
}

func (e *UnindexedError) Error() string { return "no index begins with the id" }
