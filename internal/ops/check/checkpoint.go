package check

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/recovery"
	"github.com/outboxd/outboxd/internal/accounting/reusedids"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/internal/wiring/carryover"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

// storeState is what Run has found in the checkpoint store.
type storeState struct {
	store    checkpoint.Store
	checkErr error // why no checkpoint could be saved
	saved    checkpoint.Checkpoint
	loadErr  error
}

// readStore tests the store, and loads the checkpoint for all the checks that need it.
func readStore(ctx context.Context, c *config.Config, store checkpoint.Store) storeState {
	s := storeState{store: store, checkErr: store.Check(ctx)}
	if c.Checkpoint.Topic != "" && s.unreachable() {
		s.loadErr = s.checkErr
		return s
	}
	s.saved, s.loadErr = command.LoadCommitted(ctx, store)
	return s
}

func (s storeState) unreachable() bool { return s.checkErr != nil && fault.As(s.checkErr) == nil }

// readable reports whether the store is usable, and has either a valid checkpoint or none.
func (s storeState) readable() bool {
	return s.checkErr == nil && (s.loadErr == nil || errors.Is(s.loadErr, checkpoint.ErrNone))
}

// A checkpointLoader returns the stored checkpoint.
type checkpointLoader func() (checkpoint.Checkpoint, error)

// checkStore checks the checkpoint store and its contents. db is nil if the database failed its own checks.
func checkStore(ctx context.Context, p *wiring.Parts, state storeState, traces func() carryover.Traces, db database.Database) []preflight.Result {
	usable := preflight.OK("checkpoint.writable", p.Checkpoint.String()+" is writable")
	if p.Checkpoint.Topic != "" {
		usable = preflight.OK(checkpointTopicCheck, p.Checkpoint.String()+" has one partition and is compacted, or can be created")
	}
	if state.checkErr != nil {
		return []preflight.Result{preflight.Failed(usable.ID, state.checkErr)}
	}
	return append([]preflight.Result{usable}, checkCheckpoint(ctx, p, state, traces, db)...)
}

// checkCheckpoint predicts what the next start will make of the store, which is in one of three states:
//
//   - It has no checkpoint. The next start is the first.
//   - It has an intent. A first start has begun but not finished, so the next one is a first start too.
//   - It has a position. The next start resumes there, if the database still can.
//
// db is nil if the database failed its own checks.
func checkCheckpoint(ctx context.Context, p *wiring.Parts, state storeState, traces func() carryover.Traces, db database.Database) []preflight.Result {
	saved, err := state.saved, state.loadErr
	switch {
	case errors.Is(err, checkpoint.ErrOpen):
		return []preflight.Result{preflight.Warn(checkpointCheck, err.Error(),
			fault.Do("Run check again. A transaction left open by a killed instance ends at the next start, or after %s (OUTBOXD_TRANSACTION_TIMEOUT).", p.Transaction.Timeout))}
	case !state.readable():
		return []preflight.Result{preflight.Failed(checkpointCheck, err)}
	}
	hasCheckpoint := err == nil

	// A changed setting may have left the connector's state in another store or under another name. The search
	// looks for it, which needs the database. It calls warn only if there is no position, so its warnings belong in the
	// result for a first start.
	firstStart := preflight.OK(checkpointCheck, "none: the next start is the first, with OUTBOXD_START="+p.Start)
	warn := func(found, fix string) {
		firstStart.Status = preflight.StatusWarn
		firstStart.Found += "; " + found
		firstStart.Add(fault.Do("%s", fix))
	}
	if db != nil {
		search := carryover.Search{Parts: p, DB: db}
		if err := search.CheckWith(ctx, saved, traces, warn); err != nil {
			return []preflight.Result{preflight.Failed(checkpointCheck, err)}
		}
	}
	if saved.Position != "" {
		return checkSavedPosition(ctx, state.store, p, db, saved)
	}

	results := []preflight.Result{firstStart}
	if db == nil {
		return results
	}
	checkFirst := func(ctx context.Context) []preflight.Result {
		return db.CheckFirst(ctx, firstOf(p.Config, hasCheckpoint))
	}
	return append(results, withinHalfTheTime(ctx, checkFirst)...)
}

// firstOf describes a connector's first start. intended means that it has a checkpoint without a position.
func firstOf(c *config.Config, intended bool) database.First {
	return database.First{
		Mode:        source.Start(c.Start).FirstMode(intended),
		Intended:    intended,
		ExactlyOnce: c.Delivery == config.ExactlyOnce,
	}
}

