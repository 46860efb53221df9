package client

import (
	"context"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
)

// FixSemiSync is the advice for a commit that stays invisible.
const FixSemiSync = "Check the semi-synchronous replicas, which the server's Rpl_semi_sync status variables describe."

// CommitSettleTime is how long a logged commit of MariaDB is assumed to need at most, if it waits for no replica. Such
// a commit has only one mutex left to take.
const CommitSettleTime = time.Second

const schedulingVariable = "binlog_optimize_thread_scheduling" // deprecated; a server without it behaves as with ON

// HasReliableCommitPosition reports whether a group sets the commit position and commits under one lock.
func HasReliableCommitPosition(ctx context.Context, q *Session) (bool, error) {
	values, err := q.Show(ctx, "SHOW GLOBAL VARIABLES LIKE '"+schedulingVariable+"'")
	if err != nil {
		return false, fmt.Errorf("query %s: %w", schedulingVariable, err)
	}
	return values[schedulingVariable] != "OFF", nil
}

// RequireCommitPosition returns a fault if the server's commit position proves nothing.
func RequireCommitPosition(ctx context.Context, q *Session) error {
	reliable, err := HasReliableCommitPosition(ctx, q)
	if err != nil {
		return err
	}
	if !reliable {
		const fix = "Set " + schedulingVariable + " = ON, the default, in the server's configuration, and restart the server."
		return fault.Config(fault.CodeServerSetting, fix, nil,
			"OUTBOXD_WAIT_FOR_VISIBILITY is set, but %s is OFF, so the server reports commits before they are visible",
			schedulingVariable)
	}

	// Try the queries that a probe needs.
	if _, err := q.CommitStatus(ctx); err != nil {
		return err
	}
	_, err = q.PreparedXA(ctx)
	return err
}
