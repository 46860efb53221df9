package follow

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Time limits of the queries for one table. A start waits for them.
const (
	scanLimit   = 10 * time.Second
	boundsLimit = 5 * time.Second
)

// fewRows is the number of rows up to which listing a table is quicker than the round trips for a summary.
const fewRows = 10_000

// RowReader queries one table in a transaction that sees the rows as of one moment, regardless of any row filter of the
// log. The server must end each query after limit, and a failed query must leave the transaction usable.
type RowReader interface {
	// HasIDs reports whether a column identifies the rows. If none does, Scan passes nil ids.
	HasIDs() bool
	// Scan visits the rows that satisfy an SQL condition, or all rows if it is "". Integer ids come in ascending order.
	// The arguments are as for source.RowSet.Add, and id is valid only during the call.
	Scan(ctx context.Context, condition string, limit time.Duration, visit func(id []byte, created time.Time)) error
	// MaxID returns the greatest id, or nil if ids are not integers.
	MaxID(ctx context.Context, limit time.Duration) (*int64, error)
	// MaxCreated returns the latest creation time, or zero if there is none.
	MaxCreated(ctx context.Context, limit time.Duration) (time.Time, error)
}

// RowSummarizer is a RowReader whose server summarizes rows sooner than it sends their ids.
type RowSummarizer interface {
	RowReader
	// HasIntegerIDs reports whether ScanFirst and Summarize may be called.
	HasIntegerIDs() bool
	// ScanFirst is Scan for the n rows with the lowest ids.
	ScanFirst(ctx context.Context, n int, limit time.Duration, visit func(id []byte, created time.Time)) error
	// Summarize summarizes all rows, or reports false if they must be listed. Its queries end at the deadline.
	Summarize(ctx context.Context, deadline time.Time) (source.RowSummary, bool)
}

// UnboundedRows returns the set that describes a table that cannot be read.
func UnboundedRows() source.RowSet { return source.RowSet{Partial: true} }

// DescribeRows returns the rows of a table that are left out, so that no command later takes them for delivered. filter
// is the SQL condition for the rows that a snapshot publishes, or "" if it publishes none.
//
// The set may include too many rows, which only keeps them from being purged, but it must never miss one. If the ids
// cannot be listed in time, it is Partial: any row up to its upper bounds may be left out too. For the ids 1 to 900:
//
//	the scan lists every row             IDs: 1 to 900
//	it times out after row 300           IDs: 1 to 300, Partial, MaxID: 900
//	and the queries for a bound fail     IDs: 1 to 300, Partial; all later rows are in doubt too
func DescribeRows(ctx context.Context, r RowReader, table, filter string, log *zap.Logger) source.RowSet {
	set, err := scanLeftOut(ctx, r, filter)
	if err != nil {
		// The rows seen so far are left out, but unseen ones may exceed their maximum. So keep only their ids.
		set = source.RowSet{IDs: set.IDs, Partial: true}
		addBound(ctx, r, &set)
		if ctx.Err() == nil {
			log.Warn("cannot list the table's existing rows; purge, marking and recover treat the rows that may be among them as not delivered",
				zap.String("table", table), zap.Bool("bounded", !set.Unbounded()), zap.Error(err))
		}
	}

	if !r.HasIDs() && !set.Empty() { // without ids, only the creation time can tell later rows from these
		return source.RowSet{Partial: true, MaxCreated: set.MaxCreated}
	}
	if set.Partial && filter != "" {
		exceptSelected(ctx, r, filter, &set)
	}
	return set
}

// scanLeftOut collects the rows that filter does not select, or all rows if filter is "". After an error it returns
// those that it has seen.
func scanLeftOut(ctx context.Context, r RowReader, filter string) (source.RowSet, error) {
	if filter != "" {
		return scanRows(ctx, r, clause.Enclose(filter)+" IS NOT TRUE")
	}
	if s, ok := r.(RowSummarizer); ok && s.HasIntegerIDs() {
		return summarizeOrScan(ctx, s)
	}
	return scanRows(ctx, r, "")
}

// summarizeOrScan returns the same set as a scan of all rows, but lists a large table only if it has no summary.
// Each step has its own time limit, so that a failed summary does not cut the listing short.
func summarizeOrScan(ctx context.Context, r RowSummarizer) (source.RowSet, error) {
	var first source.RowSet
	count := 0
	err := r.ScanFirst(ctx, fewRows, scanLimit, func(id []byte, created time.Time) {
		first.Add(id, created)
		count++
	})
	if err != nil || count < fewRows {
		return first, err
	}
	if rows, ok := r.Summarize(ctx, time.Now().Add(scanLimit)); ok && rows.IDs.Len() > 0 {
		return rowSetOf(rows)
	}
	return scanRows(ctx, r, "")
}

// TimeLeft returns the limit of a query that must end at the deadline. It is never 0, which means no limit.
func TimeLeft(deadline time.Time) time.Duration { return max(time.Until(deadline), time.Millisecond) }

func scanRows(ctx context.Context, r RowReader, condition string) (source.RowSet, error) {
	var set source.RowSet
	var count int64
	err := r.Scan(ctx, condition, scanLimit, func(id []byte, created time.Time) {
		set.Add(id, created)
		count++
	})
	if set.Partial { // Add ran out of room for ids, so they no longer show how many rows there are
		set.Count = count
	}
	return set, err
}

// exceptSelected lists the rows that filter selects in set.Except. They are published, although they may be within the
// set's bounds. After an error the list is incomplete, which only leaves more rows in doubt.
func exceptSelected(ctx context.Context, r RowReader, filter string, set *source.RowSet) {
	_ = r.Scan(ctx, filter, scanLimit, func(id []byte, _ time.Time) {
		if set.Except.Size() < source.MaxRowSetSize {
			set.Except.Add(id)
		}
	})
}

// addBound gives the set one upper bound, if a query yields one. It prefers the id, which usually has an index.
func addBound(ctx context.Context, r RowReader, set *source.RowSet) {
	if id, err := r.MaxID(ctx, boundsLimit); err == nil && id != nil {
		set.MaxID = id
	} else if created, err := r.MaxCreated(ctx, boundsLimit); err == nil {
		set.MaxCreated = created
	}
}

// LeftOutOnResume returns the reports of the rows that a resumed snapshot leaves out, which may be more than at its
// start. describe returns a table's name, and those of its remaining rows that the cursor's filter does not select.
//
// Say that the filter is status = 'new'. Row 70 matches at the start, so it is not in the first report. The snapshot is
// interrupted after row 50, and row 70 is updated to 'done'. The snapshot continues in a newer view, and omits row 70.
func LeftOutOnResume(cursor *snapshot.Cursor, describe func(snapshot.Table) (string, source.RowSet, error)) ([]database.TableStart, error) {
	if !cursor.Reported { // there is no first report to add to
		return nil, nil
	}
	var starts []database.TableStart
	for _, t := range cursor.Tables {
		name, rows, err := describe(t)
		if err != nil {
			return nil, err
		}
		starts = append(starts, database.TableStart{Table: name, LeftOut: rows, Supplement: true})
	}
	return starts, nil
}
