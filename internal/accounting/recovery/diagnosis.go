package recovery

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// A diagnosis is the result of the first step: what the store holds, and why that calls for a recovery.
type diagnosis struct {
	stored        command.StoreContents
	state         *evidence.State // the checkpoint's evidence of which rows were delivered
	intent        Intent          // that of an earlier attempt, or a new one with the checkpoint's position and time
	resumed       bool            // there was an earlier attempt
	positionFault *fault.Error    // why the position cannot be used; nil if it can, or if there is none
	cause         string          // why a recovery is needed, or "" if it is not
	bypassed      bool            // rows may have reached a table without passing through the log
}

// leaveOutCopyFix returns the alternative to publishing the rows of a table that may have been replaced, if there is one.
func (d *diagnosis) leaveOutCopyFix() fault.Advice {
	if d.bypassed || (d.positionFault != nil && cmdline.LeavesOutCopy(d.positionFault.Fix.Advice().Commands()...)) {
		return cmdline.LeaveOutCopyFix()
	}
	return fault.Advice{}
}

// newDiagnosis returns a diagnosis that has not examined the position.
func newDiagnosis(stored command.StoreContents) (*diagnosis, error) {
	c := stored.Checkpoint
	state, err := evidence.Load(c)
	if err != nil {
		return nil, err
	}
	// An operator may have skipped a rejected event, which the engine has yet to record.
	if c.Refused != nil && c.Refused.Skip && c.Refused.ID != "" {
		state.Apply(evidence.Skipped{Table: c.Refused.Table, ID: []byte(c.Refused.ID)})
	}
	return &diagnosis{stored: stored, state: state, intent: Intent{Lost: c.Position, SavedAt: c.SavedAt}}, nil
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

// hasSkippedLog reports whether the checkpoint records that the connector moved past a part of the log without reading
// it, and no recovery has examined that part.
func (d *diagnosis) hasSkippedLog() bool { return d.state.HasGaps(d.state.Tables()) }

// A diagnoser fills in a diagnosis.
type diagnoser struct {
	*job
	*diagnosis
}

// diagnose examines what the store holds. It fails if the problem calls for something other than a recovery, such as
// correcting a setting.
func diagnose(ctx context.Context, j *job, stored command.StoreContents) (*diagnosis, error) {
	// A first start saves a checkpoint without a position, and deletes it again if it is refused. So beside an instance that
	// is held there, it comes and goes with each retry, and says no more than a missing one.
	if stored.Saved && stored.Checkpoint.Intent() {
		stored.Saved, stored.Checkpoint.SavedAt = false, time.Time{}
	}
	j.Mappings.Recall(j.cfg, stored.Checkpoint)
	result, err := newDiagnosis(stored)
	if err != nil {
		return nil, err
	}
	d := diagnoser{j, result}
	if err := d.adoptIntent(stored.Checkpoint.Position); err != nil {
		return nil, err
	}
	if err := d.requireOwn(ctx); err != nil {
		return nil, err
	}
	// The connector's current state may be in another store or under another name, in which case a setting is wrong.
	if stored.Damage == "" && !d.resumed {
		if err := d.CheckElsewhere(ctx, stored.Checkpoint); err != nil {
			return nil, command.SearchError(err)
		}
	}
	if at := d.intent.Latest(); at != "" {
		d.positionFault, err = d.validate(ctx, at)
		if err != nil {
			return nil, err
		}
	}
	d.cause, err = d.findCause(ctx)
	return result, err
}

// requireOwn fails if the checkpoint seems to be that of another connector with the same name.
//
// With --new-server, the operator says that the checkpoint is this connector's, from before the database was moved.
// That is believed only if its position cannot be used on this server, as is to be expected after a move.
func (d diagnoser) requireOwn(ctx context.Context) error {
	at := d.intent.Latest()
	conflict := d.CheckOwner(ctx, at)
	if conflict == nil || !d.NewServer {
		return conflict
	}
	if err := d.DB.ValidatePosition(ctx, at); isUnreadableLog(err) {
		return nil
	}
	return conflict
}

// validate examines a position. failure is a problem that a recovery would fix, and err is one that it would not. Both
// are nil if the position is usable.
func (d diagnoser) validate(ctx context.Context, at source.Position) (failure *fault.Error, err error) {
	err = d.tryPosition(ctx, at)
	failure = fault.As(err)
	switch {
	case err == nil, errors.Is(err, database.ErrAdvanced): // ErrAdvanced: a running instance has read on
		return nil, nil
	case !isUnreadableLog(err):
		return nil, err
	case command.IsForeign(failure) && !d.NewServer:
		found, flags := failure.Advice, d.Choices
		flags.NewServer = true
		return nil, fault.New(failure.Code, fault.ExitPosition, failure.Err, found.Found,
			fault.Advice{Details: found.Details}, nothingChanged, cmdline.NewServerFix(d.commandWith(flags)), fault.Advice{Risk: found.Risk})
	}
	return failure, nil
}

// tryPosition validates a position as a start would. Unless an earlier attempt is being resumed, it then reads the log
// to its end and discards the rows, because some problems appear only while the log is read.
func (d diagnoser) tryPosition(ctx context.Context, at source.Position) error {
	if err := command.ValidatePosition(ctx, d.Store, d.DB, at); err != nil {
		return err
	}
	if d.resumed {
		return nil
	}
	if pg, ok := d.DB.(database.Postgres); ok {
		if err := pg.HiddenUpdates().RequireUnmarked(ctx, at); err != nil {
			return err
		}
	}
	logEnd, err := d.DB.LogEnd(ctx)
	if err != nil {
		return err
	}
	return d.DB.ScanLog(ctx, at, logEnd, func([]source.Row) error { return nil })
}

// isUnreadableLog reports whether err means that the log does not supply some rows.
func isUnreadableLog(err error) bool {
	return fault.ExitCode(err) == fault.ExitPosition || fault.Is(err, fault.CodeStatementLogged)
}

// findCause says why a recovery is needed, or returns "" if it is not. It is needed if
//
//   - an earlier attempt was interrupted,
//   - the checkpoint is missing or damaged, or its position cannot be used,
//   - publishing has stopped at a reused id, or
//   - the position can be used, but some rows may never have been read from the log.
func (d diagnoser) findCause(ctx context.Context) (string, error) {
	switch {
	case d.resumed:
		return "an earlier recovery has not finished", nil
	case d.positionFault != nil:
		return d.positionFault.Error(), nil //nolint:nilerr // the failure is what will be repaired
	case d.stored.Damage != "":
		return fmt.Sprintf("the checkpoint in %s is %s", d.cfg.Checkpoint, d.stored.Damage), nil
	case !d.stored.Saved:
		return fmt.Sprintf("there is no checkpoint of %q in %s", d.cfg.Name, d.cfg.Checkpoint), nil
	case len(d.reusedFrom(d.cfg)) > 0:
		return fmt.Sprintf("publishing has stopped because new events of %s have the ids of published ones", d.stored.Checkpoint.Refused.Table), nil
	}
	return d.causeDespiteValidPosition(ctx)
}

// causeDespiteValidPosition is findCause for a position that can be used. Rows may be missing all the same, because
// they never entered the log, or because the connector moved past a part of it.
func (d diagnoser) causeDespiteValidPosition(ctx context.Context) (string, error) {
	tables, err := d.DB.CoveredTables(ctx, d.intent.Latest())
	if err != nil {
		return "", err
	}
	// Rows can bypass the log, as with a table swap. tryPosition may just have met such a change in the log, or the
	// checkpoint may record that such rows are unpublished.
	d.bypassed = d.takeBypassReport() || len(d.state.Unpublished().Tables) > 0
	switch {
	case d.bypassed, d.state.Unpublished().Any():
		return "some rows may have reached a table without passing through the database's log", nil
	case d.state.HasGaps(tables):
		return "the connector has skipped a part of the database's log", nil
	case d.requestsEarlierRows():
		return "--since or --all-missing asks for earlier rows", nil
	}
	return "", nil
}
