package ops

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/preflight"
)

// `outboxd check` should find a problem before a deployment does. The checks here therefore predict what the next start
// would do with the stored checkpoint, or without one.
//
// A row bypasses the log if it gets into an outbox table without a logged insert, as the rows of an attached partition
// do. It is never published, and an instance that knows of one does not become ready.

// withinHalfTheTime runs check with half of the time that ctx has left, so that the later checks still get their turn.
// check may be slow, because it reads every row if it must verify the order of a snapshot. A real start has no time
// limit for that, so running out of time is only a warning.
func withinHalfTheTime(ctx context.Context, check func(context.Context) []preflight.Result) []preflight.Result {
	deadline, limited := ctx.Deadline()
	if !limited {
		return check(ctx)
	}
	limit := time.Until(deadline) / 2
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	results := check(ctx)
	if !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return results
	}

	// Take the first failure to be the timeout, and replace it and what follows with a warning.
	i := slices.IndexFunc(results, func(r preflight.Result) bool { return r.Status == preflight.Fail })
	if i < 0 {
		return results
	}
	return append(results[:i], preflight.Result{
		Status: preflight.Warn,
		ID:     results[i].ID,
		Found: fmt.Sprintf("the existing rows could not be examined in %s, so the start may still refuse them",
			limit.Round(time.Second)),
		Fix: []string{
			"Watch the log of the next start, which examines them without a time limit before it publishes any.",
		},
	})
}

// checkResume asks the source whether it can start from the saved position. If the source suspects that rows have
// bypassed the log, checkResume does what the start would do: it compares the tables with the checkpoint's count of the
// rows that were read. db is nil if the database is not usable.
func checkResume(
	ctx context.Context,
	c *config.Config,
	db components.Database,
	saved checkpoint.Checkpoint,
) []preflight.Result {
	if db == nil {
		return nil
	}
	results := db.Capabilities().CheckResume(ctx, saved.Position)
	// CheckResume queues a report for each suspect table, and Starts takes those reports.
	suspicions := db.Starts()
	if len(suspicions) == 0 {
		return results
	}

	tables, err := components.NewEngineTables(c, zap.NewNop())
	if err != nil {
		return append(results, preflight.Failed(checkpointCheck, err))
	}
	bypassed, err := tables.Bypassed(ctx, saved)
	if err != nil {
		return append(results, preflight.Failed(checkpointCheck, err))
	}
	if len(bypassed) > 0 {
		results = append(results, bypassResult(bypassed))
	}
	return results
}

// supersede merges two lists of results. The earlier ones were found without the checkpoint and the later ones with it,
// so both may be about the same thing, under the same ID. A later result:
//
//   - replaces one with the same ID and text, so that the report does not repeat itself
//   - or else replaces the only earlier one with its ID, if that passed, so that "OK" does not stand beside a failure
//   - or else is appended, so that no problem is hidden
func supersede(earlier, later []preflight.Result) []preflight.Result {
	results := slices.Clone(earlier) // so an index into earlier is one into results too
	for _, r := range later {
		duplicate := slices.IndexFunc(results, func(other preflight.Result) bool {
			return other.ID == r.ID && other.Found == r.Found
		})
		only, hasOnlyOne := onlyResultWithID(earlier, r.ID)
		switch {
		case duplicate >= 0:
			results[duplicate] = r
		case hasOnlyOne && results[only].Status == preflight.OK:
			results[only] = r
		default:
			results = append(results, r)
		}
	}
	return results
}

// onlyResultWithID returns the index of the result with an ID. It reports false if there is none, or more than one.
func onlyResultWithID(results []preflight.Result, id string) (index int, ok bool) {
	hasID := func(r preflight.Result) bool { return r.ID == id }
	first := slices.IndexFunc(results, hasID)
	return first, first >= 0 && !slices.ContainsFunc(results[first+1:], hasID)
}

// checkKnownLosses returns a failure for each kind of row that the checkpoint records as not published, because an
// instance is not ready while there is one. db may be nil.
func checkKnownLosses(saved checkpoint.Checkpoint, db components.Database) (results []preflight.Result) {
	state, err := evidence.Load(saved)
	if err != nil { // a start discards a list of unpublished rows that it cannot read
		return nil
	}
	lost := state.Unpublished()
	// A child is a Postgres table that inherits from an outbox table. If it has been added to OUTBOXD_TABLES, the next
	// start publishes it.
	if db != nil {
		added := db.Capabilities().Capture.Compare(saved.Position).Added
		lost.Children = slices.DeleteFunc(lost.Children, func(child string) bool {
			return slices.ContainsFunc(added, func(entry string) bool { return tenant.Includes(entry, child) })
		})
	}

	if len(lost.Children) > 0 {
		const fix = "Follow the fix of pg.inheritance. If there is none, the rows were moved, detached or deleted. " +
			"To accept that, and to publish any that are now in an outbox table, stop outboxd and run `outboxd recover`."
		results = append(results, preflight.Result{
			Status: preflight.Fail,
			ID:     checkpointCheck,
			Found: fmt.Sprintf("rows in %s were not published, so no instance becomes ready",
				strings.Join(lost.Children, ", ")),
			Fix: []string{fix},
		})
	}
	if len(lost.Tables) > 0 {
		results = append(results, bypassResult(lost.Tables))
	}
	return results
}

func bypassResult(tables []string) preflight.Result {
	return preflight.Result{
		Status: preflight.Fail,
		ID:     checkpointCheck,
		Found: fmt.Sprintf("rows reached %s without passing through the log, so no instance becomes ready",
			strings.Join(tables, ", ")),
		Fix: []string{"To publish them, stop outboxd and run `outboxd recover`."},
	}
}

// checkParkedSink fails if entries are parked and the sink cannot release them, which a start refuses.
func checkParkedSink(saved checkpoint.Checkpoint, c *config.Config) []preflight.Result {
	if err := parking.RequireLog(saved.Parked, c.Sink == "kafka"); err != nil {
		return []preflight.Result{preflight.Failed(checkpointCheck, err)}
	}
	return nil
}
