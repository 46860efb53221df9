package recovery

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/spill"
	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
)

const (
	// A streak is a series of automatic recoveries between which the connector never ran for stableTime. After
	// maxStreak of them, the next loss needs an operator.
	maxStreak  = 5
	stableTime = 5 * time.Minute
	// handoverPatience is how long an automatic recovery waits for the lease. A standby usually takes it first, only
	// to find the position lost too. If that took longer, the two would change roles again and again.
	handoverPatience = 10 * time.Second
)

// errCheckpointChanged ends an automatic recovery if someone else has saved a checkpoint since the engine failed.
var errCheckpointChanged = errors.New("the checkpoint has changed")

// RunAutomatic is Run without an operator. With OUTBOXD_ON_LOST_POSITION=recover, a running connector calls it when its
// position is lost, as when the slot was dropped. saved is the position that the engine could not use, and lost is the
// fault that it got. Set only Progress and Publish in o. The report is nil unless the recovery has finished. Other
// processes can see the recovery only by a label that the caller has given to conn's lease.
//
// The error is as for pipeline.Recoverer: a *fault.Error needs an operator, and any other is temporary. If both results
// are nil, the work has passed to another instance or to an operator.
func RunAutomatic(ctx context.Context, c *config.Config, conn Connector, saved source.Position, lost *fault.Error, o Options, log *zap.Logger) (*Report, error) {
	o.automatic = true
	o.failedAt = saved
	// Instead of asking an operator, go ahead if Kafka responds. While it is down, a new slot would only retain WAL.
	o.Confirm = func(*Report) error { return ReachKafka(ctx, conn.Kafka) }

	result, err := Run(ctx, c, conn, o, log)
	if result != nil && result.finished {
		return result, nil
	}

	if err == nil { // the diagnosis finds nothing wrong with the position, yet the engine cannot use it
		return nil, lost
	}
	if errors.Is(err, errCheckpointChanged) || fault.Is(err, fault.CodeLeaseHeld) { // someone has taken over
		return nil, nil //nolint:nilnil // documented
	}

	return nil, AutomaticError(c, lost, err, result != nil && result.begun)
}

// AutomaticError turns recoveryErr, at which an automatic recovery has failed, into the error for the engine. lost is
// the engine's original fault. begun says whether this attempt may have changed something.
func AutomaticError(c *config.Config, lost *fault.Error, recoveryErr error, begun bool) error {
	// stopped returns the original fault, extended by why it was not repaired.
	stopped := func(reason string, parts ...advice.Advice) error {
		original := message.Parts(lost)
		f := message.Position(lost.Code, nil, original.Headline, advice.Advice{Details: original.Details},
			advice.Detail("The automatic recovery has stopped: %s.", reason), advice.Join(parts...))
		begunEarlier := lost.Code == fault.CodeUnfinished
		if (begun || begunEarlier) && !c.Source.MySQL() {
			message.Add(f, advice.Detail("Slot %q may have been created again, and then retains WAL until the recovery is finished.", c.Postgres.Slot))
		}
		return f
	}

	// Trouble with a file or with disk space needs an operator, even if the error is not a fault.
	if failure := spill.Failure(recoveryErr, ""); failure != nil {
		why := message.Of(failure)
		return stopped(why.Headline, rowsAreSafe, advice.Advice{Details: why.Details}, why.Fix())
	}
	if pathErr, ok := errors.AsType[*fs.PathError](recoveryErr); ok { // recoveryErr may blame the server that was being read
		return stopped(pathErr.Error(),
			advice.Do("Make sure that the directory is writable and has room. TMPDIR selects the one for temporary files."))
	}
	if isOutOfSpace(recoveryErr) {
		reason := recoveryErr
		if f := fault.As(recoveryErr); f != nil && f.Code == fault.CodeNotReached && f.Err != nil { // the database did respond
			reason = f.Err
		}
		fix := advice.Do("Give the database more temporary space.")
		if strings.Contains(reason.Error(), "temp_file_limit") {
			fix = advice.Do("Raise temp_file_limit for outboxd's role.")
		}
		return stopped(reason.Error(), rowsAreSafe, fix)
	}

	recoveryFault := fault.As(recoveryErr)
	if recoveryFault == nil || isTemporary(recoveryFault) {
		// Only the text is kept. The engine must retry, and would stop if it found a fault inside the error.
		return fmt.Errorf("recover the lost position: %s", recoveryErr.Error())
	}
	// A rejected event, or another problem with the position, is a reason to stop in its own right. It keeps its error
	// code and exit code, which stopped would replace.
	if recoveryFault.Exit == fault.ExitRefused || recoveryFault.Exit == fault.ExitPosition {
		return recoveryFault
	}
	why := message.Of(recoveryFault)
	return stopped(why.Headline, why.Advice)
}

// isTemporary reports whether another attempt may succeed without an operator.
func isTemporary(f *fault.Error) bool {
	switch f.Code {
	case fault.CodeNotReached, fault.CodeWrongState, fault.CodeDrainIncomplete:
		return true
	case fault.CodeAccessDenied: // the credentials may be in the middle of a rotation
		return true
	case fault.CodePositionLost: // lost again during the recovery; the next attempt repairs that, up to maxStreak times
		return true
	case fault.CodeUnfinished:
		// An attempt that was merely cut short has ExitFailure (see func Interrupted), and can be repeated. One that
		// stopped because missing rows were deleted has ExitPosition, and needs an operator.
		return f.Exit == fault.ExitFailure
	}
	return false
}

