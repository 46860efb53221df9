package recovery

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/spill"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/config"
)

// AutomaticError turns recoveryErr, at which an automatic recovery has failed, into the error for the engine. lost is
// the engine's original fault. begun says whether this attempt may have changed something.
func AutomaticError(c *config.Config, lost *fault.Error, recoveryErr error, begun bool) error {
	// stopped returns the original fault, extended by why it was not repaired.
	stopped := func(reason string, parts ...fault.Advice) error {
		original := lost.Advice
		f := fault.New(lost.Code, fault.ExitPosition, nil, original.Found, fault.Advice{Details: original.Details},
			fault.Detail("The automatic recovery has stopped: %s.", reason), fault.Join(parts...))
		begunEarlier := lost.Code == fault.CodeUnfinished
		if (begun || begunEarlier) && !c.Source.MySQL() {
			f.Add(fault.Detail("Slot %q may have been created again, and then retains WAL until the recovery is finished.", c.Postgres.Slot))
		}
		return f
	}

	// Trouble with a file or with disk space needs an operator, even if the error is not a fault.
	if failure := spill.Failure(recoveryErr, ""); failure != nil {
		why := display.Of(failure)
		return stopped(why.Found, rowsAreSafe, fault.Advice{Details: why.Details}, why.Fix.Advice())
	}
	if pathErr, ok := errors.AsType[*fs.PathError](recoveryErr); ok { // recoveryErr may blame the server that was being read
		return stopped(pathErr.Error(),
			fault.Do("Make sure that the directory is writable and has room. TMPDIR selects the one for temporary files."))
	}
	if full, ok := errors.AsType[spaceError](recoveryErr); ok {
		reason := full.error
		if f := fault.As(reason); f != nil && f.Code == fault.CodeNotReached && f.Err != nil { // the database did respond
			reason = f.Err
		}
		return stopped(reason.Error(), rowsAreSafe, fault.Do("%s", full.fix))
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
	why := display.Of(recoveryFault)
	return stopped(why.Found, why.Advice)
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

// spaceError wraps the error of a database that lacked room for sorting. A retry would fill its disk again.
type spaceError struct {
	error
	fix string
}
