// Package purge deletes outbox rows that are old and proven delivered.
//
// It works in windows. It lists a number of old rows, the candidates. It then obtains a proof from package evidence,
// which reads the checkpoint and the log after it, and so can tell which of those rows were delivered. It compares
// those with their records, and deletes them by key in small transactions unless Kafka has something else.
//
// The listing must precede the proof, which is only about the rows that had committed when it was made. A row that was
// listed afterwards could follow both the checkpoint and the part of the log that the proof has read, and would look
// delivered.
//
// No state is kept outside the tables, so a purge can be killed and repeated, and several can run at once. [Run] is the
// command and [Worker] is OUTBOXD_PURGE_AFTER.
package purge

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/internal/delivery/maintenance"
	"github.com/outboxd/outboxd/source"
)

const (
	// DefaultBatchSize is the number of rows that one transaction deletes.
	DefaultBatchSize = 500
	// MaxBatchSize keeps a statement within the servers' limits and its locks brief.
	MaxBatchSize = 10_000

	pageSize = 5000
	// lockAttempts is how often a statement is tried before its lock timeout is reported.
	lockAttempts = 3
	lockPause    = 250 * time.Millisecond
)

// Reason says why an old row was kept. It is an evidence.Reason or one of the constants.
type Reason string

// The reasons that do not come from the proof or the source.
const (
	NoID   Reason = "no_id"  // the id is NULL, so the event cannot be identified
	Locked Reason = "locked" // delivered, but another session had locked, changed or deleted the row
)

// Unverified is the reason for a row from before the connector kept a record of unpublished rows. It is the only reason
// that an operator can override, with a Boundary.
const Unverified = Reason(evidence.ReasonUnverified)

// Counts holds numbers of kept rows.
type Counts map[Reason]int64

// Total returns the sum of the counts.
func (c Counts) Total() (n int64) {
	for _, count := range c {
		n += count
	}
	return n
}

func (c Counts) add(other Counts) {
	for reason, n := range other {
		c[reason] += n
	}
}

// Proof is the part of an *evidence.Proof that purging uses.
type Proof interface {
	VerdictFor(table *source.Table, row *source.Candidate) evidence.Verdict
	Altered(table string, row *source.Candidate) source.Membership
	Covers(table string) bool
	Recorded(table string) bool
	Obstacle(table string) string
	CheckMapping(*source.Table) error
	CountTime() time.Duration
}

// Connector gives access to the connector whose rows are purged.
type Connector struct {
	// Open opens a maintenance session.
	Open func(ctx context.Context) (source.Maintenance, error)
	// Prove is evidence.Prover.Prove.
	Prove func(ctx context.Context, listed ...evidence.Candidates) (Proof, error)
	// Compare compares delivered rows with their records. It may be nil.
	Compare maintenance.CompareFunc
	// Announce durably records that rows are being purged, so that recover does not blame the application for their
	// absence. It is called before the first deletion. cutoff is the latest creation time of those rows, or zero.
	Announce func(ctx context.Context, cutoff time.Time) error
}

// reasonToKeep returns why a row must stay, or "" if it may be deleted.
func reasonToKeep(v evidence.Verdict, row *source.Candidate) Reason {
	switch {
	case row.ID == nil:
		return NoID
	case v.Status == evidence.Delivered:
		return ""
	}
	return Reason(v.Reason)
}

// screen is maintenance.Screen, and counts the rows that it removes in kept.
func (c Connector) screen(
	ctx context.Context,
	proof maintenance.AlteredRows,
	table source.MaintainedTable,
	rows []source.Candidate,
	kept Counts,
) (passed []source.Candidate, err error) {
	keep := func(reason evidence.Reason) { kept[Reason(reason)]++ }
	err = retryLocks(ctx, table, func() (err error) {
		passed, err = maintenance.Screen(ctx, c.Compare, proof, table, rows, keep)
		return err
	})
	return passed, err
}

// newDeleter returns a table's Deleter, after checking that its rows can be listed by age.
func newDeleter(
	ctx context.Context,
	table source.MaintainedTable,
	age time.Duration,
	archive string,
) (deleter source.Deleter, err error) {
	err = retryLocks(ctx, table, func() (err error) {
		deleter, err = table.Deleter(ctx, archive)
		if err != nil {
			return err
		}
		_, err = table.Candidates(ctx, source.CandidateQuery{OlderThan: age, Limit: 1})
		return err
	})
	return deleter, err
}

// readWindow lists candidates page by page, and returns them as one page. The first page has up to query.Limit rows.
// Before each later one, nextPage receives the number of rows so far, and returns the page's size, or 0 to stop.
func readWindow(
	ctx context.Context,
	table source.MaintainedTable,
	query source.CandidateQuery,
	nextPage func(rows int) int,
) (window source.CandidatePage, err error) {
	for {
		page, err := retryingTable{table}.Candidates(ctx, query)
		if err != nil {
			return window, err
		}
		// The window takes Done and Next from the last page, and has the rows of all pages.
		page.Rows = append(window.Rows, page.Rows...)
		window = page
		if window.Done {
			return window, nil
		}

		query.After = page.Next
		query.Limit = nextPage(len(window.Rows))
		if query.Limit == 0 {
			return window, nil
		}
	}
}

// retryingTable is a table whose listing is repeated after a lock timeout.
type retryingTable struct{ source.MaintainedTable }

func (t retryingTable) Candidates(ctx context.Context, query source.CandidateQuery) (source.CandidatePage, error) {
	var page source.CandidatePage
	err := retryLocks(ctx, t, func() (err error) {
		page, err = t.MaintainedTable.Candidates(ctx, query)
		return err
	})
	return page, err
}

// toProve returns a window of a table as an argument of Connector.Prove.
func toProve(table source.MaintainedTable, window source.CandidatePage) evidence.Candidates {
	return evidence.Candidates{Table: retryingTable{table}, Rows: window.Rows}
}

// deleteRows deletes rows in batches. After each one it calls done with the numbers of rows deleted and not deleted.
func deleteRows(
	ctx context.Context,
	table source.MaintainedTable,
	deleter source.Deleter,
	rows []source.Candidate,
	batchSize int,
	done func(deleted, notDeleted int),
) error {
	for batch := range slices.Chunk(rows, batchSize) {
		var deleted int
		err := retryLocks(ctx, table, func() (err error) {
			deleted, err = deleter.Delete(ctx, batch)
			return err
		})
		if err != nil {
			return err
		}
		done(deleted, max(0, len(batch)-deleted))
	}
	return nil
}

// retryLocks repeats a statement after a lock timeout. The pause lets the statements that queued behind it run.
func retryLocks(ctx context.Context, table source.MaintainedTable, statement func() error) error {
	for attempt := 1; ; attempt++ {
		err := statement()
		if !errors.Is(err, source.ErrLockTimeout) {
			return err
		}
		if attempt == lockAttempts {
			return &fault.Error{
				Code: fault.CodeNotReached,
				Exit: fault.ExitFailure,
				Err:  err,
				Found: fmt.Sprintf("another session holds a lock on %s, and purging gave way %d times",
					table.Table(), lockAttempts),
				Fix: "No data is at risk. Purging can continue when that session's transaction has ended.",
			}
		}
		if err := retry.Sleep(ctx, lockPause); err != nil {
			return err
		}
	}
}
