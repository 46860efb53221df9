package snapshot

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/visibility"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// mariaDBLowerBound returns the current end of the binlog, after waiting until every commit before it is visible. A
// view that is opened afterwards has at least those commits. No rows are looked up, so the tables need no keys.
//
// A commit is written to the binlog before queries can see it. A snapshot that began in between would miss its rows,
// and so would a stream that starts at the end of the binlog.
func (f boundaryFinder) mariaDBLowerBound(ctx context.Context, q *client.Session) (position.Position, error) {
	at, err := f.locator.Current(ctx, q)
	if err != nil {
		return at, err
	}
	reliable, err := client.HasReliableCommitPosition(ctx, q)
	if err != nil {
		return at, err
	}
	if !reliable { // the server's status proves nothing, so wait for the writers' row locks instead
		return at, awaitWriters(ctx, q, f.tables)
	}
	waiter := &visibility.Waiter{Fix: client.FixSemiSync, Log: f.log}
	commits := loggedCommits{client: f.reader.Client, session: q}
	if err := waiter.Await(ctx, commits.poll); err != nil {
		return at, err
	}
	return at, awaitXACommits(ctx, q, waiter)
}

// loggedCommits finds out when the commits that MariaDB had logged before the first call of poll are visible.
//
// The commit position is the status variable Binlog_snapshot_position. MariaDB commits transactions in groups, and each
// group sets the variable to its end in the binlog as it becomes visible.
//
// It is not enough that the commit position has reached the end of the binlog, because a rotation and a
// Binlog_checkpoint event set it too. Suppose that a commit ends at offset 500 and waits for a semi-synchronous
// replica. A Binlog_checkpoint event follows, and sets the commit position to 540 while that commit is still invisible.
//
// Any one of these is accepted instead:
//
//   - Two more groups have been counted since the first poll.
//   - No commit has waited for a replica for client.CommitSettleTime.
//   - The commit position is the end of the binlog, and no such event can have moved it past a commit (isIdleAt).
type loggedCommits struct {
	client  *client.Client
	session *client.Session

	first      *client.CommitStatus    // the first sample, or nil
	quietSince time.Time               // since when no commit has waited for a replica, or zero
	search     client.CheckpointSearch // for the last Binlog_checkpoint event of the current file
	scannedTo  binlog.Coordinates      // the commit position at the last search
}

// poll samples the server's status, and reports whether those commits are all visible, apart from XA.
func (c *loggedCommits) poll(ctx context.Context) (allVisible bool, _ error) {
	status, err := c.session.CommitStatus(ctx)
	if err != nil {
		return false, err
	}
	if c.first == nil {
		c.first = &status
	}
	switch {
	case status.Groups >= c.first.Groups+2:
		// At most two groups of commits are logged and not yet committed at any time, so those have finished.
		return true, nil
	case status.AwaitsReplica:
		c.quietSince = time.Time{}
		return false, nil
	case c.quietSince.IsZero():
		c.quietSince = time.Now()
	case time.Since(c.quietSince) >= client.CommitSettleTime: // a commit that waits for no replica has finished by now
		return true, nil
	}
	return c.isIdleAt(ctx, status.At)
}

// isIdleAt reports whether the commit position at shows that no commit is waiting. For that it must be the end of the
// binlog, and must not have been moved past a commit by a rotation or a Binlog_checkpoint event.
func (c *loggedCommits) isIdleAt(ctx context.Context, at binlog.Coordinates) (bool, error) {
	end, err := c.session.BinlogStatus(ctx)
	if err != nil {
		return false, err
	}
	if at != end.Coordinates {
		return false, nil
	}

	// Find the file's latest Binlog_checkpoint event. Once the search is done, the file gets no further one.
	if !c.search.Done(at.File) && at != c.scannedTo {
		if err := c.search.Continue(ctx, c.client, at.File); err != nil {
			return false, fmt.Errorf("search the binlog for a checkpoint event: %w", err)
		}
		c.scannedTo = at
	}

	// The position is safe if a commit has set it, or if no transaction precedes the file's last checkpoint event.
	setByCommit := c.search.End < uint32(at.Offset) // the latest checkpoint event ends before the position
	nothingToOvertake := c.search.Done(at.File) && !c.search.PassedTransaction
	return setByCommit || nothingToOvertake, nil
}

// awaitXACommits waits for each XA COMMIT that has set the commit position but not reached the storage engines.
// XA RECOVER lists such a transaction, but also those that are only prepared. So this waits until each one that is
// listed now has gone, and takes any that remains after client.CommitSettleTime for only prepared.
func awaitXACommits(ctx context.Context, q *client.Session, waiter *visibility.Waiter) error {
	pending, err := q.PreparedXA(ctx)
	if err != nil {
		return err
	}
	if len(pending) == 0 {
		return nil
	}

	started := time.Now()
	return waiter.Await(ctx, func(ctx context.Context) (bool, error) {
		prepared, err := q.PreparedXA(ctx)
		if err != nil {
			return false, err
		}
		pending = slices.DeleteFunc(pending, func(id string) bool { return !slices.Contains(prepared, id) })
		return len(pending) == 0 || time.Since(started) >= client.CommitSettleTime, nil
	})
}

// requireDeleted checks rows that are in the binlog but not in the view, although the view has a later transaction.
// That is harmless if the rows were deleted. If one of them exists, its commit was just not visible yet. No position
// matches such a view, and the result is errViewOutOfOrder.
func (f boundaryFinder) requireDeleted(ctx context.Context, q *client.Session, rows []source.Row) error {
	if len(rows) == 0 {
		return nil
	}
	// The read may queue behind DDL that waits for the view, so it needs a time limit.
	ctx, cancel := context.WithTimeout(ctx, visibility.QueryTimeout)
	defer cancel()
	found, err := f.containsAnyOnceCommitted(ctx, q, rows)
	if found {
		return errViewOutOfOrder
	}
	return err
}
