package recovery

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
)

// diagnosis is the state of a connector that may need a recovery.
type diagnosis struct {
	vanished      []string // tenants that no longer exist
	stored        command.StoreContents
	state         *evidence.State // the checkpoint's evidence of which rows were delivered
	intent        Intent          // that of an earlier attempt, or a new one with the checkpoint's position and time
	resumed       bool            // there was an earlier attempt
	knownMissing  bool            // events were missing, although the position is valid
	positionFault *fault.Error    // why the position cannot be used; nil if it can, or if there is none
}

// adoptIntent takes over the Intent of an interrupted recovery, if saved is one. It fails if saved shows that another
// command, a teardown or a cutover, is unfinished.
func (d *diagnosis) adoptIntent(saved source.Position) error {
	switch saved.Kind() {
	case source.TeardownKind, source.CutoverKind:
		return saved.Unfinished()
	case source.RecoveryKind:
		intent, err := ParseIntent(saved)
		if err != nil {
			const fix = "Finish the recovery with the version of outboxd that began it."
			return fault.Position(fault.CodeCheckpointUnreadable, fix, err, "the checkpoint cannot be read")
		}
		d.intent = intent.Restarted()
		d.resumed = true
	}
	return nil
}

// describes reports whether d was made from the same contents of the store.
func (d *diagnosis) describes(stored command.StoreContents) bool {
	if d.state == nil { // there has been no diagnosis
		return false
	}
	return stored.Checkpoint.Equal(d.stored.Checkpoint) && stored.Damage == d.stored.Damage
}

// lostPositionSavedAt returns when the position that is being recovered was saved. Before a first attempt that is the
// time of the checkpoint, which resetDiagnosis has copied into the new intent.
func (d *diagnosis) lostPositionSavedAt() time.Time { return d.intent.SavedAt }

// hasSkippedLog reports whether the checkpoint records that the connector moved past a part of the log without reading
// it, and no recovery has examined that part.
func (d *diagnosis) hasSkippedLog() bool { return d.state.HasGaps(d.state.Tables()) }

// isOnlySuspected reports whether a recovery is needed only if the comparison finds a row to publish.
func (d *diagnosis) isOnlySuspected() bool { return d.knownMissing && d.positionFault == nil }

// needsAutomaticRecovery reports whether an automatic recovery has work to do: the position is unusable, or an earlier
// attempt is unfinished. It leaves any other cause, such as a part of the log that was skipped, to `outboxd recover`.
func (d *diagnosis) needsAutomaticRecovery() bool { return d.positionFault != nil || d.resumed }

// diagnose loads the checkpoint and sets the result's Needed and Cause. It fails if the problem calls for something
// other than a recovery, such as correcting a setting.
func (r *recoverer) diagnose(ctx context.Context) error {
	stored, err := command.InspectStore(ctx, r.Store, r.cfg)
	if err != nil {
		return err
	}
	if r.describes(stored) {
		return nil // run has called diagnose before it took the lease, and the checkpoint has not changed since
	}
	if err := r.resetDiagnosis(stored); err != nil {
		return err
	}

	saved := stored.Checkpoint
	if err := r.adoptIntent(saved.Position); err != nil {
		return err
	}
	if err := r.requireOwn(ctx); err != nil {
		return err
	}
	// The connector's current state may be in another store or under another name, in which case a setting is wrong.
	if stored.Damage == "" && !r.resumed {
		if err := r.CheckElsewhere(ctx, saved); err != nil {
			return command.SearchError(err)
		}
	}
	if at := r.intent.Latest(); at != "" {
		r.positionFault, err = r.validate(ctx, at)
		if err != nil {
			return err
		}
	}

	cause, err := r.findCause(ctx)
	if err != nil {
		return err
	}
	r.result.CheckpointAt = r.intent.SavedAt
	r.result.Cause = cause
	r.result.Needed = cause != ""
	return nil
}

// requireOwn fails if the checkpoint seems to be that of another connector with the same name.
//
// With --new-server, the operator says that the checkpoint is this connector's, from before the database was moved.
// That is believed only if its position cannot be used on this server, as is to be expected after a move.
func (r *recoverer) requireOwn(ctx context.Context) error {
	at := r.intent.Latest()
	conflict := r.CheckOwner(ctx, at)
	if conflict == nil || !r.NewServer {
		return conflict
	}
	if err := r.DB.Judge(ctx, at); isUnreadableLog(err) {
		return nil
	}
	return conflict
}