// checkSavedPosition checks a start from a checkpoint that has a position. db may be nil.
func checkSavedPosition(ctx context.Context, store checkpoint.Store, p *wiring.Parts, db database.Database, saved checkpoint.Checkpoint) []preflight.Result {
	if err := command.ValidatePosition(ctx, store, db, saved.Position); err != nil {
		failure := preflight.Failed(checkpointCheck, err)
		// A recovery stores its own state in place of the position. `outboxd run` may resume one that it has begun.
		unfinishedRecovery, _ := recovery.ParseIntent(saved.Position) // zero for an ordinary position
		recoverable := unfinishedRecovery.Automatic || fault.Is(err, fault.CodePositionLost)
		if p.RecoversAutomatically() && recoverable {
			return []preflight.Result{asRecoverable(failure)}
		}
		return []preflight.Result{failure}
	}
	return slices.Concat(
		checkHiddenTenants(ctx, db, saved.Position),
		[]preflight.Result{checkpointResult(saved, countDelayed(ctx, p, saved.Parked))},
		checkKnownLosses(saved, db),
		checkParkedSink(saved, p.Config),
		withinHalfTheTime(ctx, func(ctx context.Context) []preflight.Result { return checkResume(ctx, p, db, saved) }),
	)
}

// countDelayed returns how many entries wait only for a delayed event to become due.
func countDelayed(ctx context.Context, p *wiring.Parts, entries []checkpoint.Parked) int {
	if len(entries) == 0 || !p.PublishesToKafka() {
		return 0
	}
	delays := routing.NewDelays(p.Config)
	return parking.CountDelayed(ctx, p.NewDeadLetters(), entries, func(l *parking.Letter) time.Time { return delays.Due(&l.Row, l.Row.Tx.Loose) })
}

// checkpointResult describes a valid checkpoint and flags whatever keeps events from being published.
// A rejected event is only a warning: if a start depends on a passing check, a failure would prevent the retry.
func checkpointResult(saved checkpoint.Checkpoint, delayedEntries int) preflight.Result {
	r := preflight.Result{Status: preflight.StatusOK, ID: checkpointCheck}
	flag := func(status preflight.Status, found string, fix ...fault.Advice) {
		r.Status = status
		r.Found += found + "; "
		r.Add(fix...)
	}

	if saved.Paused != nil {
		flag(preflight.StatusWarn, fmt.Sprintf("paused by %s since %s", saved.Paused.By, saved.Paused.At.Format(time.RFC3339)),
			fault.Run("To continue, run:", "outboxd resume"))
	}
	if delayedEntries > 0 {
		r.Found += fmt.Sprintf("entries that are parked until they are due: %d; ", delayedEntries)
	}
	if n := len(saved.Parked) - delayedEntries; n > 0 {
		flag(preflight.StatusWarn, fmt.Sprintf("parked entries in the dead-letter topic: %d", n),
			fault.Run("To see the causes, run:", "outboxd parked list"),
			fault.Run("Once they are fixed, run:", "outboxd parked release --all"))
	}
	if at := saved.Refused; at != nil && !at.Skip { // publishing has stopped there, and no skip was requested
		skip := cmdline.SkipCommand(at.ID)
		switch {
		case at.HasReusedID():
			flag(preflight.StatusWarn, fmt.Sprintf("publishing stopped because new events of %s have the ids of published ones", at.Table),
				reusedids.NewIDsFix, reusedids.PublishFix)
		case at.Behind == "": // an event was rejected; otherwise a log entry cannot be read
			flag(preflight.StatusWarn,
				fmt.Sprintf("publishing stopped at event %q in %s (%s)", cmdline.EventID(at.ID), at.Table, at.Reason),
				fault.Do("Nothing is lost. Fix the cause in the connector's last log line and restart it."),
				fault.Run("To skip the event instead, run:", skip))
		case at.Table == "": // the server cannot send the transaction
			flag(preflight.StatusFail,
				fmt.Sprintf("publishing stopped at the transaction at %s, which cannot be read (%s)", at.ID, at.Reason),
				fault.Run("If the outbox keeps its rows, run:", "outboxd recover"),
				fault.Run("Otherwise, to continue without that transaction, run:", skip))
		default:
			flag(preflight.StatusFail,
				fmt.Sprintf("publishing stopped at %s, where rows of %s cannot be read (%s)", at.ID, at.Table, at.Reason),
				fault.Do("Follow the fix in the connector's last log line."),
				fault.Run("To continue without that transaction, run:", skip))
		}
	}

	r.Found += fmt.Sprintf("position %s, saved at %s",
		wiring.DescribePosition(saved.Position), saved.SavedAt.Format(time.RFC3339))
	return r
}

