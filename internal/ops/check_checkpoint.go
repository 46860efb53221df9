package ops

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app/carryover"
	"github.com/outboxd/outboxd/internal/app/command"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/delivery/recovery"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
)

// This file is the part of `outboxd check` that predicts what the next start will make of the checkpoint store. The
// store is in one of three states:
//
//   - It has no checkpoint. The next start is the first.
//   - It has a checkpoint without a position, which a first start saves as it begins. That start has not finished, so
//     the next one is a first start too.
//   - It has a checkpoint with a position. The next start resumes there, if the database still can.

// checkpointCheck is the id of the results about the stored checkpoint.
const checkpointCheck = "checkpoint.place"

// checkStore checks the checkpoint store and its contents. db is nil if the database failed its own checks.
func checkStore(ctx context.Context, c *config.Config, db components.Database, log *zap.Logger) []preflight.Result {
	store := components.NewStore(c, log)
	defer store.Close() //nolint:errcheck // it was only read

	usable := passed("checkpoint.writable", c.Checkpoint.String()+" is writable")
	if c.Checkpoint.Topic != "" {
		usable = passed("kafka.checkpoint_topic",
			c.Checkpoint.String()+" has one partition and is compacted, or can be created")
	}
	if err := store.Check(ctx); err != nil {
		return []preflight.Result{preflight.Failed(usable.ID, err)}
	}
	return append([]preflight.Result{usable}, checkCheckpoint(ctx, store, c, db)...)
}

// checkCheckpoint reports the stored checkpoint and has the database validate it. Without a checkpoint it checks the
// first start instead. db is nil if the database failed its own checks.
func checkCheckpoint(
	ctx context.Context,
	store checkpoint.Store,
	c *config.Config,
	db components.Database,
) []preflight.Result {
	saved, err := command.LoadCommitted(ctx, store)
	switch {
	case errors.Is(err, checkpoint.ErrOpen):
		fix := fmt.Sprintf("Run check again. A transaction left open by a killed instance ends at the next start, or after %s (OUTBOXD_TRANSACTION_TIMEOUT).", c.Transaction.Timeout)
		return []preflight.Result{{Status: preflight.Warn, ID: checkpointCheck, Found: err.Error(), Fix: []string{fix}}}
	case err != nil && !errors.Is(err, checkpoint.ErrNone):
		return []preflight.Result{preflight.Failed(checkpointCheck, err)}
	}
	hasCheckpoint := err == nil
	hasPosition := saved.Position != ""

	// A changed setting may have left the connector's state in another store or under another name. carryover.Check
	// looks for it, which needs the database. It calls warn only if there is no position, so its warnings belong in the
	// result for a first start.
	firstStart := passed(checkpointCheck, "none: the next start is the first, with OUTBOXD_START="+c.Start)
	warn := func(found, fix string) {
		firstStart.Status = preflight.Warn
		firstStart.Found += "; " + found
		firstStart.Fix = append(firstStart.Fix, fix)
	}
	if db != nil {
		if err := carryover.Check(ctx, c, saved, warn); err != nil {
			return []preflight.Result{preflight.Failed(checkpointCheck, err)}
		}
	}
	if hasPosition {
		return checkSavedPosition(ctx, store, c, db, saved)
	}

	results := []preflight.Result{firstStart}
	if db == nil {
		return results
	}
	start := source.First{
		Mode:        source.Start(c.Start),
		Intended:    hasCheckpoint, // it has no position, so an earlier first start has begun
		ExactlyOnce: c.Delivery == config.ExactlyOnce,
	}
	checkFirst := func(ctx context.Context) []preflight.Result { return db.CheckFirst(ctx, start) }
	return append(results, withinHalfTheTime(ctx, checkFirst)...)
}

// checkSavedPosition checks a start from a checkpoint that has a position. db may be nil.
func checkSavedPosition(
	ctx context.Context,
	store checkpoint.Store,
	c *config.Config,
	db components.Database,
	saved checkpoint.Checkpoint,
) []preflight.Result {
	if err := command.ValidatePosition(ctx, store, db, saved.Position); err != nil {
		failure := preflight.Failed(checkpointCheck, err)
		// A recovery stores its own state in place of the position. `outboxd run` may resume one that it has begun.
		unfinishedRecovery, _ := recovery.ParseIntent(saved.Position) // zero for an ordinary position
		recoverable := unfinishedRecovery.Automatic || fault.Is(err, fault.CodePositionLost)
		if c.RecoversAutomatically() && recoverable {
			return []preflight.Result{asRecoverable(failure)}
		}
		return []preflight.Result{failure}
	}
	return slices.Concat(
		checkHiddenTenants(ctx, db, saved.Position),
		[]preflight.Result{checkpointResult(saved)},
		checkKnownLosses(saved, db),
		checkParkedSink(saved, c),
		withinHalfTheTime(ctx, func(ctx context.Context) []preflight.Result { return checkResume(ctx, c, db, saved) }),
	)
}

// isUnreadableLogEntry reports whether publishing stopped at a log entry that cannot be read, rather than at a rejected
// event. Only then is r.Behind set, to the position after the entry.
func isUnreadableLogEntry(r *checkpoint.Refused) bool { return r.Behind != "" }

// checkpointResult describes a valid checkpoint and flags whatever keeps events from being published.
// A rejected event is only a warning: if a start depends on a passing check, a failure would prevent the retry.
func checkpointResult(saved checkpoint.Checkpoint) preflight.Result {
	r := preflight.Result{Status: preflight.OK, ID: checkpointCheck}
	flag := func(status preflight.Status, fix, found string, args ...any) {
		r.Status = status
		r.Fix = append(r.Fix, fix)
		r.Found += fmt.Sprintf(found, args...) + "; "
	}

	if saved.Paused != nil {
		flag(preflight.Warn, "To continue, run `outboxd resume`.",
			"paused by %s since %s", saved.Paused.By, saved.Paused.At.Format(time.RFC3339))
	}
	if len(saved.Parked) > 0 {
		flag(preflight.Warn,
			"To see the causes, run `outboxd parked list`. Once they are fixed, run `outboxd parked release --all`.",
			"parked entries in the dead-letter topic: %d", len(saved.Parked))
	}
	if at := saved.Refused; at != nil && !at.Skip { // publishing has stopped there, and no skip was requested
		skip := cmdline.SkipCommand(at.ID)
		switch {
		case !isUnreadableLogEntry(at): // an event was rejected
			flag(preflight.Warn,
				"Nothing is lost. Fix the cause in the connector's last log line and restart it. "+
					"To skip the event instead, run `"+skip+"`.",
				"publishing stopped at event %q in %s (%s)", cmdline.EventID(at.ID), at.Table, at.Reason)
		case at.Table == "": // the server cannot send the transaction
			flag(preflight.Fail,
				"If the outbox keeps its rows, run `outboxd recover`. "+
					"Otherwise, to continue without that transaction, run `"+skip+"`.",
				"publishing stopped at the transaction at %s, which cannot be read (%s)", at.ID, at.Reason)
		default:
			flag(preflight.Fail,
				"Follow the fix in the connector's last log line. "+
					"To continue without that transaction, run `"+skip+"`.",
				"publishing stopped at %s, where rows of %s cannot be read (%s)", at.ID, at.Table, at.Reason)
		}
	}

	r.Found += fmt.Sprintf("position %s, saved at %s",
		components.DescribePosition(saved.Position), saved.SavedAt.Format(time.RFC3339))
	return r
}