// resetDiagnosis begins a diagnosis of what the store holds.
func (r *recoverer) resetDiagnosis(stored command.StoreContents) error {
	c := stored.Checkpoint
	state, err := evidence.Load(c)
	if err != nil {
		return err
	}
	// An operator may have skipped a rejected event, which the engine has yet to record.
	if c.Refused != nil && c.Refused.Skip && c.Refused.ID != "" {
		state.Apply(evidence.Skipped{Table: c.Refused.Table, ID: []byte(c.Refused.ID)})
	}
	r.diagnosis = diagnosis{stored: stored, state: state, intent: Intent{Lost: c.Position, SavedAt: c.SavedAt}}
	return nil
}

// validate examines a position. failure is a problem that a recovery would fix, and err is one that it would not. Both
// are nil if the position is usable.
func (r *recoverer) validate(ctx context.Context, at source.Position) (failure *fault.Error, err error) {
	err = r.tryPosition(ctx, at)
	failure = fault.As(err)
	switch {
	case err == nil, errors.Is(err, source.ErrAdvanced): // ErrAdvanced: a running instance has read on
		return nil, nil
	case !isUnreadableLog(err):
		return nil, err
	case command.IsForeign(failure) && !r.NewServer:
		found := message.Parts(failure)
		return nil, message.Position(failure.Code, failure.Err, found.Headline,
			advice.Advice{Details: found.Details}, nothingChanged,
			advice.Risk("Nothing is lost if a setting is wrong."),
			advice.Do("Check OUTBOXD_SOURCE_URL, OUTBOXD_NAME and OUTBOXD_CHECKPOINT."),
			advice.Run("If this server replaces the checkpoint's, after an upgrade or a move, run:", "outboxd recover --new-server"))
	}
	return failure, nil
}

// tryPosition validates a position as a start would. Unless an earlier attempt is being resumed, it then reads the log
// to its end and discards the rows, because some problems appear only while the log is read.
func (r *recoverer) tryPosition(ctx context.Context, at source.Position) error {
	if err := command.ValidatePosition(ctx, r.Store, r.DB, at); err != nil {
		return err
	}
	if r.resumed {
		return nil
	}
	logEnd, err := r.DB.Mark(ctx)
	if err != nil {
		return err
	}
	return r.DB.Unread(ctx, at, logEnd, func([]source.Row) error { return nil })
}

// isUnreadableLog reports whether err means that the log does not supply some rows.
func isUnreadableLog(err error) bool {
	return fault.ExitCode(err) == fault.ExitPosition || fault.Is(err, fault.CodeStatementLogged)
}

// findCause says why a recovery is needed, or returns "" if it is not. It is needed if
//
//   - an earlier attempt was interrupted,
//   - the checkpoint is missing or damaged, or its position cannot be used, or
//   - the position can be used, but some rows may never have been read from the log.
func (r *recoverer) findCause(ctx context.Context) (string, error) {
	switch {
	case r.resumed:
		return "an earlier recovery has not finished", nil
	case r.positionFault != nil:
		return r.positionFault.Error(), nil //nolint:nilerr // the failure is what will be repaired
	case r.stored.Damage != "":
		return fmt.Sprintf("the checkpoint in %s is %s", r.cfg.Checkpoint, r.stored.Damage), nil
	case !r.stored.Saved:
		return fmt.Sprintf("there is no checkpoint of %q in %s", r.cfg.Name, r.cfg.Checkpoint), nil
	case r.stored.Checkpoint.Intent():
		return "", nil // there is no position to lose yet, and `outboxd run` finishes the first start
	}
	return r.causeDespiteValidPosition(ctx)
}

// consultLosses lets `outboxd recover` publish the events that went to a mistaken place, or that purging has found
// missing. An automatic recovery leaves them to an operator, and their rows stay.
func (r *recoverer) consultLosses(ctx context.Context) {
	r.state.Consult(sync.OnceValue(func() *evidence.Losses {
		losses, err := command.LoadLosses(ctx, r.Store)
		if err != nil { // that must not keep the connector from publishing
			r.log.Warn("the rows that purging has found missing are unknown, and may stay unpublished", zap.Error(err))
		}
		return losses
	}), !r.automatic && !r.forecasting)
}