// checkResume asks the source whether it can start from the saved position. If the source suspects that rows have
// bypassed the log, checkResume does what the start would do: it compares the tables with the tally. db is nil if the
// database is not usable.
func checkResume(ctx context.Context, p *wiring.Parts, db database.Database, saved checkpoint.Checkpoint) []preflight.Result {
	if db == nil {
		return nil
	}
	results := db.CheckResume(ctx, saved.Position)
	failed := slices.ContainsFunc(results, func(r preflight.Result) bool { return r.Status == preflight.StatusFail })
	if !failed && db.ServerChanged(saved.Position) {
		// Any other error would not stop a start.
		if err := ops.CheckIDs(ctx, p, saved, zap.NewNop()); fault.Is(err, fault.CodeDiverged) {
			results = append(results, preflight.Failed(checkpointCheck, err))
		}
	}
	// CheckResume queues a report for each suspect table, and Starts takes those reports.
	suspicions := db.TakeStarts()
	if len(suspicions) == 0 {
		return results
	}

	bypassed, err := p.Bypassed(ctx, saved, zap.NewNop())
	if err != nil {
		return append(results, preflight.Failed(checkpointCheck, err))
	}
	if len(bypassed) > 0 {
		results = append(results, bypassResult(bypassed))
	}
	return results
}

var errRowsInChildren = errors.New("were not published, so no instance becomes ready")

// checkKnownLosses returns a failure for each kind of row that the checkpoint records as not published, because an
// instance is not ready while there is one. db may be nil.
func checkKnownLosses(saved checkpoint.Checkpoint, db database.Database) (results []preflight.Result) {
	state, err := evidence.Load(saved)
	if err != nil { // a start discards a ledger that it cannot read
		return nil
	}
	lost := state.Unpublished()
	// A child is a Postgres table that inherits from an outbox table. If it has been added to OUTBOXD_TABLES, the next
	// start publishes it.
	if db != nil {
		added := db.CompareTables(saved.Position).Added
		lost.Children = slices.DeleteFunc(lost.Children, func(child string) bool {
			return slices.ContainsFunc(added, func(entry string) bool { return tenant.Includes(entry, child) })
		})
	}

	if len(lost.Children) > 0 {
		err := fmt.Errorf("rows in %s %w", strings.Join(lost.Children, ", "), errRowsInChildren)
		results = append(results, withFix(preflight.Failed(checkpointCheck, err),
			fault.Do("Follow the fix of pg.inheritance. If there is none, the rows were moved, detached or deleted."),
			fault.Run("To accept that, and to publish any that are now in an outbox table, run:", "outboxd recover")))
	}
	if len(lost.Tables) > 0 {
		results = append(results, bypassResult(lost.Tables))
	}
	return results
}

// bypassResult reports rows that bypassed the log. They are never published, and an instance that knows of one does
// not become ready.
func bypassResult(tables []string) preflight.Result {
	names := strings.Join(tables, ", ")
	return preflight.WithSubject(names, preflight.Fail(checkpointCheck,
		fmt.Sprintf("rows reached %s without passing through the log, so no instance becomes ready", names),
		cmdline.UnloggedFix()))
}

// checkParkedSink fails if entries are parked and the sink cannot release them, which a start refuses.
func checkParkedSink(saved checkpoint.Checkpoint, c *config.Config) []preflight.Result {
	if err := parking.RequireLog(saved.Parked, c.PublishesToKafka()); err != nil {
		return []preflight.Result{preflight.Failed(checkpointCheck, err)}
	}
	return nil
}

// checkHiddenTenants warns of a tenant that the checkpoint knows and the catalog does not show. db may be nil.
func checkHiddenTenants(ctx context.Context, db database.Database, at source.Position) []preflight.Result {
	if db == nil {
		return nil
	}
	tenants := db.Tenants()
	if tenants == nil {
		return nil
	}
	_, err := tenants.Tables(ctx, at) // the listing fails if a tenant is hidden
	if err == nil {
		return nil
	}
	return []preflight.Result{preflight.Of(preflight.StatusWarn, "table.tenants", err)}
}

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

	// Take the first failure to be the timeout, and replace it and what follows with a warning. A refusal of existing rows
	// stands: only the examination that adds to its advice can have been cut short.
	i := slices.IndexFunc(results, func(r preflight.Result) bool { return failed(r) && !fault.Is(r.Err, fault.CodeStartChoice) })
	if i < 0 {
		return results
	}
	return append(results[:i], preflight.Warn(results[i].ID,
		fmt.Sprintf("the existing rows could not be examined in %s, so the start may still refuse them", limit.Round(time.Second)),
		fault.Do("Watch the log of the next start, which examines them without a time limit before it publishes any.")))
}
