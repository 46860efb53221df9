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

// retryingTable is a table whose listing is repeated after a lock timeout.
type retryingTable struct{ source.MaintainedTable }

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

func (t retryingTable) Candidates(ctx context.Context, query source.CandidateQuery) (source.CandidatePage, error) {
	var page source.CandidatePage
	err := retryLocks(ctx, t, func() (err error) {
		page, err = t.MaintainedTable.Candidates(ctx, query)
		return err
	})
	return page, err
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