// isOutOfSpace reports whether the database lacked room for sorting. A retry would fill its disk again.
func isOutOfSpace(err error) bool {
	codes := []string{
		"SQLSTATE 53100", // Postgres: disk_full
		"SQLSTATE 53400", // Postgres: configuration_limit_exceeded, as for temp_file_limit
		"ERROR 3 (",      // MySQL: error writing a file
		"ERROR 1021 ",    // MySQL: disk full
		"ERROR 1114 ",    // MySQL: the table is full
	}
	return slices.ContainsFunc(codes, func(code string) bool { return strings.Contains(err.Error(), code) })
}

// ReachKafka returns an error unless a broker responds.
func ReachKafka(ctx context.Context, cluster collect.Topics) error {
	ctx, cancel := context.WithTimeout(ctx, command.Timeout)
	defer cancel()
	_, err := cluster.Topics(ctx)
	return err
}

// checkAutomaticAllowed returns an error unless the diagnosis lets the recovery proceed without an operator.
//
// The error is errCheckpointChanged if the checkpoint no longer has the position at which the engine failed, or if an
// operator has paused the connector. The engine then loads the checkpoint again.
func (r *recoverer) checkAutomaticAllowed() error {
	stored := r.diagnosis.stored
	unchanged := stored.Saved && stored.Checkpoint.Position == r.failedAt
	if !unchanged || stored.Checkpoint.Paused != nil {
		return errCheckpointChanged
	}
	return requireRepairable(r.diagnosis.positionFault)
}

// requireRepairable returns an error if positionFault, the reason why the position is unusable, is a matter for an
// operator. Only a position that was lost on this same server is repaired automatically.
func requireRepairable(positionFault *fault.Error) error {
	if positionFault == nil { // the position is usable
		return nil
	}
	if positionFault.Code != fault.CodePositionLost {
		return positionFault
	}
	// A source that suspects the position to be another server's says so with a second fault, wrapped in the first.
	if fault.Is(positionFault.Err, fault.CodeForeign) {
		return message.Config(fault.CodeDecisionNeeded, nil, "the checkpoint may be another server's", message.Fix(positionFault))
	}
	return nil
}

// requireShortStreak returns a fault if the position keeps getting lost, which a further recovery would not cure.
func requireShortStreak(streak evidence.Streak) error {
	if streak.Recoveries > maxStreak {
		return message.Config(fault.CodeDecisionNeeded, nil,
			fmt.Sprintf("the position was lost %d times in a row, each within %.0f minutes of a recovery", streak.Recoveries, stableTime.Minutes()),
			rowsAreSafe,
			advice.Do("Find what keeps dropping the slot or removing the log, or raise the retention limit."),
			advice.Run("Then run:", "outboxd recover"))
	}
	return nil
}

// nextStreak returns s with the loss that d describes added to it.
//
// Say that the last recovery was at 12:00. If the lost position was saved at 12:03, the streak continues, even if it
// is 13:00 by now: neither waiting nor a restart ends a streak. If it was saved at 12:05 or later, a new one begins.
func nextStreak(s evidence.Streak, d *diagnosis) evidence.Streak {
	if d.resumed { // an earlier attempt has already counted the original loss
		if d.intent.Start != "" && d.positionFault != nil { // it made a new position, and that was lost too
			s.Recoveries++
		}
		return s
	}

	if d.lostPositionSavedAt().Sub(s.Last) >= stableTime {
		s.Recoveries = 0
	}
	s.Recoveries++
	return s
}

// streakNow returns the update that stores r.streak in the checkpoint, with now as the time of its last recovery.
// Only an automatic recovery sets r.streak, so `outboxd recover` stores a count of zero, which ends the streak.
func (r *recoverer) streakNow() evidence.StreakUpdated {
	return evidence.StreakUpdated{Recoveries: r.streak.Recoveries, Last: time.Now()}
}

// errRowsVanished ends the publishing of an automatic recovery before its last batch.
var errRowsVanished = errors.New("missing rows were deleted before they could be published")

// leaveToOperator changes the saved Intent so that only `outboxd recover` resumes it, and returns cause with any error
// of its own. It is called after errRowsVanished. Another automatic attempt would not see the deleted rows, so it would
// succeed and hide their loss.
func (r *recoverer) leaveToOperator(ctx context.Context, cause error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), command.LoadTimeout) // also during a stop
	defer cancel()
	c, err := command.LoadCheckpoint(ctx, r.Store, r.cfg)
	if err != nil {
		return errors.Join(cause, err)
	}
	intent, err := ParseIntent(c.Position)
	if err != nil {
		return errors.Join(cause, err)
	}
	intent.Automatic = false
	c.Position = intent.Position()
	c.SavedAt = time.Now().UTC()
	return errors.Join(cause, r.Store.Save(ctx, c))
}
